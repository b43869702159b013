"""Runs the translations of docs/balancer/nginx.md beside nginx, and compares the answers."""

import base64
import gzip
import hashlib
import json
import re
import subprocess
import urllib.parse

import pytest
from support.certificates import Authority
from support.ports import claim
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import start_server

from balancer.nginx_translations import FILES, TRANSLATIONS
from balancer.routed import Echo, configured, fetch, origin, serving, text_of
from balancer.scripts import ScriptNamer
from balancer.server import Balancer

NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
    access_log off; absolute_redirect off; root site; client_body_temp_path body; server_names_hash_bucket_size 128;
    limit_req_zone $binary_remote_addr zone=clients:1m rate=1r/m;
    {}
}}
"""
UPLOAD = text_of(2000)


class Backend(Echo):
    """Is also an authentication service, and a server that does not respond."""

    def do_GET(self):
        if self.path == "/session":
            self.send(200 if self.headers["Cookie"] else 401, b"", {})
        elif self.path == "/silent":
            self.server.may_finish.wait(WAIT_SECONDS_MAX)
        else:
            self.answer()


def start_nginx(site, servers):
    """Returns the address that `LISTEN` stands for."""
    port = claim()
    file = site.write("nginx.conf", NGINX.format(servers.replace("LISTEN", f"listen 127.0.0.1:{port}")))
    start_server(["nginx", "-p", site.folder, "-c", file], port)
    return "127.0.0.1", port


def section(name, row):
    routes = "".join(f"{{ {' '.join(route.split())} }},\n" for route in row.routes)
    return f'[app.{name}]\nhost = "{name}"\n{row.section}\nroute = [\n{routes}]\n'


@pytest.fixture(scope="module")
def site():
    with origin(Backend) as web, origin(Backend) as api, origin(ScriptNamer) as php, configured("") as site:
        addresses = {"WEB": web.address, "API": api.address, "PHP": php.address}
        site.fill = lambda text: re.sub("WEB|API|PHP", lambda name: addresses[name[0]], text)
        for name in FILES:
            site.write(f"site/{name}", f"the file {name}")
        site.write("users", b"anna:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()))
        servers = (f"server {{ LISTEN; server_name {name}; {row.nginx} }}\n" for name, row in TRANSLATIONS.items())
        site.nginx = start_nginx(site, site.fill("".join(servers)))
        sections = "".join(section(name, row) for name, row in TRANSLATIONS.items())
        site.configure(site.fill(sections + '[app.api]\ninternal = true\nreplica-address = "http://API"'))
        with Balancer("--config", "balancer.toml", folder=site.folder) as site.balancer:
            yield site


def send(address, host, request):
    line, *lines = request.split(" | ")
    method, target = line.split() if " " in line else ("GET", line)
    headers = {"Host": host, **dict(each.split(": ", 1) for each in lines)}
    body = UPLOAD if method in ("POST", "PUT") else None
    if "Transfer-Encoding" in headers:
        body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
    return fetch(address, target, headers, method, body, "127.0.0.2" if "Inside" in headers else "127.0.0.1")


def essence(response, host, names):
    """Returns what must not depend on the server. The built-in bodies of errors and redirects do."""
    found = {name: response.headers.get_all(name) for name in names}
    if location := response.headers["Location"]:
        found["Location"] = urllib.parse.urljoin(f"http://{host}/", location)
    body = gzip.decompress(response.body) if response.headers["Content-Encoding"] else response.body
    if body.startswith(b'{"method"'):
        seen = json.loads(body)
        found["request"] = seen | {"headers": [seen["headers"].get(name.lower()) for name in names]}
    elif response.status < 300 or body.startswith((b"the file", b"line")):
        found["body"] = body
    return found


@pytest.mark.parametrize("name", TRANSLATIONS)
def test_a_translation_gets_the_answers_of_nginx(site, name):
    row = TRANSLATIONS[name]
    for request, status in row.requests.items():
        ours, theirs = (send(address, name, site.fill(request)) for address in [site.balancer.http, site.nginx])
        if isinstance(status, tuple):
            assert (ours.status, theirs.status) == status, request
        else:
            assert (ours.status, theirs.status) == (status, status), request
            assert essence(ours, name, row.headers) == essence(theirs, name, row.headers), request


def test_a_host_selects_the_same_server_as_in_nginx():
    names = {"default": "_", "exact": "www.a.example", "wide": "*.a.example", "narrow": "*.eu.a.example"}
    config = "".join(
        f"[app.{name}]\nhost = '{host.replace('*', '**').replace('_', '*')}'\nroute = [{{ body = '{name}' }}]\n"
        for name, host in names.items()
    )
    hosts = {
        "default": ["other.example", "a.example", "ba.example", "a.example.org"],
        "exact": ["www.a.example", "WWW.A.example.:80"],
        "wide": ["b.a.example", "eu.a.example", "c.www.a.example", "b." * 100 + "a.example"],
        "narrow": ["b.eu.a.example", "c.b.eu.a.example"],
    }
    with serving(config + "[app.label]\nhost = '*.us.a.example'\nroute = [{ body = 'label' }]") as site:
        servers = (f"server {{ LISTEN; server_name {host}; return 200 {name}; }}" for name, host in names.items())
        served = lambda address, host: fetch(address, "/", {"Host": host}).body.decode()
        for address in [site.balancer.http, start_nginx(site, "".join(servers))]:
            for name, each in hosts.items():
                assert [served(address, host) for host in each] == [name] * len(each), address
        assert [served(site.balancer.http, host) for host in ["b.us.a.example", "c.b.us.a.example"]] == [
            "label",
            "wide",
        ]


def curl(authority, url, *options):
    """Returns the status and the target of a redirect."""
    command = ["curl", "-s", "-o/dev/null", "-w%{http_code} %{redirect_url}", "--cacert", authority.cert, *options, url]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False).stdout.split()


@pytest.mark.parametrize(("setting", "status"), [("true", "308"), ("301", "301")])
def test_a_plain_request_is_redirected_to_https_as_by_nginx(setting, status):
    authority, port = Authority(), claim()
    pair = authority.issue("localhost")
    config = f"https-redirect = {setting}\n[app.site]\nREPLICA"
    with serving(config, "--tls-port", str(port), *pair.server_options()) as site:
        theirs = start_nginx(site, f"server {{ LISTEN; return {status} https://$host:{port}$request_uri; }}")
        url = f"https://localhost:{port}/a%20b?c"
        for _, plain in [site.balancer.http, theirs]:
            assert curl(authority, f"http://localhost:{plain}/a%20b?c") == [status, url]
        assert curl(authority, url) == ["200"]


@pytest.mark.parametrize("is_on", [True, False])
def test_a_route_overrides_the_redirect_to_https(is_on):
    authority, port = Authority(), claim()
    in_section, in_route = json.dumps(is_on), json.dumps(not is_on)
    route = f"{{ path = '/.well-known', https-redirect = {in_route} }}"
    config = f"[app.site]\nREPLICA\nhttps-redirect = {in_section}\nroute = [{route}, {{ path = '/b' }}]"
    with serving(config, "--tls-port", str(port), *authority.issue("localhost").server_options()) as site:
        is_redirected = lambda path: site.get(path, {"Host": "localhost"}).status == 308
        assert is_redirected("/.well-known/a") != is_on
        assert [is_redirected(path) for path in ["/a", "/b", "/.well-known/../a"]] == [is_on] * 3


def test_the_query_precedes_the_fragment_of_a_location():
    with serving("[app.site]\nREPLICA\nroute = [{ pattern = '^/(.*)', location = '/b/$1#c?d' }]") as site:
        assert site.get("/a%23?e").headers["Location"] == "/b/a%23?e#c?d"
        site.configure("[app.site]\nREPLICA\nroute = [{ rewrite = '/b#c' }]")
        assert "cannot have a fragment" in site.run("check", status=2)


def test_a_client_needs_a_certificate_as_in_nginx():
    authority = Authority()
    pair, client = authority.issue("localhost"), authority.issue("anna")
    with serving("[app.site]\nREPLICA", *pair.server_options(), "--tls-client-ca", authority.cert) as site:
        server = f"""server {{
            LISTEN ssl; ssl_certificate {pair.cert}; ssl_certificate_key {pair.key};
            ssl_verify_client on; ssl_client_certificate {authority.cert};
            location / {{ proxy_pass http://{site.replica.address}; }}
        }}"""
        for _, port in [site.balancer.http, start_nginx(site, server)]:
            assert curl(authority, f"https://localhost:{port}/", "--cert", client.cert, "--key", client.key) == ["200"]
            for scheme in ["https", "http"]:
                curl(authority, f"{scheme}://localhost:{port}/stranger")
        assert "/stranger" not in site.replica.begun


def test_a_route_for_one_scheme_redirects_any_host_as_nginx_does():
    authority, port, their_port = Authority(), claim(), claim()
    pair = authority.issue("localhost")
    route = "{ scheme = 'http', location = 'https://{host}/b?', respond = 301 }"
    with serving(f"[app.site]\nREPLICA\nroute = [{route}]", "--tls-port", str(port), *pair.server_options()) as site:
        servers = f"""server {{ LISTEN; return 301 https://$host/b; }}
        server {{
            listen 127.0.0.1:{their_port} ssl; ssl_certificate {pair.cert}; ssl_certificate_key {pair.key};
            location / {{ proxy_pass http://{site.replica.address}; }}
        }}"""
        for plain, secure in [(site.balancer.http, port), (start_nginx(site, servers), their_port)]:
            response = fetch(plain, "/a?c", {"Host": "other.example:8080", "X-Forwarded-Proto": "https"})
            assert (response.status, response.headers["Location"]) == (301, "https://other.example/b")
            assert fetch(plain, "/", {"Host": "a.example/b@c"}).status == 400
            assert curl(authority, f"https://localhost:{secure}/a") == ["200"]
        assert site.get("/", {"Host": ":80"}).headers["Location"] == "https://localhost/b"


@pytest.mark.parametrize(
    "condition", ["raw-path = '//'", "query = 'old'", "header = 'X-Old', deny = []", "scheme = 'http', deny = []"]
)
def test_a_redirect_that_does_not_handle_a_request_lifts_no_inherited_rule(condition):
    routes = [
        "path = '/webhook', deny = []",
        f"{condition}, location = '/new', respond = 301",
        "path = '/admin'",
        r"pattern = '\.png$', deny = []",
    ]
    listed = ", ".join(f"{{ {route} }}" for route in routes)
    with serving(f"[app.site]\nREPLICA\ndeny = 'all'\nroute = [{listed}]") as site:
        # A servlet container reads the second path as /admin/a.png.
        paths = ["/webhook//a.png?old", "/webhook/..;/admin//a.png?old", "/admin//a.png?old"]
        statuses = [site.get(path, {"X-Old": "1"}).status for path in paths]
        assert statuses == [200, 403, 301 if "deny" in condition else 403]


def test_sites_share_the_rate_limit_of_a_zone_as_in_nginx():
    limits = {"a": ("login", 2), "b": ("login", 3), "c": ("other", 2)}
    config = "".join(
        f"[app.{host}]\nREPLICA\nhost = '{host}'\nrate-limit = '1/m zone={zone}'\nrate-limit-burst = {burst}\n"
        for host, (zone, burst) in limits.items()
    )
    with serving(config) as site:
        servers = "".join(
            f"limit_req_zone $binary_remote_addr zone={zone}:1m rate=1r/m;" for zone in ["login", "other"]
        )
        servers += "".join(
            f"""server {{
                LISTEN; server_name {host}; limit_req_status 429; limit_req zone={zone} burst={burst - 1} nodelay;
                location / {{ proxy_pass http://{site.replica.address}; }}
            }}"""
            for host, (zone, burst) in limits.items()
        )
        for address in [site.balancer.http, start_nginx(site, servers)]:
            assert [fetch(address, "/", {"Host": host}).status for host in "ababbc"] == [200, 200, 429, 200, 429, 200]


def test_a_trusted_proxy_reports_the_scheme_for_a_route():
    config = "trusted-proxy = '127.0.0.1'\n[app.site]\nREPLICA\nroute = [{ scheme = 'http', deny = 'all' }]"
    with serving(config) as site:
        status = lambda scheme: site.get("/", {"X-Forwarded-For": "10.0.0.1", "X-Forwarded-Proto": scheme}).status
        assert [status("https"), status("http"), status("https")] == [200, 403, 200]


@pytest.mark.parametrize(
    ("route", "problem"),
    [
        ("raw-path = '^/admin', deny = 'all'", "a raw path has too many spellings"),
        ("query = 'admin', deny = 'all'", "a query has too many spellings"),
        ("pattern = '^/a/(.*)', files = '.', fallback = '/$1.html'", "a fallback has no groups"),
        ("rewrite = '/{host}'", "in a URL {host}"),
    ],
)
def test_a_route_that_would_mislead_is_refused(route, problem):
    with configured(f"[app.site]\nreplica-address = 'http://127.0.0.1:1'\nroute = [{{ {route} }}]") as site:
        assert problem in site.run("check", status=2)
