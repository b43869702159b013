"""Tests HTTP/2 between clients and the balancer, with curl, nghttp, h2load and raw frames."""

import contextlib
import os
import select
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from dht.tls import read_to_end
from support import http2 as h2
from support.certificates import Authority
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.manual_replica import connect, proxied, read_until
from balancer.server import Balancer, say

CA = Authority()
TLS = [*CA.issue("server").server_options(), "--tls-port", "0"]
# This is far more than the balancer and the kernel's socket buffers hold.
FLOOD_BYTES = 128 << 20


def output_of(*command):
    return subprocess.check_output(command, text=True, timeout=WAIT_SECONDS_MAX)


def curl(*words):
    return output_of("curl", "-sS", "--cacert", CA.cert, "-o", os.devnull, "-w", "%{http_version} %{http_code}", *words)


def send_until_blocked(connection, unit):
    """Sends the bytes `unit` repeatedly until the receiver stops reading, and returns the number of bytes sent."""
    sent = 0
    while select.select([], [connection], [], 0.3)[1]:
        sent += connection.send(unit[sent % len(unit) :])
        assert sent < FLOOD_BYTES, "the balancer applies no backpressure"
    return sent


def test_curl_nghttp_and_h2load_work_with_and_without_tls(tmp_path):
    log = tmp_path / "access.log"
    with Balancer(*TLS, "--replicas", "1", "--access-log", log) as balancer:
        balancer.settled(1)
        secure = f"https://{balancer.keys['tls']}"
        assert curl(f"{secure}/home") == curl("--http2-prior-knowledge", f"{balancer.site}/home") == "2 200"
        assert curl(f"{secure}/rep") == curl(f"https://{balancer.keys['admin']}/healthz") == "2 200"
        assert curl("--http1.1", f"{secure}/home") == curl("--http2", f"{balancer.site}/home") == "1.1 200"
        for site in secure, balancer.site:
            assert "Hello from Server" in output_of("nghttp", "--no-verify-peer", "--window-bits=3", f"{site}/home")
            assert "1000 2xx" in output_of("h2load", "-n1000", "-c2", "-m200", f"{site}/home")
        until(lambda: balancer.metric("balancer_http2_clients") == 0, "the connections are closed")
        assert balancer.metric("balancer_http2_requests_total") == 2006
    assert '"GET /home HTTP/2.0" 200' in log.read_text()


def test_curl_may_send_quotes_and_angle_brackets_unencoded():
    # nghttp2 uses Huffman coding only if that makes the path shorter.
    filler = "a" * 200
    visible = "".join(map(chr, range(ord("$"), 127)))
    with proxied(*TLS) as (_, balancer, replica), ThreadPoolExecutor() as pool:
        secure = f"https://{balancer.keys['tls']}"
        for target, expected in (
            ('/?q="a"', "/?q=%22a%22"),
            (f'/?q="é€"{filler}', f"/?q=%22%C3%A9%E2%82%AC%22{filler}"),
            (f'/<`">?`"{filler}', f'/%3C%60"%3E?`%22{filler}'),
            (f"/?{filler}!{visible}", f"/?{filler}!{visible.replace('<', '%3C').replace('>', '%3E')}"),
        ):
            status = pool.submit(curl, "--globoff", secure + target)
            with replica.accept() as connection, connection.makefile("rb") as reader:
                assert reader.readline().decode() == f"GET {expected} HTTP/1.1\r\n"
                connection.sendall(b"HTTP/1.1 204 X\r\nConnection: close\r\n\r\n")
            assert status.result() == "2 204"
        # The escapes overflow the HEADERS frame.
        assert curl(f"{secure}/{'<' * 6000}") == "2 414"


def test_http2_can_be_switched_off():
    with Balancer(*TLS, "--replicas", "1", "--http2", "off") as balancer:
        balancer.settled(1)
        assert curl(f"https://{balancer.keys['tls']}/home") == "1.1 200"
        assert say(balancer.http, h2.PREFACE)[0].startswith(b"HTTP/1.1 505 ")


