"""Tests that the cache of static files saves work, keeps its bound, and never hides a change."""

import concurrent.futures
import gzip
import os

import pytest
from support.waiting import until

from balancer.routed import serving, text_of

CONFIG = '[app.docs]\nfiles = "current"\ncompress = true\n[[app.docs.route]]\npath = "/private"\ndeny = "all"'
GZIP = {"Accept-Encoding": "gzip"}


@pytest.mark.parametrize("headers", [{}, GZIP], ids=["plain", "gzip"])
def test_a_change_takes_effect_at_once_although_size_and_date_stay(headers):
    with serving(CONFIG) as site:
        current = site.folder / "current"

        def write(name, letter):
            path = site.write(name, letter * 1000)
            os.utime(path, (1, 1))
            return path

        def switch(letter):
            write(f"{letter}/js/a.js", letter)
            current.unlink(missing_ok=True)
            current.symlink_to(letter)

        def check(letter):
            body = site.get("/js/a.js", headers).body
            assert (gzip.decompress(body) if headers else body) == letter.encode() * 1000

        switch("a")
        rewrite = lambda letter: write("current/js/a.js", letter)
        replace = lambda letter: write("new", letter).replace(current / "js/a.js")
        for letter, change in zip("bcd", [rewrite, replace, switch], strict=True):
            tag = site.get_cached("/js/a.js", headers).headers["ETag"]
            change(letter)
            check(letter)
            assert site.get("/js/a.js", headers).headers["ETag"] == tag
        for letter in "efghijklmnop":
            rewrite(letter)
            check(letter)
        site.get_cached("/js/a.js", headers)
        (current / "js").rename(current / "private")
        assert site.get("/js/a.js", headers).status == 404
        (current / "js").symlink_to("private")
        assert site.get("/js/a.js", headers).status == 403


def test_a_bundle_is_compressed_once_and_keeps_its_headers():
    text = text_of(1_500_000)
    with serving(CONFIG) as site, concurrent.futures.ThreadPoolExecutor(8) as pool:
        site.write("current/app.js", text)
        site.write("current/small.js", text[:5000])
        site.get_cached("/small.js")
        for response in pool.map(lambda _: site.get("/app.js", GZIP), range(8)):
            # A response that is compressed while it is sent has no length.
            assert gzip.decompress(response.body) == text and response.headers["Content-Length"]
        hit, head = site.get_cached("/app.js", GZIP), site.get("/app.js", GZIP, method="HEAD")
        part = site.get("/app.js", GZIP | {"Range": "bytes=5-9"})
        same = site.get("/app.js", GZIP | {"If-None-Match": hit.headers["ETag"]})
        assert (part.status, part.body, same.status, head.headers["Content-Encoding"]) == (206, text[5:10], 304, "gzip")
        assert {each.headers["ETag"] for each in [hit, head, same]} == {"W/" + part.headers["ETag"]}
        assert all(each.headers.get_all("Vary") == ["Accept-Encoding"] for each in [hit, head, part, same])
        for encoding in ["zstd", "br", "gzip"]:
            assert site.get_cached("/small.js", {"Accept-Encoding": encoding}).headers["Content-Encoding"] == encoding
            assert site.curl("/small.js", "--compressed", "-H", f"Accept-Encoding: {encoding}") == text[:5000]
        site.write("current/app.js.gz", "copy")
        assert site.get("/app.js", GZIP).body == b"copy"


def test_a_page_is_labelled_as_utf8_unless_it_has_another_charset():
    pages = {
        "Grüße".encode(): "text/html; charset=utf-8",
        b"<meta charset=koi8-r>": "text/html",
        b"<meta charset=utf-8>": "text/html; charset=utf-8",
        "Grüße".encode("latin-1"): "text/html",
    }
    with serving(CONFIG) as site:
        for page, expected in pages.items():
            site.write("current/index.html", page.ljust(1000))
            site.write("current/index.html.gz", gzip.compress(page.ljust(1000)))
            responses = [site.get("/", method="HEAD"), site.get("/", {"Range": "bytes=900-"})]
            responses += [site.get_cached("/", {"Accept-Encoding": name}) for name in ["gzip", "zstd", "identity"]]
            assert {response.headers["Content-Type"] for response in responses} == {expected}


def test_the_cache_keeps_its_bound_and_a_reload_changes_it():
    with serving(f'file-cache = "1mb"\n{CONFIG}') as site:
        photos = [site.write(f"current/{number}.jpg", os.urandom(250_000)) for number in range(8)]
        site.write("current/icon.png", "icon")
        site.get_cached("/icon.png")
        for photo in sorted(photos * 2):
            assert site.curl(f"/{photo.name}", "--http2-prior-knowledge") == photo.read_bytes()
        assert 750_000 < site.balancer.metric("balancer_file_cache_bytes") <= 1 << 20
        site.configure(f"file-cache = 0\n{CONFIG}")
        site.run("reload")
        assert site.get("/icon.png").body == b"icon"
        until(lambda: site.balancer.metric("balancer_file_cache_bytes") == 0, "an empty cache")
