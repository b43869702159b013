"""Tests the responses of small servers that break rules of HTTP, beside nginx and Caddy."""

import contextlib
import http.client
import socket

from support.timeouts import WAIT_SECONDS_MAX

from balancer.manual_replica import connect
from balancer.origin import Origin, read_head
from balancer.other_proxies import caddy, nginx
from balancer.server import Balancer, say

STATUS = b"HTTP/1.1 200 OK\r\n"
HELLO = b"Content-Length: 5\r\n\r\nhello"
CODING = b"Transfer-Encoding: chunked\r\n\r\n"
CHUNKS = b"5\r\nhello\r\n0\r\n\r\n"
BOTH = ("nginx", "Caddy")

# Each response has the body "hello", and is listed with the other proxies that pass it on.
SLOPPY = {
    "line-feeds": (b"HTTP/1.1 200 OK\nA: b c\nContent-Length: 5\n\nhello", BOTH),
    "last-line-feed": (STATUS + b"Content-Length: 5\n\nhello", BOTH),
    "no-reason": (b"HTTP/1.1 200\r\n" + HELLO, BOTH),
    "padded-status": (b"HTTP/1.1  200  OK\r\n" + HELLO, BOTH),
    "other-version": (b"HTTP/1.2 200 OK\r\n" + HELLO, BOTH),
    "control-byte-in-reason": (b"HTTP/1.1 200 O\x01K\r\n" + HELLO, BOTH),
    "space-before-colon": (STATUS + b"A : b c\r\n" + HELLO, ["Caddy"]),
    "folded": (STATUS + b"A: b\r\n\tc\r\n" + HELLO, ["Caddy"]),
    "space-in-name": (STATUS + b"X Y: z\r\n" + HELLO, ["Caddy"]),
    "no-colon": (STATUS + STATUS + HELLO, []),
    "equal-lengths": (STATUS + b"Content-Length: 5\r\n" + HELLO, ["Caddy"]),
    "padded-size": (STATUS + CODING + b"5   \r\nhello\r\n0 \r\n\r\n", BOTH),
    "late-padded-size": (STATUS + CODING + b"2\r\nhe\r\n3\t\r\nllo\r\n0\r\n\r\n", BOTH),
    "line-feeds-in-chunks": (STATUS + CODING + b"5\nhello\n0\n\n", []),
    "sloppy-trailer": (STATUS + CODING + b"5\r\nhello\r\n0\r\nA : b c\r\n\r\n", BOTH),
    "chunks-in-1.0": (b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n" + CODING + CHUNKS, ["nginx"]),
    "sloppy-interim": (b"HTTP/1.1 100 Continue\n\n" + STATUS + HELLO, ["Caddy"]),
}

AMBIGUOUS = {
    "different-lengths": b"HTTP/1.1 200 OK\nContent-Length: 4\n" + HELLO,
    "length-and-chunks": b"HTTP/1.1 200 OK\nContent-Length: 5\n" + CODING + CHUNKS,
    "length-and-chunks-in-1.0": b"HTTP/1.0 200 OK\r\nContent-Length: 5\r\n" + CODING + CHUNKS,
    "no-chunks-in-1.0": b"HTTP/1.0 200 OK\r\n" + CODING + b"hello",
    "space-after-length": STATUS + b"Content-Length : 5\r\n\r\nhello",
    "space-after-coding": STATUS + b"Transfer-Encoding : chunked\r\n\r\n" + CHUNKS,
    "folded-length": STATUS + b"A: b\r\n " + HELLO,
    "carriage-return": STATUS + b"A: b\r" + HELLO,
    "split-size": STATUS + CODING + b"0 5\r\nhello\r\n0\r\n\r\n",
    "wrong-size": STATUS + CODING + b"6\r\nhello\r\n0\r\n\r\n",
    "not-http": b"hello",
}
RESPONSES = {"clean": STATUS + HELLO, **{name: each[0] for name, each in SLOPPY.items()}, **AMBIGUOUS}


class Device(Origin):
    """Sends the response that the path names, and keeps the connection open. `reused` lists the responses that another
    request has followed. With the query `?bytewise`, each byte is sent separately."""

    def __init__(self):
        self.reused = []
        super().__init__(self.respond)

    def respond(self, conn, head, _):
        conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            name, _, is_bytewise = head.split()[1][1:].decode().partition("?")
            response = RESPONSES[name]
            for part in [bytes([byte]) for byte in response] if is_bytewise else [response]:
                conn.sendall(part)
            if not (request := read_head(conn)):
                return
            self.reused.append(name)
            head = request[0]


def get(where, name):
    with contextlib.closing(http.client.HTTPConnection(*where, timeout=WAIT_SECONDS_MAX)) as connection:
        connection.request("GET", f"/{name}")
        response = connection.getresponse()
        return response.status, response.read()


def test_sloppy_responses_pass_as_with_nginx_and_caddy(tmp_path):
    device = Device()
    others = {"nginx": nginx(tmp_path, f"http://{device.at}"), "Caddy": caddy(tmp_path, device.at)}
    with Balancer("--replica-address", device.at) as balancer:
        for name, (_, proxies) in SLOPPY.items():
            for where in [balancer.http, *(others[proxy] for proxy in proxies)]:
                assert get(where, name) == (200, b"hello"), (name, where)


def test_sloppy_responses_are_cleaned_and_end_their_connection():
    device = Device()
    with Balancer("--replica-address", device.at, "--cores", "0") as balancer, connect(balancer) as client:
        for name, (response, _) in SLOPPY.items():
            request = f"GET /{name} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
            received, _ = say(balancer.http, request.encode())
            assert received.count(b"\n") == received.count(b"\r\n"), name
            assert (b"\r\nA: b c\r\n" in received) == (b"\nA" in response), received
            # The HTTP/2 layer reads the forwarded response with the strict parser.
            for path in (name, f"{name}?bytewise"):
                message = client.message(client.request(path=f"/{path}"))
                assert (message.body, message.reset) == (b"hello", None), path
        assert get(balancer.http, "clean") == get(balancer.http, "clean") == (200, b"hello")
    assert device.reused == ["clean"]


def test_ambiguous_responses_and_sloppy_requests_are_refused():
    with Balancer("--replica-address", Device().at) as balancer:
        for name in AMBIGUOUS:
            assert get(balancer.http, name)[0] == 502, name
        for rest in (b"A: b\n\n", b"A : b\r\n\r\n", b"Content-Length: 5\r\n" + HELLO, CODING + b"0 \r\n\r\n"):
            assert say(balancer.http, b"PUT /clean HTTP/1.1\r\nHost: a\r\n" + rest)[0].startswith(b"HTTP/1.1 400 ")


def test_a_sloppy_response_passes_a_health_check():
    device = Device()
    for path in ("/line-feeds?bytewise", "/sloppy-interim"):
        with Balancer("--replica-address", device.at, "--health-path", path) as balancer:
            balancer.settled(1)