def test_headers_and_trailers_are_translated():
    with proxied() as (client, _, replica):
        fields = [("cookie", "a=1"), ("host", "site"), ("te", "trailers"), ("cookie", "b=2")]
        stream = client.request("POST", "/a?b", fields, end=False)
        client.send(h2.DATA, 0, stream, b"hello")
        client.send_headers(stream, [("sum", "1"), ("host", "forged")])
        rest = "Keep-Alive: 1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\nSum: 2\r\n\r\n"
        request = replica.respond(rest=rest, after=b"\r\n\r\n5\r\nhello\r\n0\r\nsum: 1\r\n\r\n")
        assert request.startswith("post /a?b http/1.1\r\nhost: site\r\ncookie: a=1; b=2\r\n"), request
        assert "\nte: trailers\r" in request and "\nvia: 2.0 ringwise\r" in request, request
        assert client.message(stream) == ([{":status": "200", "via": "1.1 ringwise"}, {"sum": "2"}], b"abc", None)
        for method, status, length in ("HEAD", 200, "7"), ("GET", 304, "7"), ("GET", 204, None):
            stream = client.request(method)
            replica.respond(status, "Content-Length: 7\r\n\r\n")
            head = client.expect(h2.HEADERS, stream=stream)
            assert head.flags & h2.END_STREAM and head.payload.get("content-length") == length, head


def test_malformed_requests_fail_without_harming_the_connection():
    with proxied() as (client, _, replica):
        for field in (
            ("host", "other"),
            ("connection", "close"),
            ("transfer-encoding", "chunked"),
            ("content-length", "1"),
        ):
            assert client.message(client.request(fields=[field])).reset == h2.PROTOCOL_ERROR, field
        for count in 20, 40:
            assert client.status(client.request(fields=[("large", "a" * 1000)] * count)) == 431
        stream = client.request("POST", fields=[("content-length", "5")], end=False)
        client.send(h2.DATA, 0, stream, b"hello")
        with replica.accept() as connection:
            read_until(connection, b"hell")
            client.send(h2.DATA, h2.END_STREAM, stream, b"GET / HTTP/1.1\r\n\r\n")
            assert client.message(stream).reset == h2.PROTOCOL_ERROR
            assert read_to_end(connection) == b""


def test_interim_early_truncated_and_cancelled_responses():
    with proxied() as (client, _, replica):
        stream = client.request("POST", fields=[("expect", "100-continue")], end=False)
        with replica.accept() as connection:
            read_until(connection)
            connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            assert client.expect(h2.HEADERS).payload == {":status": "100"}
            connection.sendall(b"HTTP/1.1 413 X\r\nContent-Length: 2\r\n\r\nno")
            assert client.message(stream)[1:] == (b"no", None)
            assert client.message(stream).reset == h2.NO_ERROR
        for rest in "Content-Length: 9\r\n\r\npart", "Transfer-Encoding: chunked\r\n\r\n4\r\npart\r\n":
            stream = client.request()
            replica.respond(rest=rest)
            assert client.message(stream)[1:] == (b"part", h2.INTERNAL_ERROR)
        stream = client.request()
        with replica.accept() as connection:
            read_until(connection)
            client.send(h2.RST_STREAM, 0, stream, h2.CANCEL.to_bytes(4))
            assert read_to_end(connection) == b""


