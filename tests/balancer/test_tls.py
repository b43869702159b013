"""Tests TLS between clients and the balancer, and between the balancer and its replicas."""

import http.client
import http.server
import json
import os
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import contextmanager

import pytest
import requests
from support.browser import Browser
from support.certificates import Authority
from support.ports import address
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from websockets.sync.client import connect
from websockets.sync.server import serve

from balancer.server import Balancer

CA = Authority()
SERVER = CA.issue("server")
CLIENT = CA.issue("client")
REPLICA = CA.issue("replica", names="DNS:localhost")
TLS = SERVER.server_options()


def ask(url, method="GET", **options):
    return requests.request(method, url, verify=CA.cert, timeout=WAIT_SECONDS_MAX, **options)


class Mirror(http.server.BaseHTTPRequestHandler):
    """Responds to GET with the request's headers, and to POST with its body."""

    protocol_version = "HTTP/1.1"

    def respond(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(json.dumps(dict(self.headers)).encode())

    def do_POST(self):
        self.respond(self.rfile.read(int(self.headers["Content-Length"])))

    def log_message(self, *_):
        pass


def replica_context():
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=CA.cert)
    context.load_cert_chain(*REPLICA)
    return context


@contextmanager
def running(server):
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with server:
        try:
            yield server.socket.getsockname()[1]
        finally:
            server.shutdown()


def mirror(context=None):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Mirror)
    server.handle_error = lambda *_: None
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    return running(server)


def write_config(*pairs, more=""):
    path = CA.folder / "balancer.toml"
    lists = f"tls-cert = {[pair.cert for pair in pairs]}\ntls-key = {[pair.key for pair in pairs]}\n"
    path.write_text((lists if pairs else "") + more)
    return str(path)


def test_replicas_learn_the_true_scheme():
    options = [*TLS, "--tls-port", "0", "--forwarded", "on"]
    with mirror() as port, Balancer(*options, "--replica-address", f"127.0.0.1:{port}") as balancer:
        for scheme, key, claimed in [("https", "tls", "http"), ("http", "http", "https")]:
            seen = ask(f"{scheme}://{balancer.keys[key]}/", headers={"X-Forwarded-Proto": claimed}).json()
            assert seen["X-Forwarded-Proto"] == scheme and seen["Forwarded"].endswith(f"proto={scheme}"), seen
            assert ask(f"{scheme}://{balancer.keys['admin']}/healthz").text == "ok\n"
        for version in ["--http1.0", "--http1.1", "--http2"]:
            curl = ["curl", "-sS", version, "--cacert", CA.cert, f"https://{balancer.keys['tls']}/"]
            assert json.loads(subprocess.check_output(curl, timeout=WAIT_SECONDS_MAX))["X-Forwarded-Proto"] == "https"


def test_large_responses_stay_intact_when_the_socket_fills():
    body = os.urandom(12 << 20)
    with mirror() as port, Balancer(*TLS, "--replica-address", f"127.0.0.1:{port}") as balancer:
        for version in ["--http1.1", "--http2"]:
            curl = ["curl", "-sS", version, "--limit-rate", "15M", "--cacert", CA.cert, "--data-binary", "@-"]
            url = f"https://{balancer.keys['tls']}/"
            assert subprocess.check_output([*curl, url], input=body, timeout=WAIT_SECONDS_MAX) == body


def test_replicas_are_verified_and_may_require_a_client_certificate():
    context = replica_context()
    context.verify_mode = ssl.CERT_REQUIRED
    trust, identity = ["--tls-ca", CA.cert], CLIENT.client_options()
    with mirror(context) as port:
        by_name = ["--health-path", "/", "--replica-address", f"https://localhost:{port}/"]
        by_number = ["--replica-tls", "--replica-address", f"127.0.0.1:{port}"]
        for options in [by_name, [*by_number, "--tls-server-name", "localhost"]]:
            with Balancer(*TLS, *options, *trust, *identity) as balancer:
                body = os.urandom(1 << 20)
                assert ask(f"https://{balancer.keys['tls']}/", "POST", data=body).content == body
        for options in [by_name + identity, by_number + trust + identity]:
            with Balancer(*options, "--queue-timeout", "0") as balancer:

                def health(balancer=balancer):
                    return balancer.ask("GET", "/healthz", port=balancer.admin)[1]

                until(lambda: "failed the TLS handshake" in health(), health)
                assert balancer.ask("GET", "/")[0] == 503


