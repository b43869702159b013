"""Tests the PROXY protocol, with which a trusted proxy names the visitor at the start of a connection."""

import contextlib
import http.client
import ipaddress
import json
import os
import signal
import socket
import ssl
import struct
import subprocess

import pytest
from support.certificates import Authority
from support.ports import address
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.other_proxies import nginx
from balancer.routed import serving
from balancer.server import say

CA = Authority()
TLS = [*CA.issue("server").server_options(), "--tls-port", "0"]
CONFIG = """
trusted-proxy = "127.0.0.1"
client-ip-from = "proxy-protocol"
[app.site]
REPLICA
route = [{ path = "/allow", allow = ["127.0.0.0/8", "10.0.0.0/8"] }]
"""
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
WITHOUT_ADDRESS = [b"PROXY UNKNOWN\r\n", SIGNATURE + b"\x20\0\0\0"]


def version_1(visitor):
    return f"PROXY TCP{ipaddress.ip_address(visitor).version} {visitor} {visitor} 4711 80\r\n".encode()


def version_2(visitor, padding=5):
    ip = ipaddress.ip_address(visitor)
    rest = ip.packed * 2 + struct.pack(">HHBH", 4711, 80, 4, padding) + bytes(padding)
    return SIGNATURE + struct.pack(">BBH", 0x21, 0x11 if ip.version == 4 else 0x21, len(rest)) + rest


def request(path="/"):
    return f"GET {path} HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 10.0.0.1\r\nConnection: close\r\n\r\n".encode()


def exchange(connection, *parts):
    """Sends the parts separately, and returns the status and the body of the response."""
    with connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for part in parts:
            connection.sendall(part)
        response = http.client.HTTPResponse(connection)
        response.begin()
        return response.status, response.read()


def connect(server, source="127.0.0.1"):
    return socket.create_connection(server, WAIT_SECONDS_MAX, (source, 0))


def visitor_in(body):
    return json.loads(body)["headers"]["x-forwarded-for"]


@pytest.fixture(scope="module")
def site():
    with serving(CONFIG, *TLS) as running:
        yield running


@pytest.mark.parametrize("header", [version_1, version_2])
def test_the_header_alone_names_the_visitor_as_in_nginx(site, header, tmp_path):
    rules = """set_real_ip_from 127.0.0.1; real_ip_header proxy_protocol; proxy_set_header X-Forwarded-For $remote_addr;
        allow 127.0.0.0/8; allow 10.0.0.0/8; deny all;"""
    for server in [site.balancer.http, nginx(tmp_path, f"http://{site.replica.address}", rules, "proxy_protocol")]:
        for visitor in ["10.0.0.7", "127.0.0.1"]:
            assert visitor_in(exchange(connect(server), header(visitor) + request("/allow"))[1]) == visitor
        for visitor in ["203.0.113.9", "2001:db8::1"]:
            assert exchange(connect(server), header(visitor) + request("/allow"))[0] == 403


@pytest.mark.parametrize("header", [version_1, version_2])
def test_the_header_may_arrive_byte_by_byte(site, header):
    parts = [bytes([byte]) for byte in header("2001:db8::1")]
    assert visitor_in(exchange(site.connect(), *parts, request())[1]) == "2001:db8::1"


def test_the_header_precedes_tls_and_http2(site):
    for port, option in [("tls", "--http1.1"), ("tls", "--http2"), ("http", "--http2-prior-knowledge")]:
        url = f"{'https' if port == 'tls' else 'http'}://{site.balancer.keys[port]}/"
        command = ["curl", "-sS", "--haproxy-protocol", "--cacert", CA.cert, option, url]
        seen = json.loads(subprocess.check_output(command, timeout=WAIT_SECONDS_MAX))["headers"]
        assert (seen["x-forwarded-for"], seen["via"][0]) == ("127.0.0.1", "1" if option == "--http1.1" else "2")


