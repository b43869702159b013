"""Tests `X-Accel-Redirect` and lists of fallbacks beside nginx."""

import itertools
import json
import urllib.parse

import pytest
from support.ports import claim
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import Echo, configured, fetch, origin, serving, text_of

CONFIG = """
[app.shop]
REPLICA
[[app.shop.route]]
path = "/vault/closed.txt"
deny = "all"
[[app.shop.route]]
path = "/vault"
internal = true
strip-path = true
files = "store"
[[app.shop.route]]
path = "/backend"
internal = true
[[app.shop.route]]
path = "/limited"
rate-limit = "1/d"
[[app.shop.route]]
path = "/pages"
files = "store"
fallback = ["{path}.html", "/old{path}", "replicas"]
[app.plain]
host = "plain"
REPLICA
"""
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {}
http { access_log off; server {
    listen 127.0.0.1:PORT;
    location / { proxy_pass http://REPLICA; }
    location /vault/closed.txt { deny all; }
    location /vault/ { internal; alias store/; }
    location /pages { root store; try_files $uri $uri.html /old$uri @replica; }
    location @replica { proxy_pass http://REPLICA; }
} }
"""
HEADERS = {
    "Content-Type": "application/pdf",
    "Content-Disposition": 'attachment; filename="a.pdf"',
    "Cache-Control": "private",
    "Expires": "0",
    "Set-Cookie": "seen=1",
    "Content-Encoding": "gzip",
    "X-Other": "1",
}


def redirecting(target, size=0, **headers):
    """Returns a path for which the replica answers with the header."""
    value = target.encode().decode("latin-1")
    return "/?" + urllib.parse.urlencode({"size": size, "X-Accel-Redirect": value, **headers}, safe="/?")


@pytest.fixture(scope="module")
def site():
    with serving(CONFIG) as running:
        for name in ["a.txt", "closed.txt", "ä b+.txt", "a?.txt", "pages/a.html", "pages/b/index.html", "old/pages/c"]:
            running.write(f"store/{name}", name.encode() + text_of(500))
        running.nginx = ("127.0.0.1", claim())
        text = NGINX.replace("PORT", str(running.nginx[1])).replace("REPLICA", running.replica.address)
        running.write("nginx.conf", text)
        start_server(["nginx", "-p", running.folder, "-c", "nginx.conf"], running.nginx[1])
        yield running


def compare(site, path, names=(), **options):
    ours, theirs = (fetch(address, path, **options) for address in [site.balancer.http, site.nginx])
    assert ours.status == theirs.status, (path, options)
    assert "vault" not in f"{ours.headers}{ours.body}"
    if ours.status < 400:
        assert ours.body == theirs.body, (path, options)
        assert [ours.headers.get_all(name) for name in names] == [theirs.headers.get_all(name) for name in names]
    return ours.status


def test_a_redirect_gets_the_same_answer_as_from_nginx(site):
    conditions = [{}, {"Range": "bytes=3-9"}, {"Range": "bytes=999-"}, {"If-None-Match": "*"}]
    for method, headers, size in itertools.product(["GET", "HEAD", "POST", "PUT"], conditions, [0, 70_000]):
        path, body = redirecting("/vault/a.txt", size, **HEADERS), b"form" if method[0] == "P" else None
        compare(site, path, [*HEADERS, "Content-Range", "Content-Length"], method=method, headers=headers, body=body)
    for status, names in {
        200: ["ä b+.txt", "%C3%A4%20b%2B.txt", "a%3F.txt", "a.txt?x=1 2", "/a.txt", "./a.txt", "pages/b/"],
        403: ["closed.txt", "pages/"],
        404: ["missing", "../vault/a.txt", "%2e%2e/nginx.conf", "a.txt%00"],
    }.items():
        assert {compare(site, redirecting(f"/vault/{name}", status=403)) for name in names} == {status}
    assert [compare(site, path) for path in ["/vault/a.txt", "/%76ault/a.txt", redirecting("@a")]] == [404, 404, 500]


def test_a_request_is_redirected_at_most_ten_times(site):
    path = "/vault/a.txt"
    for count in range(1, 13):
        path = redirecting(path)
        assert compare(site, path) == (200 if count <= 10 else 500)


def test_a_redirect_to_a_replica_has_no_body_and_counts_once(site):
    response = site.get(redirecting("/backend/a?b"), {"Cookie": "a=1"}, method="POST", body=b"form")
    seen = json.loads(response.body)
    assert (seen["method"], seen["target"], seen["headers"]["cookie"]) == ("GET", "/backend/a?b", "a=1")
    assert [site.get(path).status for path in ["/backend/a", "/BACKEND/a"]] == [404, 404]
    paths = ["/limited" + redirecting("/limited"), redirecting("/limited")]
    assert [site.get(path).status for path in paths] == [200, 429]
    assert site.curl(redirecting("/vault/a.txt"), "--http2-prior-knowledge", "-d", "form").startswith(b"a.txt")


def test_a_redirect_that_fails_does_not_show_its_path(site):
    for target, host, status in [("/vault/pages/b", "shop", 404), ("/vault/a.txt", "plain", 502)]:
        response = site.get(redirecting(target, **HEADERS), {"Host": host})
        assert (response.status, response.headers["Content-Disposition"]) == (status, None)
        assert "vault" not in f"{response.headers}{response.body}"


def test_a_trusted_proxy_gets_the_header_unless_a_route_is_internal():
    with serving(CONFIG, "--trusted-proxy", "127.0.0.1") as site:
        responses = [site.get(redirecting("/vault/a"), {"Host": host}) for host in ["plain", "shop"]]
        assert [response.headers["X-Accel-Redirect"] for response in responses] == ["/vault/a", None]


def test_fallbacks_are_tried_in_order(site):
    for name in ["a", "a.html", "a/", "%61", "c", "missing"] * 2:
        assert compare(site, f"/pages/{name}?size=9") == 200


def test_the_connection_continues_only_if_the_body_was_read():
    class Hasty(Echo):
        def do_POST(self):
            self.send(200, b"", {"X-Accel-Redirect": "/vault/a.txt"})

    with origin(Hasty) as replica, serving(CONFIG.replace("REPLICA", f'replica-address = "{replica.address}"')) as site:
        site.write("store/a.txt", "content")
        request = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n".format
        with site.connect() as connection, connection.makefile("rb") as stream:
            connection.sendall((request(0) * 2 + request(100)).encode())
            received = stream.read()
        assert (received.count(b"\r\n\r\ncontent"), received.count(b"Connection: close")) == (3, 1)


def test_an_inherited_rate_limit_counts_once():
    config = '[app.shop]\nREPLICA\nrate-limit = "1/d"\n[[app.shop.route]]\npath = "/a"\nlog = false\n'
    internal = '[[app.shop.route]]\npath = "/vault"\ninternal = true'
    with serving(config + '[[app.shop.route]]\npattern = "^/a"\nrate-limit = "9/d"\n' + internal) as site:
        assert [site.get(path).status for path in ["/a" + redirecting("/b"), "/b"]] == [200, 429]


def test_the_query_of_a_refused_redirect_is_not_logged():
    with serving(CONFIG) as site:
        assert site.get(redirecting("bucket/a.txt?signature=sesame")).status == 404
        until(lambda: "bucket/a.txt" in site.balancer.process.logged(), "the warning")
        assert "sesame" not in site.balancer.process.logged() + site.run("status")


@pytest.mark.parametrize(
    ("line", "status", "advice"),
    [
        ('fallback = "{path}.html /index.html"', 2, "as a list"),
        ('fallback = ["{path}/", "/index.html"]', 2, "omit this entry"),
        ('fallback = ["{path}.html", "=404"]', 2, "`none` for status 404"),
        ('link-targets = "mistyped"', 0, "mistyped is not a directory"),
    ],
)
def test_check_explains_common_mistakes(line, status, advice):
    with configured(f'[app.shop]\nfiles = "."\n{line}') as site:
        assert advice in site.run("check", status=status)