def test_websockets_pass_through_tls_on_both_sides():
    def echo(peer):
        for message in peer:
            peer.send(message)

    with (
        running(serve(echo, "127.0.0.1", 0, ssl=replica_context())) as port,
        Balancer(*TLS, "--tls-ca", CA.cert, "--replica-address", f"https://localhost:{port}") as balancer,
        connect(f"wss://{balancer.keys['tls']}/", ssl=CA.threaded_context(), open_timeout=WAIT_SECONDS_MAX) as client,
    ):
        for message in ["hello", os.urandom(300_000)]:
            client.send(message)
            assert client.recv(timeout=WAIT_SECONDS_MAX) == message


def test_a_reload_adds_a_certificate_and_refuses_bad_changes():
    shop = CA.issue("shop", names="DNS:shop.example")
    with Balancer("--replicas", "1", "--config", write_config(SERVER)) as balancer:
        for pairs, status in [([SERVER, shop], 200), ([SERVER._replace(key=shop.key)], 400), ([], 400)]:
            write_config(*pairs)
            response = ask(f"https://{balancer.keys['admin']}/reload", "POST")
            assert response.status_code == status, response.text
            plain = socket.create_connection(balancer.http, timeout=WAIT_SECONDS_MAX)
            with CA.context().wrap_socket(plain, server_hostname="shop.example") as client:
                assert client.getpeercert()["subjectAltName"] == (("DNS", "shop.example"),)


def test_check_reads_the_certificates():
    for pair, more, status, text in [
        (SERVER, "tls-port = 8443", 0, "127.0.0.1:5000 and https://127.0.0.1:8443"),
        (SERVER, "port = 'none'\ntls-port = 8443", 0, "clients at https://127.0.0.1:8443,"),
        (SERVER._replace(key=CLIENT.key), "", 2, CLIENT.key),
        (SERVER, "port = 'none'", 2, "--tls-port"),
        (SERVER, "replica-address = ['https://127.0.0.1', '127.0.0.1:80']", 2, "all replicas use TLS"),
    ]:
        done = subprocess.run(
            [BALANCER, "check", write_config(pair, more=more)],
            check=False,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS_MAX,
        )
        assert done.returncode == status and text in done.stdout + done.stderr, done


@pytest.mark.parametrize(
    ("options", "control_status"),
    [(["--tls-port", "0"], 200), (CA.client_ca_options(), 307)],
    ids=["own port", "client certificates"],
)
def test_a_hot_upgrade_keeps_tls(options, control_status):
    with Balancer(*TLS, *options, "--replicas", "1", "--drain-timeout", "60s") as balancer:
        at = balancer.keys["tls"]
        # This request is incomplete during the upgrade, so the old process must finish it.
        old = http.client.HTTPSConnection(*address(at), context=CA.context(CLIENT), timeout=WAIT_SECONDS_MAX)
        old.request("POST", "/add", headers={"Content-Type": "application/json", "Content-Length": "7"})
        assert ask(f"https://{at}/home", cert=CLIENT).ok
        balancer.process.send_signal(signal.SIGUSR2)
        line = balancer.await_successor()
        assert f" tls={at} " in line, line
        old.send(b'{"n":1}')
        response = old.getresponse()
        assert response.status == control_status, response.read()
        assert response.getheader("Location") == ("/add" if control_status == 307 else None)
        old.close()
        assert balancer.process.wait(timeout=WAIT_SECONDS_MAX) == 0
        assert ask(f"https://{at}/home", cert=CLIENT).ok


@pytest.mark.extended
@pytest.mark.parametrize("has_handshake", [False, True])
def test_a_hot_upgrade_waits_for_the_first_request_of_a_slow_client(has_handshake):
    with (
        Balancer(*TLS, "--replicas", "1", "--cores", "0", "--drain-timeout", "60s") as balancer,
        socket.create_connection(address(balancer.keys["tls"]), WAIT_SECONDS_MAX) as plain,
        CA.context().wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=has_handshake) as slow,
    ):
        # The only core accepts connections in order, so it has accepted the slow client once it has answered this one.
        assert ask(f"https://{balancer.keys['tls']}/home").ok
        balancer.process.send_signal(signal.SIGUSR2)
        balancer.await_successor()
        time.sleep(2)
        slow.sendall(b"GET /home HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        assert slow.recv(12) == b"HTTP/1.1 200"
        slow.close()
        assert balancer.process.wait(timeout=WAIT_SECONDS_MAX) == 0


def test_the_page_works_over_https():
    with Balancer(*TLS, "--replicas", "1") as balancer, Browser("--ignore-certificate-errors") as browser:
        browser.ask("Page.navigate", url=f"https://{balancer.keys['admin']}/")
        browser.until("document.body?.innerText.includes('Server-1')", "the replica is listed")
        browser.value("document.getElementById('add-button').click()")
        until(lambda: ask(f"https://{balancer.keys['tls']}/rep").json()["message"]["N"] == 2, "a replica is added")
        browser.picture("balancer-https.png")
        assert not browser.wrong, browser.wrong