def test_the_header_may_share_a_packet_with_the_tls_hello(site):
    received, sent = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = CA.context().wrap_bio(received, sent, server_hostname="localhost")
    sent.write(version_2("203.0.113.9"))
    with connect(address(site.balancer.keys["tls"])) as connection:

        def complete(step):
            while True:
                with contextlib.suppress(ssl.SSLWantReadError):
                    return step()
                connection.sendall(sent.read())
                assert received.write(connection.recv(65536))

        complete(tls.do_handshake)
        tls.write(request())
        response = b"".join(iter(lambda: complete(tls.read), b""))
    assert visitor_in(response.partition(b"\r\n\r\n")[2]) == "203.0.113.9"


@pytest.mark.parametrize("header", WITHOUT_ADDRESS)
def test_a_header_without_an_address_is_served_without_the_proxys_rights(site, header):
    assert [exchange(site.connect(), header + request(path))[0] for path in ["/", "/allow"]] == [200, 403]


def test_a_proxy_must_send_a_valid_header_and_other_clients_must_not(site):
    for start in [b"", b"PROXY TCP4 10.0.0.7 x 1 2\r\n", b"PROXY " + b"x" * 200, version_2("10.0.0.7", padding=5000)]:
        assert say(site.balancer.http, start + request())[0] == b""
    until(lambda: "valid header of the PROXY protocol" in site.balancer.process.logged(), "a warning")
    direct = lambda data: exchange(connect(site.balancer.http, "127.0.0.9"), data)
    assert direct(version_1("10.0.0.7") + request())[0] == 400
    assert visitor_in(direct(request())[1]) == "127.0.0.9"
    assert site.balancer.ask("GET", "/healthz", port=site.balancer.admin)[0] == 200


def test_nginx_serves_an_untrusted_client_too_if_it_sends_any_header(site, tmp_path):
    rules = "set_real_ip_from 127.0.0.1; real_ip_header proxy_protocol; proxy_set_header X-Forwarded-For $remote_addr;"
    theirs = nginx(tmp_path, f"http://{site.replica.address}", rules, "proxy_protocol")
    for server, header in [(site.balancer.http, b""), (theirs, version_1("10.0.0.7"))]:
        assert visitor_in(exchange(connect(server, "127.0.0.9"), header + request())[1]) == "127.0.0.9"


def test_the_limit_on_connections_counts_visitors():
    with serving(CONFIG, "--max-connections-per-address", "2") as site, contextlib.ExitStack() as stack:
        for visitor in ["10.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3"]:
            connection = stack.enter_context(site.connect())
            connection.sendall(version_1(visitor) + b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n")
            assert connection.recv(12) == b"HTTP/1.1 200"
        assert say(site.balancer.http, version_1("10.0.0.1") + request())[0] == b""


def test_a_reload_changes_the_proxies_but_not_the_protocol():
    with serving(CONFIG) as site:
        reload = lambda: site.balancer.ask("POST", "/reload", port=site.balancer.admin)
        site.configure(CONFIG.replace("proxy-protocol", "X-Real-IP"))
        assert "requires a restart" in reload()[1]
        site.configure(CONFIG.replace('"127.0.0.1"', '"127.0.0.2"'))
        assert reload()[0] == 200
        send = lambda source: exchange(connect(site.balancer.http, source), version_1("10.0.0.7") + request())[0]
        assert (send("127.0.0.1"), send("127.0.0.2")) == (400, 200)


def test_a_hot_upgrade_waits_for_the_header_of_an_accepted_connection():
    with serving(CONFIG) as site, site.connect() as early:
        assert exchange(site.connect(), version_1("10.0.0.8") + request())[0] == 200
        os.kill(site.balancer.pid, signal.SIGUSR2)
        site.balancer.await_successor()
        assert visitor_in(exchange(early, version_1("10.0.0.7") + request())[1]) == "10.0.0.7"
        assert visitor_in(exchange(site.connect(), version_2("10.0.0.9") + request())[1]) == "10.0.0.9"
