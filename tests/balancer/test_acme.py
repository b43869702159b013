"""Tests automatic certificates and the redirect to HTTPS.

The certificates come from Pebble, a test ACME server. Everything runs in an isolated network namespace.
"""

import base64
import contextlib
import email.utils
import http.server
import json
import shutil
import socket
import ssl
import subprocess
import threading
import time
from pathlib import Path

import pytest
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.acme import Site, get, plain
from balancer.server import demo_replicas

pytestmark = pytest.mark.usefixtures("example_hosts")

ACME = 'acme-email = "admin@shop.example"\nreplicas = 1\n' + demo_replicas()
SHOP = '[app.shop]\nhost = "shop.example"\n'
BLOG = '[app.blog]\nhost = "blog.example"\n'
UNUSUAL = '[app.unusual]\nhost = ["*.wild.example", "127.0.0.1", "own.example"]\n'
# Pebble sends this many HTTP requests to validate one challenge.
VALIDATIONS = 3


def own_certificate(site):
    pair = site.ca.issue("own", names="DNS:own.example,DNS:*.own.example")
    return f'tls-cert = "{pair.cert}"\ntls-key = "{pair.key}"\n'


def redirect(host, path="/home", headers=None, port=80):
    response = get(plain(port), path, {"Host": host, **(headers or {})})
    assert (response.status == 308) == ("Location" in response.headers), response.status
    return response.headers["Location"]


def listen(host, port):
    listener = socket.create_server((host, port))
    listener.settimeout(WAIT_SECONDS_MAX)
    return listener


def check(site):
    command = [BALANCER, "check", site.file]
    return subprocess.run(command, env=site.env, text=True, capture_output=True, check=False, timeout=WAIT_SECONDS_MAX)


def test_certificates_are_obtained_stored_and_repaired():
    site = Site("")
    config = ACME + own_certificate(site) + UNUSUAL + '[app.elsewhere]\nhost = "elsewhere.example"\n' + SHOP
    site.configure(config)
    with site.pebble():
        with site.balancer() as balancer:
            assert (balancer.keys["http"], balancer.keys["tls"]) == ("127.0.0.1:80", "127.0.0.1:443")
            site.wait_for("valid", "shop.example", "own.example")
            site.wait_for("failed", "elsewhere.example")
            site.wait_for("unavailable", "*.wild.example", "127.0.0.1")
            error = site.certificates()["elsewhere.example"]["error"]
            assert "resolves to this machine" in error, error
            metrics = get(plain(5001), "/metrics").text.splitlines()
            expiry = site.certificates()["shop.example"]["expires_at"]
            assert [int(line.split()[1]) for line in metrics if 'host="shop.example"' in line] in (
                [expiry, 0],
                [0, expiry],
            )
            assert all(get(site.secure(host), "/home").status == 200 for host in ["shop.example", "own.example"])
            assert redirect("Shop.Example:80", "//a%20b?c=d") == "https://shop.example//a%20b?c=d"
            assert not any(map(redirect, ["unknown.example", "a.wild.example", "127.0.0.1"]))
            first = site.serial("shop.example")

            site.configure(config + BLOG + "https-redirect = false\n")
            site.reload()
            site.wait_for("valid", "blog.example")
            assert site.serial("blog.example") and not redirect("blog.example")
            site.configure(ACME + SHOP)
            site.reload()
            assert list(site.certificates()) == ["shop.example"] and not site.serial("blog.example")
        for path in site.stored("acme").rglob("*"):
            assert path.stat().st_mode & 0o777 == (0o700 if path.is_dir() else 0o600), path

        site.configure(ACME + SHOP + BLOG)
        for path in map(site.stored, ["blog.example.pem", "blog.example.json", "account.json"]):
            path.write_bytes(path.read_bytes()[:40])
        with site.balancer() as balancer:
            assert site.serial("shop.example") == first
            site.wait_for("valid", "blog.example")
            assert all(
                name in balancer.process.logged() for name in ["blog.example.pem", "blog.example.json", "account.json"]
            )
            assert site.serial("shop.example") == first
            [thread] = [each for each in Path(f"/proc/{balancer.pid}/task").iterdir() if name_of(each) == "acme"]
            until(lambda: is_asleep(thread), "the thread should sleep until the next renewal")


def name_of(thread):
    with contextlib.suppress(OSError):
        return (thread / "comm").read_text().strip()
    return None


def is_asleep(thread):
    before = (thread / "status").read_text().split("voluntary_ctxt_switches")[1:]
    time.sleep(1.1)
    return before == (thread / "status").read_text().split("voluntary_ctxt_switches")[1:]


def test_renewal_survives_an_outage_and_a_forgotten_account():
    def is_renewed():
        # Reload on every poll. An order that was pending during the outage fails once more, so the retry that the first
        # reload triggers may not be enough.
        site.reload()
        return site.certificates()["shop.example"]["expires_at"] > time.time() + 3600

    site = Site(ACME + SHOP)
    with site.balancer() as balancer:
        with site.pebble(lifetime_seconds=5):
            site.reload()
            site.wait_for("valid", "shop.example")
        until(lambda: site.certificates()["shop.example"]["failures"], site.certificates)
        # This client does not verify the certificate, because on a slow machine it may already have expired.
        assert ssl.get_server_certificate(("shop.example", 443)) in site.stored("shop.example.pem").read_text()
        with site.pebble():
            until(is_renewed, site.certificates)
            assert site.serial("shop.example") and site.certificates()["shop.example"]["error"] is None
            assert "no longer knows our account" in balancer.process.logged()


