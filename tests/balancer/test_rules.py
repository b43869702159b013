"""Tests cookie affinity, redirects, header rules, rate limits, maintenance and error pages with real clients."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import subprocess

from support.certificates import Authority
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.configuration import application, configured, get, mirror

SOCKET_IO = pathlib.Path(__file__).resolve().with_name("socket_io.js")
HTML = "text/html,application/xhtml+xml,*/*;q=0.8"


def reload(balancer, text):
    (balancer.folder / "balancer.toml").write_text(text)
    return balancer.ask("POST", "/reload", port=balancer.admin)[0]


def test_all_socket_io_sessions_complete_only_with_the_cookie(node_packages):
    def sessions(count):
        return json.loads(
            subprocess.check_output(["node", SOCKET_IO, balancer.site, str(count)], timeout=2 * WAIT_SECONDS_MAX)
        )

    text = f"[app.chat]\nreplicas = 3\nreplica-command = \"node '{SOCKET_IO}'\"\n"
    with configured(text + 'key = "cookie"') as balancer:
        until(lambda: application(balancer, "chat")["healthy"] == 3, "three healthy replicas")
        ports = sessions(100)
        assert len(ports) == 100 and None not in ports and len(set(ports)) == 3, ports
        assert reload(balancer, text) == 200
        assert None in sessions(20)


def test_a_canary_is_sticky_by_cookie():
    def greetings():
        return [get(balancer, "/home", Cookie=cookie).text for cookie in cookies]

    command = f"'{BALANCER}' replica --port {{port}} --id {{id}}"
    with configured(f'[app.shop]\nreplica-command = "{command}"\nreplicas = 1\nkey = "cookie"') as balancer:
        cookies = [get(balancer, "/home").headers["Set-Cookie"].split(";")[0] for _ in range(40)]
        assert balancer.ask("POST", "/apps/shop/deploy?canary=50", port=balancer.admin)[0] == 200
        assert len(set(greetings())) == 2
        assert greetings() == greetings()


def test_applications_inherit_override_and_cancel_rules():
    text = """
        key = "cookie"
        rate-limit = "10/d"
        response-header = ["-Server", "X-Site: a, b"]
        [app.shop]
        host = ["shop.example", "www.shop.example"]
        redirect = "www.shop.example shop.example"
        request-header = "X-Real-IP: {client-ip}"
        [app.blog]
        host = "blog.example"
        [app.api]
        host = "api.example"
        rate-limit = "off"
        response-header = []
    """
    with mirror() as replica, configured(replica + text) as balancer:
        moved = get(balancer, "/a?b", Host="www.shop.example")
        assert (moved.status_code, moved.headers["Location"]) == (308, "http://shop.example/a?b")
        shop = get(balancer, Host="shop.example")
        assert shop.json()["X-Real-IP"] == "127.0.0.1" and shop.cookies.keys() == ["ringwise-shop"]
        assert shop.headers["X-Site"] == "a, b" and "Server" not in shop.headers
        api = get(balancer, Host="api.example")
        assert "Server" in api.headers and api.cookies.keys() == ["ringwise-api"]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            for name, admitted in [("shop", 9), ("blog", 10), ("api", 30)]:
                statuses = pool.map(lambda host: get(balancer, Host=host).status_code, [f"{name}.example"] * 30)
                assert sorted(statuses) == [200] * admitted + [429] * (30 - admitted), name


def test_an_application_that_only_redirects_has_no_replicas():
    redirect = 'redirect = "https://new.example 301"'
    by_host = '[app.old]\nhost = "old.example"\nredirect = "old.example https://new.example 301"'
    for text in [redirect, f"[app.old]\n{redirect}", f'replica-command = "sleep 60"\n[app.old]\n{redirect}', by_host]:
        with configured(text) as balancer:
            moved = get(balancer, "/a?b", Host="old.example")
            assert (moved.status_code, moved.headers["Location"]) == (301, "https://new.example/a?b")
            assert not balancer.replicas(), text
            assert balancer.ask("GET", "/healthz", port=balancer.admin)[0] == 200, text


def test_a_reload_turns_a_redirect_into_an_application():
    with mirror() as replica, configured('[app.old]\nredirect = "https://new.example"') as balancer:
        status, body = balancer.json("POST", "/apps/old/deploy", port=balancer.admin)
        assert (status, body["version"]) == (200, 1), body
        assert reload(balancer, '[app.old]\nreplica-command = "sleep 60"\nreplica-directory = "missing"') == 400
        assert reload(balancer, f"[app.old]\n{replica}") == 200
        until(lambda: "X-Forwarded-For" in get(balancer).text, "the replica responds")


def test_rules_apply_to_http2_over_tls():
    def curl(path, *options):
        url = f"https://{balancer.keys['tls']}{path}"
        command = ["curl", "-si", "--cacert", authority.cert, *options, url]
        return subprocess.check_output(command, text=True, timeout=WAIT_SECONDS_MAX)

    authority = Authority()
    text = 'key = "cookie"\ncookie-same-site = "none"\nrate-limit = "2/d"\nredirect = "/old new.example:1"'
    with mirror() as replica, configured(replica + text, *authority.issue("server").server_options()) as balancer:
        first = curl("/")
        assert first.startswith("HTTP/2 200") and "; HttpOnly; SameSite=None; Secure\n" in first, first
        cookie = first.split("set-cookie: ")[1].split(";")[0]
        assert "set-cookie" not in curl("/", "-H", "Cookie: a=b", "-H", f"Cookie: {cookie}")
        assert "location: https://new.example:1/a\n" in curl("/old/a")
        assert curl("/", "-I").startswith("HTTP/2 429")


def test_a_reload_switches_maintenance_and_reads_pages_in_utf_8_and_utf_16():
    def shows(text):
        assert text in get(balancer, Accept=HTML).text, text

    with mirror() as replica, configured(replica) as balancer:
        closed = replica + 'maintenance = "on"\n'
        for encoding in ["utf-8", "utf-8-sig", "utf-16"]:
            (balancer.folder / "page.html").write_text(f"<p>Fermé {{{{status}}}} {encoding}.\r\n", encoding)
            assert reload(balancer, closed + 'maintenance-page = "page.html"') == 200
            shows(f"<p>Fermé 503 {encoding}.")
        (balancer.folder / "old.html").write_text("<p>Fermé", "latin-1")
        assert reload(balancer, closed + 'maintenance-page = "old.html"') == 400
        (balancer.folder / "old.html").write_text("<!-- Fermé --><p>Closed", "latin-1")
        assert reload(balancer, closed + 'maintenance-page = "old.html"') == 200
        assert reload(balancer, replica + 'error-page = "missing.html"') == 400
        refused = get(balancer)
        assert (refused.status_code, refused.headers["Retry-After"], refused.json()["status"]) == (503, "60", "failure")
        (balancer.folder / "503.html").write_text("narrowest")
        assert reload(balancer, closed + 'error-page = ["page.html", "503=503.html", "5xx=page.html"]') == 200
        shows("narrowest")
        assert reload(balancer, closed + 'maintenance-allow = "127.0.0.0/8"') == 200
        shows("X-Forwarded-For")


def test_a_confirmed_reload_is_in_effect_on_every_core():
    cpus = os.sched_getaffinity(0)
    with mirror() as replica, configured(replica) as balancer, contextlib.ExitStack() as cleanup:
        balancer.settled(1)
        # The balancer's main thread passes the reload to the cores. If it shares a CPU with core 0 and the client,
        # they often preempt it halfway.
        cleanup.callback(os.sched_setaffinity, 0, cpus)
        for pid in (balancer.process.pid, 0):
            os.sched_setaffinity(pid, {min(cpus)})
        for line, status in [("maintenance = true", 503), ("", 200)] * 50:
            assert reload(balancer, replica + line) == 200
            assert {balancer.ask("GET", "/")[0] for _ in range(3)} == {status}


def check(folder, text):
    file = folder / "balancer.toml"
    file.write_text(text)
    command = [BALANCER, "check", file]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=WAIT_SECONDS_MAX)


def test_check_reports_invalid_rules_with_their_line(tmp_path):
    cases = {
        'rate-limit = "100"': "such as 10/s",
        'rate-limit = "0/s"': "such as 10/s",
        'rate-limit = "1/0s"': "such as 10/s",
        'redirect = "/a /b 200"': "301, 302",
        'redirect = "/a /a/b"': "redirected again",
        'redirect = "/a //other.example"': "not an HTTP URL",
        'redirect = "/a ftp://other.example"': "not an HTTP URL",
        'redirect = "/a/* /b"': "no wildcards",
        'redirect = "/a new.html"': "begin with a slash",
        'request-header = "X-A: {remote_host}"': "only placeholder",
        'request-header = "Content-Length: 0"': "framing",
        'request-header = "-Host"': "exactly one valid host",
        'response-header = "-connection"': "hop-by-hop",
        'response-header = "A: b\\r\\nC: d"': "control bytes",
        'cookie-prefix = "a;b"': "cookie name",
        'error-page = "200=a.html"': "from 400 to 599",
        'error-page = "."': "regular file",
        'maintenance-page = "missing.html"': "No such file",
    }
    for line, expected in cases.items():
        for section in ["", "[app.shop]"]:
            done = check(tmp_path, f'{section}\nreplica-command = "sleep 60"\n{line}\n')
            assert done.returncode == 2 and expected in done.stderr and "line 3" in done.stderr, (line, done)


def test_check_compares_redirects_with_routes(tmp_path):
    text = """
        replica-command = "sleep 60"
        redirect = "www.shop.example shop.example"
        response-header = 'NEL: {"max_age": 60, "more": {}}'
        [app.api]
        host = "shop.example"
        path = "/api"
        maintenance = "on"
        [app.shop]
        host = ["shop.example", "*.shop.example"]
    """
    cases = {
        "https://shop.example": "https-redirect",
        "blog.example shop.example": "does not serve",
        "https://shop.example/api": None,
        "/old https://shop.example/new": None,
        "a.shop.example https://shop.example": None,
    }
    for rule, error in cases.items():
        done = check(tmp_path, f'{text}redirect = "{rule}"')
        assert done.returncode == (2 if error else 0) and (error or "") in done.stderr, (rule, done)