def test_a_stalled_download_is_bounded_and_blocks_no_other_stream():
    with proxied("--buffer-disk", "8mb") as (client, _, replica):
        client.send(h2.WINDOW_UPDATE, 0, 0, FLOOD_BYTES.to_bytes(4))
        stalled = client.request()
        with replica.accept() as connection:
            read_until(connection)
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            unit = os.urandom(50_000)
            sent = send_until_blocked(connection, unit)
        other = client.request()
        replica.respond(rest="\r\nother")
        assert client.message(other).body == b"other"
        client.send(h2.WINDOW_UPDATE, 0, stalled, FLOOD_BYTES.to_bytes(4))
        assert client.message(stalled)[1:] == ((unit * (sent // len(unit) + 1))[:sent], None)


# The balancer itself answers /rep, which shows that it has read the frames before that request.
ONE_AT_A_TIME = ["--cores", "1", "--replica-max", "1", "--control-on-traffic-port", "on"]


def test_the_upload_window_opens_only_when_the_replica_takes_the_data():
    with proxied(*ONE_AT_A_TIME) as (client, _, replica):
        client.request()
        queued = client.request("POST", end=False)
        for _ in range(32):
            client.send(h2.DATA, 0, queued, bytes(16384))
        assert client.status(client.request(path="/rep")) in (200, 403)
        assert not [each for each in client.skipped if each.stream == queued]
        replica.respond()
        with replica.accept() as connection, connection.makefile("rb") as reader:
            reader.read(32 * 16384)
            client.expect(h2.WINDOW_UPDATE, stream=queued)


def test_small_frames_are_merged_while_they_wait():
    with proxied(*ONE_AT_A_TIME) as (client, _, replica):
        client.request()
        queued = client.request("POST", end=False)
        for byte in b"ab" * 65:
            client.send(h2.DATA, 0, queued, bytes([byte]))
        client.send(h2.DATA, h2.END_STREAM, queued)
        assert client.status(client.request(path="/rep")) in (200, 403)
        replica.respond()
        request = replica.respond(after=b"\r\n0\r\n\r\n")
        assert request.endswith(f"\r\n\r\n80\r\n{'ab' * 64}\r\n2\r\nab\r\n0\r\n\r\n"), request


def test_streams_resets_and_continuations_are_limited():
    with proxied("--cores", "1", "--replica-max", "1") as (client, balancer, _):
        streams = [client.request() for _ in range(129)]
        assert client.expect(h2.RST_STREAM)[2:] == (streams[-1], h2.REFUSED_STREAM.to_bytes(4))
        with connect(balancer) as resetting:
            with contextlib.suppress(ConnectionError):
                for _ in range(2000):
                    resetting.send(h2.RST_STREAM, 0, resetting.request(), h2.CANCEL.to_bytes(4))
            assert resetting.goaway()[1] == h2.ENHANCE_YOUR_CALM
        with connect(balancer) as endless:
            endless.socket.sendall(h2.frame(h2.HEADERS, 0, 1) + h2.frame(h2.CONTINUATION, 0, 1) * 100)
            assert endless.goaway()[1] == h2.ENHANCE_YOUR_CALM
        assert balancer.metric("balancer_http2_errors_total") == 2


def test_a_client_that_floods_without_reading_is_paused():
    with proxied() as (client, balancer, _):
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
        unit = (h2.frame(h2.PING, 0, 0, bytes(8)) * 9 + h2.frame(h2.SETTINGS, 0, 0)) * 100
        sent = send_until_blocked(client.socket, unit)
        assert balancer.names()
        # The balancer continues once the client reads.
        rest = unit[sent % len(unit) :] + h2.frame(h2.PING, 0, 0, b"the last")
        threading.Thread(target=client.socket.sendall, args=[rest]).start()
        tail = b""
        while tail != b"the last":
            more = client.reader.read1(1 << 20)
            assert more, "the connection was closed"
            tail = (tail + more)[-8:]


def test_idle_and_slow_connections_are_closed():
    with proxied("--idle-timeout", "3s", "--head-timeout", "3s", "--body-timeout", "100ms") as (client, balancer, _):
        assert client.status(client.request("POST", end=False)) == 408
        assert say(balancer.http, h2.PREFACE[:10])[1]
        assert [client.goaway(), client.goaway()] == [(2**31 - 1, h2.NO_ERROR), (1, h2.NO_ERROR)]
        assert client.reader.read() == b""


@pytest.mark.parametrize("cause", [signal.SIGTERM, signal.SIGUSR2], ids=["shutdown", "upgrade"])
def test_a_request_that_races_with_goaway_is_served(cause):
    with proxied("--drain-timeout", "60s") as (client, balancer, replica):
        # This response exceeds the client's flow-control window, so the balancer buffers the rest of it. That keeps
        # the connection open, although no request to a replica is in flight.
        first = client.request()
        replica.respond(rest="\r\n" + "a" * 70_000)
        until(lambda: balancer.metric("balancer_in_flight") == 0, "the response is buffered")
        balancer.process.send_signal(cause)
        if cause == signal.SIGUSR2:
            balancer.await_successor()
        assert client.goaway() == (2**31 - 1, h2.NO_ERROR)
        second = client.request("POST")
        client.send(h2.PING, h2.ACK, 0, client.expect(h2.PING).payload)
        assert client.goaway() == (second, h2.NO_ERROR)
        replica.respond()
        assert client.status(second) == 200
        for stream in 0, first:
            client.send(h2.WINDOW_UPDATE, 0, stream, (70_000).to_bytes(4))
        assert client.message(first)[1:] == (b"a" * 70_000, None)
        assert balancer.process.wait(WAIT_SECONDS_MAX) == 0
