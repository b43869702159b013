"""Replicas that run as threads of the test, so that the test decides how they behave."""

import contextlib
import socket
import threading
from collections.abc import Callable

from support.timeouts import WAIT_SECONDS_MAX

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

# conftest.py closes these after each test.
listening: list["Origin"] = []


def read_head(conn: socket.socket) -> list[bytes]:
    """Returns a request's head and the bytes that arrived after it, or an empty list if the connection ends first."""
    received = b""
    while b"\r\n\r\n" not in received:
        if not (part := conn.recv(65536)):
            return []
        received += part
    return received.split(b"\r\n\r\n", 1)


class Origin:
    """Calls `serve` with each connection, its first request head and the bytes after the head. `at` is the address."""

    def __init__(self, serve: Callable[[socket.socket, bytes, bytes], object]) -> None:
        self.serve = serve
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=64)
        self.at = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.attending: dict[socket.socket, threading.Thread] = {}
        self.accepting = threading.Thread(target=self.accept, daemon=True)
        self.accepting.start()
        listening.append(self)

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                conn, _ = self.listener.accept()
                self.attending[conn] = threading.Thread(target=self.attend, args=[conn], daemon=True)
                self.attending[conn].start()

    def attend(self, conn: socket.socket) -> None:
        with conn, contextlib.suppress(ConnectionError):
            if not (request := read_head(conn)):
                return
            if request[0].startswith(b"GET /heartbeat "):
                conn.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            else:
                self.serve(conn, *request)

    def close(self) -> None:
        with self.listener:
            self.listener.shutdown(socket.SHUT_RDWR)
            self.accepting.join()
        for conn, thread in self.attending.items():
            with contextlib.suppress(OSError):
                conn.shutdown(socket.SHUT_RDWR)
            thread.join(WAIT_SECONDS_MAX)


class Counted(Origin):
    """Counts its connections and requests. It holds each request until `gate` is set, but for at most `wait` seconds.

    `in_hand` is the number of requests that it holds, `most` is the maximum of that number, and `got` is the total.
    """

    def __init__(self, answer: bytes = OK, wait: float | None = 0) -> None:
        self.in_hand = self.most = self.got = self.conns = 0
        self.lock = threading.Lock()
        self.gate = threading.Event()
        self.answer, self.wait = answer, wait
        super().__init__(self.count)

    def count(self, conn: socket.socket, head: bytes, rest: bytes) -> None:
        with self.lock:
            self.conns += 1
        while True:
            with self.lock:
                self.in_hand += 1
                self.got += 1
                self.most = max(self.most, self.in_hand)
            self.gate.wait(self.wait)
            with self.lock:
                self.in_hand -= 1
            conn.sendall(self.answer)
            if not read_head(conn):
                return

    def close(self) -> None:
        self.gate.set()
        super().close()


def static(*replicas: Origin) -> list[str]:
    """Returns the options that make a balancer use these replicas."""
    options = ["--driver", "static", "--replicas", str(len(replicas)), "--slow-start", "0s"]
    for each in replicas:
        options += ["--replica-address", each.at]
    return options
