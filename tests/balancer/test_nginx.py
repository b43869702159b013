"""Tests that a configuration that was translated from nginx behaves as it does there, or that `check` reports the difference."""

import json
import re
import urllib.parse

import pytest
from support.ports import claim
from support.web_servers import start_server

from balancer.routed import Echo, configured, fetch, origin, serving

VARIABLES = (
    "$remote_addr $proxy_add_x_forwarded_for $scheme://$host:$server_port$request_uri $request_method $uri $args"
)
CONFIG = """
[app.shop]
files = "dist"
fallback = ["{path}.html", "/index.html"]
response-header = ["X-Frame-Options: DENY", "Cache-Control: max-age=3600", "X-Origin: $http_origin"]
[[app.shop.route]]
path = "/echo"
app = "echo"
request-header = ["Host: $host", "X-All: VARIABLES", "X-Copy: $http_x_b3_id", "X-Text: {dollar}host $5 {} pa$host $$uri", "~T: a$uri"]
[[app.shop.route]]
path = "/edited"
app = "echo"
response-header = ["~Location: ^http:// -> https://", "~Set-Cookie: ; *Path=/ -> ; Path=/a/"]
[[app.shop.route]]
path = "/route"
app = "moving"
strip-path = true
rewrite-redirects = true
request-header = "Host: backend"
[[app.shop.route]]
pattern = '^/old/(.*)'
rewrite = "/new/$1"
app = "echo"
[[app.shop.route]]
pattern = '^/image/(.*)'
rewrite = "/$1.png?name=$1"
app = "echo"
[[app.shop.route]]
path = "/private"
app = "echo"
response-header = ["Cache-Control: private, max-age=60", "Expires: Mon, 26 Jul 1997 05:00:00 GMT"]
[app.section]
path = "/section"
strip-path = true
rewrite-redirects = true
replica-address = "http://MOVING/"
[app.default]
path = "/default"
strip-path = true
replica-address = "http://MOVING/"
[app.off]
path = "/off"
strip-path = true
rewrite-redirects = false
replica-address = "http://MOVING/"
[app.mixed]
path = "/mixed"
REPLICA
files = "dist"
route = [{ pattern = '[.]js$', response-header = "CDN-Cache-Control: max-age=3600" }]
[app.echo]
internal = true
REPLICA
[app.moving]
internal = true
replica-address = "MOVING"
"""
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {}
http { access_log off; absolute_redirect off; server {
    listen 127.0.0.1:PORT;
    root dist;
    add_header X-Frame-Options DENY always;
    add_header Cache-Control "max-age=3600";
    add_header X-Origin $http_origin always;
    location /echo {
        proxy_pass http://REPLICA;
        proxy_set_header Host $host;
        proxy_set_header X-All "VARIABLES";
        proxy_set_header X-Copy $http_x_b3_id;
    }
    location /edited { proxy_pass http://REPLICA; proxy_redirect http:// https://; proxy_cookie_path / /a/; }
    location /old/ { proxy_pass http://REPLICA/new/; }
    location /default/ { proxy_pass http://MOVING/; }
    location /route/ { proxy_pass http://MOVING/; }
    location /section/ { proxy_pass http://MOVING/; }
} }
"""


class Moving(Echo):
    """Redirects to the URL in `X-To`, in which HOST stands for the request's host, and PORT for the server's port."""

    def do_GET(self):
        url = self.headers.get("X-To", "next").replace("HOST", self.headers["Host"])
        self.send(302, b"", {"Location": url.replace("PORT", str(self.server.server_port))})


@pytest.fixture(scope="module")
def site():
    with origin(Moving) as moving:
        fill = lambda text: text.replace("MOVING", moving.address).replace("VARIABLES", VARIABLES)
        with serving(fill(CONFIG)) as running:
            for name in ["index.html", "about.html", "a.js", "mixed/a.js"]:
                running.write(f"dist/{name}", name)
            port = claim()
            running.nginx, running.host = ("127.0.0.1", port), f"shop.example:{port}"
            text = fill(NGINX).replace("PORT", str(port)).replace("REPLICA", running.replica.address)
            running.write("nginx.conf", text)
            start_server(["nginx", "-p", running.folder, "-c", "nginx.conf"], port)
            yield running


def compare(site, path, headers, look):
    """Returns what `look` finds in the responses of both servers."""
    addresses = [site.balancer.http, site.nginx]
    ours, theirs = (look(fetch(address, path, {"Host": site.host, **headers})) for address in addresses)
    assert ours == theirs, (path, headers)
    return ours


def status_and(*names):
    return lambda response: [response.status, *map(response.headers.get, names)]


def test_variables_have_the_values_of_nginx(site):
    seen = lambda response: [json.loads(response.body)["headers"].get(name) for name in ["host", "x-all", "x-copy"]]
    assert compare(site, "/echo/a?b=%20", {"X-B3-Id": "$host {host}"}, seen)[2] == "$host {host}"
    assert compare(site, "/echo?a", {"X-Copy": "forged", "Host": site.host.upper()}, seen)[2] is None
    for path in ["/echo", "/a.js"]:
        assert compare(site, path, {"Origin": "http://a"}, status_and("X-Origin")) == [200, "http://a"]
        assert compare(site, path, {}, status_and("X-Origin")) == [200, None]
    headers = site.seen("/echo", {"X-Forwarded-For": "forged"})["headers"]
    assert (
        headers["x-text"] == "$host $5 {} pa$host $$uri"
        and headers["~t"] == "a/echo"
        and "forged" not in headers["x-all"]
    )


def test_a_variable_passes_on_no_forged_user_and_no_invalid_host():
    config = """
        [app.shop]
        REPLICA
        request-header = ["X-User: {header.X-Forwarded-User}", "Host: {header.X-Site}"]
        route = [{ path = "/admin", basic-auth-file = "users" }]
    """
    with serving(config) as site:
        headers = site.seen("/", {"X-Forwarded-User": "root", "Host": "a", "X-Site": "b/c d"})["headers"]
        assert (headers.get("x-user"), headers["host"]) == (None, "a")


def test_errors_keep_security_headers_but_get_no_lifetime(site):
    for status in [200, 301, 304, 403, 404, 500]:
        found = compare(site, f"/echo?size=0&status={status}", {}, status_and("X-Frame-Options", "Cache-Control"))
        assert found == [status, "DENY", "max-age=3600" if status < 400 else None]


def test_a_substitute_for_a_missing_file_gets_no_lifetime(site):
    look = status_and("X-Frame-Options", "Cache-Control")
    assert look(site.get("/missing.js")) == [200, "DENY", "no-cache"]
    assert look(site.get("/missing.js", {"If-None-Match": "*"})) == [304, "DENY", "no-cache"]
    assert look(site.get("/about")) == look(site.get("/a.js")) == [200, "DENY", "max-age=3600"]
    assert [site.get(f"/mixed/{name}.js").headers["CDN-Cache-Control"] for name in "ab"] == ["max-age=3600", None]


def test_a_rule_edits_a_header(site):
    path = "/edited?size=0&status=302&Location=http://a/http://b&Set-Cookie=a=1%3B+Path=/b"
    assert compare(site, path, {}, status_and("Location", "Set-Cookie")) == [
        302,
        "https://a/http://b",
        "a=1; Path=/a/b",
    ]


@pytest.mark.parametrize("prefix", ["/route", "/section"])
def test_redirects_stay_below_a_stripped_prefix(site, prefix):
    assert compare(site, f"{prefix}?a=1", {}, status_and("Location")) == [301, f"{prefix}/?a=1"]
    assert site.get(prefix, method="POST").status == 308
    assert f"a redirect to {prefix}/ with status 301" in site.run("check", "--url", f"a{prefix}")
    resolved = lambda response: urllib.parse.urljoin(f"http://{site.host}{prefix}/", response.headers["Location"])
    for url in ["http://HOST/in?a=/b", "http://127.0.0.1:PORT/in", "in", f"{prefix}/in", "http://other.example/in"]:
        compare(site, f"{prefix}/", {"X-To": url}, resolved)
    for url in ["/in", "http://shop.example:PORT/in"]:
        assert site.get(f"{prefix}/", {"X-To": url, "Host": site.host}).headers["Location"] == f"{prefix}/in"


def test_by_default_only_the_address_of_a_replica_is_rewritten(site):
    location = lambda path, url: site.get(path, {"X-To": url, "Host": "a"}).headers["Location"]
    urls = ["/in", "http://HOST/in", "http://127.0.0.1:PORT/in"]
    assert [location("/default", url) for url in urls] == ["/in", "http://a/in", "/default/in"]
    assert location("/off/", urls[2]).startswith("http://127.0.0.1:")
    response = site.get(f"/echo?size=0&status=302&Location=http://{site.replica.address}//other.example")
    assert response.headers["Location"] == "/other.example"


def test_a_browser_gets_the_redirects_of_nginx_by_default(site):
    look = status_and("Location")
    assert compare(site, "/default?a", {"Accept": "text/html"}, look) == [301, "/default/?a"]
    assert site.get("/off", {"Accept": "text/html"}).status == 302
    assert compare(site, "/default/", {"X-To": "http://127.0.0.1:PORT/default/"}, look) == [302, "/default/default/"]
    assert look(site.get("/default/", {"X-To": "HTTP://127.0.0.1:PORT/in"})) == [302, "/default/in"]


@pytest.mark.parametrize(
    "config",
    [
        "path = '/wiki'\nstrip-path = true\nredirect = '=/wiki/ /wiki'",
        "path = '/wiki'\nstrip-path = true\nroute = [{ pattern = '^/(.+)/$', location = '/$1' }]",
        "route = [{ pattern = '^/(.+)/$', location = '/$1' }, { path = '/wiki', strip-path = true }]",
    ],
)
def test_a_site_that_removes_final_slashes_has_no_redirect_loop(config):
    with serving(f"[app.wiki]\nREPLICA\n{config}") as site:
        browser = {"Accept": "text/html"}
        assert site.get("/wiki/", browser).headers["Location"] == "/wiki"
        assert site.seen("/wiki", browser)["target"] == "/"


def test_a_redirect_to_another_replica_stays():
    with (
        origin(Moving) as a,
        origin(Moving) as b,
        serving(f"[app.shop]\nkey = 'path'\nreplica-address = '{a.address},{b.address}'") as site,
    ):
        urls = [f"http://{each.address}/k" for each in [a, b]]
        found = [site.get("/k", {"X-To": url + "?PORT"}).headers["Location"] for url in urls]
        for url, location in zip(urls, found, strict=True):
            target, port = location.split("?")
            assert target == ("/k" if f":{port}/" in url else url)


def test_an_error_keeps_the_restrictions_of_a_cache_rule(site):
    look = lambda path, sent: site.get(f"{path}?size=0&status=404&Cache-Control={sent}").headers
    assert look("/private", "public,max-age=9999")["Cache-Control"] == "private, no-cache"
    assert "1997" in look("/private", "public")["Expires"]
    assert [look("/echo", sent)["Cache-Control"] for sent in ["max-age=9999", "no-store"]] == ["no-cache", "no-store"]


def test_a_group_keeps_bare_delimiters(site):
    compare(site, "/old/a+b;c=1&d%20%253B", {}, lambda response: json.loads(response.body)["target"])
    assert site.seen("/old/a%3bb")["target"] == "/new/a%3Bb"
    assert site.seen("/image/a;&")["target"] == "/a%3B%26.png?name=a%3B%26"
    assert site.get("/old/..;/secret").status == 400


def test_check_reports_outward_links_and_hidden_fallbacks():
    config = "[app.a]\nfiles = 'dist'\n"
    with configured(config + "fallback = '{path}.html'") as site:
        for name in ["dist/a/index.html", "dist/a.html", "uploads/b"]:
            site.write(name, "")
        (site.folder / "dist/a/storage").symlink_to("../../uploads")
        (site.folder / "dist/loop").symlink_to(".")
        output = site.run("check")
        assert re.findall(r"(\w+) leaves", output) == ["storage"] and "/a is redirected" in output
        site.configure(config + "link-targets = 'uploads'")
        assert not re.search("leaves|redirected", site.run("check"))


def test_a_warning_shows_no_part_of_a_password():
    output = check("request-header = 'Authorization: Bearer k-$ecretPart99'")
    assert "has no variable" in output and "ecretPart" not in output


def check(config, status=0):
    with configured(config) as site:
        site.write("dist/index.html", "")
        return site.run("check", status=status)


def test_check_reports_foreign_syntax():
    right = [
        "request-header = ['X-Real-IP: $remote_addr', 'X-Key: pa$$word', 'X-Price: $5', 'X-A: {header.X-B3}']",
        """response-header = ['ETag: "a"', "Content-Security-Policy: default-src 'self';", 'A: 1', '+A: 2']""",
        """body = '{"$schema": "${name} {id}"}'""",
        "rewrite = '/a{path}'",
        "fallback = '{path}.html'",
    ]
    wrong = [
        *(
            f"request-header = 'X-A: {value}'"
            for value in ["$request_id", "$server_name", "pa$host", "$mapped", "$TOKEN", "{$A}", "{labels.1}"]
        ),
        *(f"response-header = 'X-Frame-Options: {value}'" for value in ["DENY always", '"DENY"', "DENY;", '""']),
        *(f"body = '{value}'" for value in ["$remote_addr", "{http.request.host}", "{env.A}", "${API_URL}"]),
        "file-header = 'Expires: 30d'",
        "response-header = 'Set-Cookie: a=1'",
        "response-header = ['Cache-Control: max-age=60', 'Cache-Control: public']",
        "redirect = 'https://$host$request_uri'",
        "redirect = '/a /b/$1'",
        "fallback = '/$uri.html'",
        "files = '/srv/{host}'",
        "index = 'index.php index.html'",
        "fastcgi-param = 'SCRIPT_FILENAME=$document_root$fastcgi_script_name'",
        "forward-auth = 'http://127.0.0.1:1/?to=$request_uri'",
        "pattern = '~* [.]js$'",
    ]
    lines = right + wrong
    routes = "".join(f"[[app.a.route]]\npath = '/{number}'\n{line}\n" for number, line in enumerate(lines))
    output = check(f"[app.a]\nREPLICA\n{routes}")
    assert {lines[int(number) - 1] for number in re.findall(r", route (\d+):", output)} == set(wrong)


def test_check_reports_hidden_routes():
    hidden = [
        ("path = '/'", "path = '/api'"),
        ("path = '/'", "pattern = '[.]js$', log = false"),
        ("path = '/api'", "path = ['/b', '/api/v1'], body = 'a'"),
        ("path = '/api'", "pattern = '^/api/(a|b)'"),
        ("pattern = '^/(.*)$'", "method = 'POST'"),
        ("pattern = '^/api'", "path = '/api/v1'"),
        ("pattern = '[.]js$'", "path = '=/sw.js'"),
    ]
    reachable = [
        ("path = '=/'", "path = '/api'"),
        ("path = '/', method = 'GET'", "path = '/api'"),
        ("path = '/'", "path = '/api', deny = 'all'"),
        ("path = '/api'", "pattern = '^/api/a|b'"),
        ("path = '/api'", "pattern = '^/api/?a'"),
        ("pattern = '/$'", "path = '/api/'"),
    ]
    pairs = hidden + reachable
    sections = (f"[app.{n}]\nhost = 'a{n}'\nREPLICA\nroute = [{{{a}}}, {{{b}}}]\n" for n, (a, b) in enumerate(pairs))
    numbers = re.findall(r"app.(\d+)\], route 2: this route never", check("".join(sections)))
    assert [pairs[int(number)] for number in numbers] == hidden


@pytest.mark.parametrize(
    ("config", "warning", "remedy"),
    [
        (
            "[app.a]\nREPLICA\n[[app.a.route]]\npattern = '^/a/(.*)'\nrewrite = '/$1'",
            "changes the prefix",
            "response-header = '~Location: ^/ -> /a/'",
        ),
        ("[app.a]\nREPLICA\npath = '/a'\nstrip-path = true", "Location", "rewrite-redirects = false"),
        ("[app.a]\nreplica-address = 'http://127.0.0.1/'\npath = '/a'", "final slash", "strip-path = false"),
        ("[app.a]\nREPLICA\n[[app.a.route]]\npath = '/dist'\nfiles = 'dist'", "alias", "strip-path = true"),
        ("[app.a]\nREPLICA\n[[app.a.route]]\nlocation = '/b'", "is called `path`", "path = '/a'"),
        (
            "[app.a]\nREPLICA\nfiles = 'dist'\nfallback = 'none'\n[[app.a.route]]\npath = '/a'",
            "no request",
            "files = ''",
        ),
    ],
)
def test_a_warning_ends_with_its_remedy(config, warning, remedy):
    assert warning in check(config)
    assert warning not in check(f"{config}\n{remedy}")


@pytest.mark.parametrize(
    ("config", "status", "message"),
    [
        ("request-header = 'A: $request_id'", 0, "(line 2): request-header has no variable $request_id"),
        ("[app.a]\nREPLICA\nhost = '_'", 0, "omit the key to match every host"),
        ("[app.a]\nREPLICA\ninternal = true\nbody-max = 1", 0, "body-max has no effect"),
        ("replica-command = 'sleep $time'", 0, "no shell runs replica-command"),
        ("proxy_pass = 'http://a'", 2, "use replica-address"),
        ("port = ${PORT}", 2, "in quotes"),
        ("port\u00a0= 1", 2, "no-break space"),
        ("replica-address = '$API_URL'", 2, "with braces"),
        ("server {", 2, "[app.NAME]"),
        ("[app.a]\ngzip_types = 'a'", 2, "use compress"),
        ("[[app.a.location]]", 2, "[[app.NAME.route]]"),
        ("[[app.a.route]]\ntry_files = 'a'", 2, "use fallback"),
        ("replica-address = 'HTTP://[::1], http://unix:/run/a.sock:/, http://localhost:81/'", 0, "3 replicas"),
        ("replica-address = 'http://127.0.0.1/v1/'", 2, 'rewrite = "/v1{path}"'),
        ("replica-address = 'http://ann:secret@127.0.0.1'", 2, "a user or a password"),
        ("replica-address = 'grpc://127.0.0.1:1'", 2, "replica-protocol"),
        ("replica-address = 'http://127.0.0.1'\nreplica-tls = true", 2, "--replica-tls is on"),
    ],
)
def test_check_names_the_equivalent(config, status, message):
    assert message in check(config, status)
