"""Tests a balancer that runs out of file descriptors or kernel memory, which must not count against its replicas."""

import contextlib
import http.client
import os
import re
import resource
import socket

import pytest
from support import http2 as h2
from support.certificates import Authority
from support.ports import address, claim
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import configured, fetch, origin
from balancer.scripts import LOGIN, ScriptNamer
from balancer.server import Balancer, demo_replicas

LIMIT = 160
LIMITED = ["prlimit", f"--nofile={LIMIT}"]
CA = Authority()
REQUEST = b"GET / HTTP/1.1\r\nHost: site\r\n\r\n"
# Without the balancer's help, no idle connection would end during a test.
SETTINGS = 'health-interval = "50ms"\nidle-timeout = "10m"\nhead-timeout = "10m"\n'
NGINX = f"""
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {{ worker_connections {LIMIT - 20}; }}
http {{ access_log off; server {{ listen 127.0.0.1:PORT; location / {{ proxy_pass http://REPLICA; }} }} }}
"""


@contextlib.contextmanager
def limited(config, *options, cores=1):
    with configured(SETTINGS + config) as site:
        words = ["--config", "balancer.toml", "--cores", f"0-{cores - 1}", *options]
        with Balancer(*words, folder=site.folder, under=LIMITED, env={"RINGWISE_TEST_CPUS": "2"}) as site.balancer:
            yield site


def await_log(balancer, text):
    until(lambda: text in balancer.process.logged(), f"{text!r} in the log")


def assert_no_blame(balancer):
    assert [line for line in balancer.process.logged().splitlines() if re.search("Server-|--files|--state", line)] == []


def status_of(connection):
    response = http.client.HTTPResponse(connection)
    response.begin()
    response.read()
    return response.status


def send(to, data=b""):
    connection = socket.create_connection(to, WAIT_SECONDS_MAX)
    connection.sendall(data)
    return connection


def after_request(to):
    connection = send(to, REQUEST)
    assert status_of(connection) == 200
    return connection


def after_http2_request(to):
    connection = h2.Connection(send(to, h2.PREFACE + h2.frame(h2.SETTINGS, 0, 0)))
    connection.request()
    assert connection.status(1) == 200
    return connection


def after_handshake(to, protocol):
    context = CA.context()
    context.set_alpn_protocols([protocol])
    return context.wrap_socket(send(to), server_hostname="localhost")


IDLE_CLIENTS = {
    "http1": ("http", after_request),
    "http2": ("http", after_http2_request),
    "silent": ("http", send),
    "tls-http1": ("tls", lambda to: after_handshake(to, "http/1.1")),
    "tls-http2": ("tls", lambda to: after_handshake(to, "h2")),
    "tls-silent": ("tls", send),
}


@pytest.mark.parametrize("kind, cores", [("silent", 1), *((kind, 2) for kind in IDLE_CLIENTS)])
def test_idle_clients_make_room_for_a_visitor(kind, cores):
    port, connect = IDLE_CLIENTS[kind]
    tls = [*CA.issue("server").server_options(), "--tls-port", "0"]
    with limited("REPLICA", *tls, cores=cores) as site, contextlib.ExitStack() as idle:
        site.balancer.settled(1)
        for _ in range(LIMIT + 10):
            idle.enter_context(contextlib.closing(connect(address(site.balancer.keys[port]))))
        assert site.get("/").status == 200
        await_log(site.balancer, "raise LimitNOFILE")
        assert_no_blame(site.balancer)


def test_nginx_closes_idle_clients_too():
    with configured("") as site, contextlib.ExitStack() as idle:
        port = claim()
        site.write("nginx.conf", NGINX.replace("PORT", str(port)).replace("REPLICA", site.replica.address))
        start_server(["nginx", "-p", site.folder, "-c", "nginx.conf"], port)
        for _ in range(LIMIT + 10):
            idle.enter_context(after_request(("127.0.0.1", port)))
        assert fetch(("127.0.0.1", port), "/").status == 200