class Adviser(http.server.BaseHTTPRequestHandler):
    """Adds renewal information (ARI) to the directory of a Pebble that lacks it. The window is the server's `window`."""

    def do_GET(self):
        if self.path == "/dir":
            directory = json.loads(get(self.server.site.secure("localhost", 14000), "/dir").text)
            body = {**directory, "renewalInfo": "https://localhost:14001/advice", **self.server.overrides}
        else:
            self.server.asked.append(self.path)
            body = {"suggestedWindow": dict(zip(["start", "end"], self.server.window, strict=True))}
        text = json.dumps(body)
        self.wfile.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())


def test_a_certificate_is_renewed_when_the_authority_asks_for_it_and_a_failure_is_listed():
    def problems():
        return get(plain(5001), "/problems").text

    site = Site(ACME + SHOP)
    site.file.write_text(site.file.read_text().replace("14000", "14001"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*site.pair)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 14001), Adviser) as adviser, site.pebble():
        adviser.socket = context.wrap_socket(adviser.socket, server_side=True)
        adviser.site, adviser.asked, adviser.window = site, [], ["2099-01-01T00:00:00Z", "2099-01-02T00:00:00Z"]
        adviser.overrides = {}
        threading.Thread(target=adviser.serve_forever, daemon=True).start()
        with site.balancer():
            site.wait_for("valid", "shop.example")
            first = site.serial("shop.example")
            site.reload()
            until(lambda: adviser.asked, "the first question")
            serial = base64.urlsafe_b64decode(adviser.asked[0].rpartition(".")[2] + "==")
            assert (int.from_bytes(serial), site.orders()) == (int(first, 16), 1)
            adviser.window = ["2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z"]
            adviser.overrides = {"newOrder": "https://localhost:14001/unsupported"}
            site.reload()
            until(lambda: "the certificate of shop.example cannot be renewed: " in problems(), problems)
            adviser.overrides = {}
            site.reload()
            until(lambda: site.serial("shop.example") != first, site.certificates)
            assert site.certificates()["shop.example"]["next_attempt_at"] > time.time() + 3600
            until(lambda: "certificate" not in problems(), problems)
        adviser.shutdown()


def test_a_reload_retries_a_failing_host_but_a_deploy_does_not():
    site = Site(ACME + SHOP)
    with site.balancer():
        site.wait_for("failed", "shop.example")
    # Record nine failures, so that the balancer waits for several minutes after the next one.
    progress = site.stored("shop.example.json")
    progress.write_text(json.dumps(json.loads(progress.read_text()) | {"failures": 9, "pause": {"start": 0, "end": 0}}))
    with listen("127.0.0.1", 14000) as listener, site.balancer():
        with listener, listener.accept()[0]:
            # This reload arrives during an attempt to get the certificate, and must cause a further attempt.
            site.reload()
        until(lambda: site.certificates()["shop.example"]["failures"] == 11, site.certificates)
        with site.pebble():
            site.configure(ACME + SHOP + BLOG)
            assert get(plain(5001), "/apps/blog/deploy", method="POST").status == 200
            site.wait_for("valid", "blog.example")
            assert site.orders() == 1
            site.reload()
            site.wait_for("valid", "shop.example")


def test_hot_upgrade_continues_a_pending_order():
    """The test holds Pebble's validation requests for one host, and passes them on after the upgrade."""
    site = Site(ACME + '[app.slow]\nhost = ["slow.example", "www.shop.example"]\nmaintenance = true\n')
    with listen("127.0.0.3", 80) as listener, site.pebble(), site.balancer() as balancer:
        held = [listener.accept()[0] for _ in range(VALIDATIONS)]
        site.wait_for("valid", "www.shop.example")
        balancer.upgrade()
        for connection in held:
            with connection:
                path = connection.recv(4096).split()[1].decode()
                # Ask on several connections, so that different cores answer. All must give the same answer.
                [answer] = {get(plain(), path, {"Host": "slow.example"}).text for _ in range(8)}
                connection.sendall(f"HTTP/1.0 200 OK\r\n\r\n{answer}".encode())
        assert redirect("slow.example", path + "x")
        site.wait_for("valid", "slow.example")
        assert site.orders() == 2


def test_retry_after_survives_reloads_and_restarts():
    """Pebble has no rate limits, so the test itself listens on Pebble's port and responds with status 429."""
    for header in ["7200", email.utils.formatdate(time.time() + 7200, usegmt=True)]:
        site = Site(ACME + SHOP)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*site.pair)
        with listen("127.0.0.1", 14000) as listener:
            with site.balancer(), context.wrap_socket(listener.accept()[0], server_side=True) as connection:
                connection.recv(4096)
                connection.sendall(f"HTTP/1.1 429 \r\nRetry-After: {header}\r\nContent-Length: 0\r\n\r\n".encode())
                site.wait_for("failed", "shop.example")
                before = site.certificates()
                assert before["shop.example"]["next_attempt_at"] > time.time() + 7000
            with site.balancer():
                site.reload()
                assert site.certificates() == before


