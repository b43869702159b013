"""Tests static files. Generated requests must get the same answers as from nginx, apart from the differences in the manual."""

import email.utils
import gzip
import os
import random
import re
import socket
import urllib.parse

import pytest
from support.ports import claim
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import fetch, serving, text_of

FILES = {
    "index.html": 300,
    "empty.txt": 0,
    "one.bin": 1,
    "a b+c%.css": 1000,
    "größe.js": 20_000,
    "docs/index.html": 50,
    "docs/deep/large.bin": 2_300_000,
    "bare/file.txt": 70_000,
}
MODIFIED = 1_700_000_000
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {}
http { access_log off; absolute_redirect off; server { listen 127.0.0.1:PORT; root public; } }
"""


@pytest.fixture
def site():
    with serving('[app.docs]\nfiles = "public"') as running:
        for name, size in FILES.items():
            os.utime(running.write(f"public/{name}", text_of(size)), (MODIFIED, MODIFIED))
        yield running


def random_path(rng):
    segments = rng.choice(
        [*FILES, *FILES, "", "docs", "docs/", "bare", "bare/", "missing", "one.bin/", "one.bin/x"]
    ).split("/")
    for _ in range(rng.choice([0, 0, 1, 2])):
        segments.insert(rng.randint(0, len(segments)), rng.choice(["", ".", "..", "x/..", "docs/.."]))
    spell = lambda byte: f"%{byte:02x}" if rng.random() < 0.05 else urllib.parse.quote(bytes([byte]), safe="/+")
    return (
        "/"
        + "".join(map(spell, "/".join(segments).encode()))
        + rng.choice([""] * 12 + ["?a=/..", "%00", "%zz", ";x", "%5c"])
    )


def random_conditions(rng):
    """In the values, `TAG` stands for the entity tag that the server has given to the file."""
    number = lambda: rng.choice(["", "0", "1", "49", "299", "300", "19999", "65536", "1100000", "99999999999"])
    date = lambda: email.utils.formatdate(MODIFIED + rng.choice([-1, 0, 0, 1]), usegmt=True)
    tags = lambda: rng.choice(["TAG", "W/TAG", '"x", TAG', '"x"', "*"])
    ranges = ",".join(f"{number()}-{number()}" for _ in range(rng.choice([1, 1, 1, 2, 3])))
    groups = [
        [("Range", rng.choice(["bytes="] * 8 + ["Bytes= ", "lines="]) + ranges)] * 3,
        [("If-Range", rng.choice([date(), "TAG", "W/TAG", '"x"']))],
        [("If-None-Match", tags()), ("If-Modified-Since", rng.choice([date(), "never"]))],
        [("If-Match", tags()), ("If-Unmodified-Since", date())],
    ]
    return dict(filter(None, (rng.choice([*group, None, None, None]) for group in groups)))


def outcome(address, path, method, conditions):
    tag = fetch(address, path, method="HEAD").headers["ETag"] or '"none"'
    response = fetch(address, path, {name: value.replace("TAG", tag) for name, value in conditions.items()}, method)
    body = response.body if response.status < 300 else b""
    if (response.headers["Content-Type"] or "").startswith("multipart/"):
        body = re.sub(rb"Content-Type: .*\r\n", b"", body.replace(response.headers.get_boundary().encode(), b""))
    return (
        response.status,
        response.headers["Content-Range"],
        urllib.parse.unquote(response.headers["Location"] or ""),
        body,
    )


def test_generated_requests_get_the_same_answers_as_from_nginx(site, full):
    port = claim()
    site.write("nginx.conf", NGINX.replace("PORT", str(port)))
    start_server(["nginx", "-p", site.folder, "-c", "nginx.conf"], port)
    rng = random.Random(int(os.environ.get("RINGWISE_SEED", "1")))
    statuses = set()
    for number in range(10_000 if full else 800):
        if number % 20 == 0:
            name = rng.choice(list(FILES))
            path = urllib.parse.quote(f"/{name}")
            if 0 < FILES[name] <= 1000:
                site.get_cached(path)
            content = rng.randbytes(FILES[name])
            site.replace(f"public/{name}", content, is_in_place=rng.random() < 0.5)
            assert site.get(path).body == content
        request = random_path(rng), rng.choice(["GET"] * 6 + ["HEAD", "POST"]), random_conditions(rng)
        ours, theirs = (outcome(address, *request) for address in [site.balancer.http, ("127.0.0.1", port)])
        assert ours[:3] == theirs[:3], request
        assert ours[3] == theirs[3], request
        statuses.add(ours[0])
    assert statuses == {200, 206, 301, 304, 400, 403, 404, 405, 412, 416}


def test_links_special_files_and_hidden_names_reveal_nothing(site):
    public, secret = site.folder / "public", site.write("public-not/secret.txt", "secret")
    for name in [
        "config.PHP",
        ".env",
        ".git/config",
        "docs/.hidden/a.txt",
        ".well-known/.x",
        ".well-known/security.txt",
    ]:
        site.write(f"public/{name}", "text")
    links = {
        "out": secret.parent,
        "up": "..",
        "leak.txt": "../public-not/secret.txt",
        "loop": "loop",
        "one.txt.gz": secret,
    }
    site.write("public/one.txt", "1")
    for name, target in {**links, "relative": "docs", "absolute": public / "docs"}.items():
        (public / name).symlink_to(target)
    os.mkfifo(public / "fifo")
    hidden = [
        "/config.PHP",
        "/.env",
        "/%2eenv",
        "/.git/config",
        "/docs/.hidden/a.txt",
        "/.well-known/.x",
        "/fifo",
        "/loop",
        "/" + "n" * 300,
    ]
    # The first round takes the blocking lookup, and the second the cached one.
    for _ in range(2):
        for path in [*hidden, "/out/secret.txt", "/up/public-not/secret.txt", "/leak.txt"]:
            assert site.get(path).status == 404, path
        assert site.get("/one.txt", {"Accept-Encoding": "gzip"}).body == b"1"
        assert [site.get(path).status for path in ["/relative/", "/absolute/", "/.well-known/security.txt"]] == [
            200
        ] * 3
    assert site.get("//docs?a=1").headers["Location"] == "/docs/?a=1"


@pytest.mark.parametrize("option", ["--http1.0", "--http1.1", "--http2-prior-knowledge"])
def test_a_file_that_is_not_cached_arrives_whole(site, option):
    with open(site.folder / "public/docs/deep/large.bin") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    assert site.curl("/docs/deep/large.bin", option) == text_of(2_300_000)


def test_pipelined_responses_keep_their_order(site):
    names = ["docs/deep/large.bin", "missing", "bare/file.txt", "empty.txt", "one.bin"] * 3
    with site.connect() as connection, connection.makefile("rb") as stream:
        connection.sendall("".join(f"GET /{name} HTTP/1.1\r\nHost: a\r\n\r\n" for name in names).encode())
        connection.shutdown(socket.SHUT_WR)
        for name in names:
            head = b"".join(iter(stream.readline, b"\r\n"))
            body = stream.read(int(re.search(rb"Content-Length: (\d+)", head)[1]))
            assert body == text_of(FILES[name]) if name in FILES else b" 404 " in head


def test_a_file_that_shrinks_ends_only_its_own_download(site):
    path = site.write("public/huge.bin", b"")
    os.truncate(path, 200 << 20)
    with site.connect() as connection:
        connection.sendall(b"GET /huge.bin HTTP/1.1\r\nHost: a\r\n\r\n")
        received = len(connection.recv(1000))
        os.truncate(path, 0)
        try:
            while part := connection.recv(1 << 20):
                received += len(part)
        except ConnectionResetError:
            pass
    assert received < 200 << 20 and site.get("/").status == 200


def test_a_changed_file_has_a_new_tag_and_a_stale_copy_is_not_used(site):
    packed = gzip.compress(text_of(300))
    os.utime(site.write("public/index.html.gz", packed), (MODIFIED, MODIFIED))
    plain, copy = site.get("/"), site.get("/", {"Accept-Encoding": "br, gzip"})
    assert (plain.headers["Content-Type"], plain.headers["Cache-Control"]) == ("text/html; charset=utf-8", "no-cache")
    assert (copy.body, copy.headers["Content-Encoding"], copy.headers["Vary"]) == (packed, "gzip", "Accept-Encoding")
    assert (
        copy.headers["Content-Type"] == plain.headers["Content-Type"] and copy.headers["ETag"] != plain.headers["ETag"]
    )
    os.utime(site.write("public/index.html", "x" * 300), (MODIFIED + 0.5, MODIFIED + 0.5))
    assert site.get("/", {"If-None-Match": plain.headers["ETag"]}).body == b"x" * 300
    site.write("public/index.html", "new")
    assert site.get("/", {"Accept-Encoding": "gzip"}).body == b"new"


def test_a_missing_file_falls_back_as_configured():
    config = """
        [app.shop]
        REPLICA
        files = "current"
        [[app.shop.route]]
        path = "/media"
        strip-path = true
        files = "uploads"
        [[app.shop.route]]
        path = "/app"
        fallback = "/page.html"
    """
    with serving(config) as site:
        for name in ["one/page.html", "two/page.html", "uploads/cat.jpg", "uploads/index.html", "one/directory/file"]:
            site.write(name, name)
        assert site.seen("/page.html")["target"] == "/page.html"
        until(lambda: "cannot open" in site.run("status"), "the cause in the status")
        for release in ["two", "one"]:
            (site.folder / "current").unlink(missing_ok=True)
            (site.folder / "current").symlink_to(release)
            assert site.get("/page.html").body == site.get("/app/cart/7").body == f"{release}/page.html".encode()
        assert [site.seen(path)["target"] for path in ["/", "/directory", "/cart"]] == ["/", "/directory", "/cart"]
        assert site.seen("/page.html", method="POST", body=b"x")["method"] == "POST"
        assert (site.get("/media/cat.jpg").body, site.get("/media/dog.jpg").status) == (b"uploads/cat.jpg", 404)
        assert (site.get("/media").headers["Location"], site.get("/media/").status) == ("/media/", 200)


def test_file_headers_apply_only_to_files_and_can_depend_on_the_query():
    config = """
        [app.shop]
        REPLICA
        files = "public"
        file-header = "Cache-Control: max-age=60"
        [[app.shop.route]]
        query = '(^|&)v='
        file-header = "Cache-Control: immutable"
    """
    with serving(config) as site:
        site.write("public/a.js", "1")
        paths = ["/a.js", "/a.js?nav=1", "/a.js?x=1&v=2", "/b.js?v=2"]
        assert [site.get(path).headers["Cache-Control"] for path in paths] == ["max-age=60"] * 2 + ["immutable", None]


def test_a_download_that_stalls_times_out():
    with serving('[app.docs]\nfiles = "public"\nresponse-timeout = "300ms"') as site, site.connect() as connection:
        os.truncate(site.write("public/huge.bin", b""), 200 << 20)
        connection.sendall(b"GET /huge.bin HTTP/1.1\r\nHost: a\r\n\r\n")
        error = lambda: connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        until(error, "the reset of the connection")