def test_busy_clients_wait_while_the_operator_starts_a_replica():
    config = f'[app.web]\nREPLICA\n[app.demo]\nhost = "demo.example"\nreplicas = 1\n{demo_replicas()}'
    with limited(config, cores=2) as site, contextlib.ExitStack() as stack:
        until(lambda: site.get("/home", {"Host": "demo.example"}).status == 200, "the demo")
        # Each head begins at once, because the shortage would close a client that is silent for a second.
        head = b"GET /stream HTTP/1.1\r\nHost: site\r\n"
        clients = [stack.enter_context(send(site.balancer.http, head)) for _ in range(LIMIT + 10)]
        await_log(site.balancer, "raise LimitNOFILE")
        for client in clients:
            client.sendall(b"\r\n")
        await_log(site.balancer, "a request was delayed because of LimitNOFILE")
        assert site.balancer.json("POST", "/add?app=demo", {"n": 1}, port=site.balancer.admin)[0] == 200
        site.replica.may_finish.set()
        for client in clients:
            assert status_of(client) == 200
            client.close()
        assert_no_blame(site.balancer)


@contextlib.contextmanager
def without_descriptors(balancer):
    resource.prlimit(balancer.pid, resource.RLIMIT_NOFILE, (3, LIMIT))
    try:
        yield
    finally:
        resource.prlimit(balancer.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))


def begin_request(site):
    """Returns a client that is not idle, because its head lacks the last line."""
    client = send(site.balancer.http, b"GET /index.php HTTP/1.1\r\nHost: site\r\n")
    until(lambda: site.balancer.metric("balancer_clients") == 1, "the client")
    return client


@pytest.mark.parametrize(
    "lines",
    [
        "REPLICA",
        'replica-address = "FASTCGI"\nreplica-protocol = "fastcgi"\nfiles = "site"',
        'REPLICA\nforward-auth = "http://localhost:AUTH/"',
        'files = "site"\nroute = [{ path = "/index.php", rewrite = "/page.html" }]',
    ],
    ids=["replica", "fastcgi", "forward-auth", "file"],
)
def test_a_request_waits_for_a_descriptor(lines, tmp_path):
    for name in "index.php", "page.html":
        (tmp_path / name).write_text("page")
    with origin(ScriptNamer) as scripts, origin() as approver:
        lines = lines.replace("FASTCGI", scripts.address).replace("AUTH", str(approver.server_port))
        with limited("[app.web]\n" + lines.replace('"site"', f'"{tmp_path}"')) as site:
            until(lambda: fetch(site.balancer.admin, "/healthz").status == 200, "readiness")
            with begin_request(site) as client:
                with without_descriptors(site.balancer):
                    client.sendall(b"\r\n")
                    await_log(site.balancer, "a request was delayed because of LimitNOFILE")
                assert status_of(client) == 200
            assert_no_blame(site.balancer)


def test_a_password_that_cannot_be_checked_is_not_wrong(tmp_path):
    (tmp_path / "users").write_text("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n")
    with limited(f'[app.web]\nREPLICA\nbasic-auth-file = "{tmp_path}/users"') as site:
        with begin_request(site) as client, without_descriptors(site.balancer):
            client.sendall(f"Authorization: {LOGIN['Authorization']}\r\n\r\n".encode())
            assert status_of(client) == 503
        assert site.get("/", LOGIN).status == 200


@pytest.mark.parametrize("error", ["ENFILE", "ENOBUFS", "ENOMEM"])
def test_a_lasting_shortage_names_the_balancer_and_keeps_the_replica(error):
    # The connect timeout ends the wait for a socket, but it must not expire for the request after the shortage.
    with limited('queue-timeout = "300ms"\nconnect-timeout = "3s"\nREPLICA') as site:
        site.balancer.settled(1)
        fault = ["-e", "trace=socket", "-e", f"inject=socket:error={error}"]
        with Process(["strace", "-f", "-o", os.devnull, *fault, "-p", site.balancer.pid]):
            await_log(site.balancer, "a health check was delayed")
            response = site.get("/")
            assert (response.status, response.headers["Retry-After"]) == (503, "1")
            assert b"The balancer has run out" in response.body
            assert site.balancer.replicas()["Server-1"]["state"] == "healthy"
        until(lambda: site.get("/").status == 200, "the end of the shortage")
        assert_no_blame(site.balancer)