class InstantlyFailingAuthority(http.server.BaseHTTPRequestHandler):
    """An ACME server that reports a failure as soon as a validation is requested. Pebble is rarely that fast."""

    status = "pending"

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/challenge":
            type(self).status = "invalid"
        url, status = "https://localhost:14000/", self.status
        challenge = {"type": "http-01", "url": url + "challenge", "token": "token", "status": status}
        if status == "invalid":
            challenge["error"] = {"type": "urn:ietf:params:acme:error:connection", "detail": "connection refused"}
        identifier = {"type": "dns", "value": "shop.example"}
        bodies = {
            "/dir": {"newNonce": url + "nonce", "newAccount": url + "account", "newOrder": url + "order"},
            "/order": {"status": status, "authorizations": [url + "authorization"], "finalize": url + "finalize"},
            "/authorization": {"status": status, "identifier": identifier, "challenges": [challenge]},
            "/challenge": challenge,
        }
        body = b"" if self.command == "HEAD" else json.dumps(bodies.get(self.path, {})).encode()
        self.send_response_only(200)
        for name, value in {
            "Replay-Nonce": "nonce",
            "Location": url + self.path[1:],
            "Content-Length": len(body),
        }.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = respond


def test_validation_that_fails_at_once_is_explained():
    site = Site(ACME + SHOP)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*site.pair)
    with (
        http.server.HTTPServer(("127.0.0.1", 14000), InstantlyFailingAuthority) as server,
        contextlib.ExitStack() as stack,
    ):
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        with site.balancer():
            site.wait_for("failed", "shop.example")
            error = site.certificates()["shop.example"]["error"]
    assert "connection refused; check that shop.example resolves to this machine" in error, error


def test_unresponsive_authority_does_not_delay_shutdown_and_the_attempt_counts_as_failed():
    site = Site(ACME + SHOP)
    with listen("127.0.0.1", 14000) as listener:
        with site.balancer():
            connection, _ = listener.accept()
        with connection, site.balancer():
            assert site.certificates()["shop.example"]["failures"] == 1


def test_redirect_with_own_certificates_and_behind_a_proxy():
    site = Site("")
    config = own_certificate(site) + "replicas = 1\nport = 8080\ntls-port = 8443\n"
    site.configure(config)
    with site.balancer():
        assert not redirect("own.example", port=8080)
        config += 'https-redirect = "on"\n'
        site.configure(config)
        site.reload()
        assert all(redirect("own.example", port=8080) for _ in range(16))
        forged = {"X-Forwarded-Proto": "https"}
        assert redirect("a.own.example:8080", "/", forged, 8080) == "https://a.own.example:8443/"
        assert not redirect("a.b.own.example", port=8080)
    site.configure(config + 'trusted-proxy = "127.0.0.1"\n')
    with site.balancer():
        for headers in [{}, {"X-Forwarded-Proto": "https"}, {"Forwarded": "for=10.0.0.1;proto=https"}]:
            assert not redirect("own.example", "/", headers, 8080), headers
        for headers in [{"X-Forwarded-Proto": "http"}, {"Forwarded": "for=10.0.0.1;proto=http"}]:
            assert redirect("own.example", "/", headers, 8080) == "https://own.example/", headers


def test_check_explains_each_host_and_creates_nothing():
    site = Site("")
    site.file.write_text(ACME + own_certificate(site) + SHOP + UNUSUAL + '[app.local]\nhost = "localhost"\n')
    result = check(site)
    assert result.returncode == 0 and "certificates for shop.example from" in result.stdout, result
    for words in ["DNS challenge", "IP addresses", "local names", "own.example uses its", "cannot reach 127.0.0.1"]:
        assert words in result.stderr, (words, result)
    assert not site.state.exists()
    mistakes = {
        'acme-email = "admin"': "email address",
        ACME + 'acme-directory = "http://localhost/dir"': "https://",
        ACME + 'acme-ca = "missing.pem"': "cannot read",
        ACME + 'port = "none"': "plain port",
        'https-redirect = "on"': "--https-redirect",
    }
    for config, words in mistakes.items():
        site.file.write_text(f"{config}\n{SHOP}")
        result = check(site)
        assert result.returncode == 2 and words in result.stderr, (config, result)


def test_user_who_cannot_bind_port_80_gets_advice():
    site = Site(ACME + SHOP)
    shutil.chown(site.folder, "nobody")
    program = shutil.copy(BALANCER, site.folder)
    command = [program, "serve", "--config", site.file]
    result = subprocess.run(
        command, user="nobody", env=site.env, text=True, capture_output=True, check=False, timeout=WAIT_SECONDS_MAX
    )
    assert result.returncode == 4 and f"setcap cap_net_bind_service=+ep {program}" in result.stderr, result
