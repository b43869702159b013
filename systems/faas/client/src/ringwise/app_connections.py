"""The connections of an `App`. Each caller sends its own requests, so no call ever waits in the process's memory."""

from __future__ import annotations

import contextlib
import http.client
import io
import os
import re
import socket
from collections.abc import Iterator
from typing import Any, cast

from .addresses import Service
from .connection import Connection, sentence
from .errors import TokenError

# Further connections are closed after their request.
IDLE_MAX = 32
# A larger request may be refused before it has been sent completely, which `Connection` handles.
SHORT_BYTES_MAX = 1024

_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)(?:\r|$)")
_SUCCESSES = b"HTTP/1.1 200 ", b"HTTP/1.1 201 "


class _Rewound(io.RawIOBase):
    """Presents a socket to `HTTPResponse` as if `received` had not been read from it yet."""

    def __init__(self, received: bytes, sock: socket.socket) -> None:
        self.received, self.sock = io.BytesIO(received), sock

    def makefile(self, _: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self.received.readinto(buffer) or self.sock.recv_into(buffer)


class AppConnection(Connection):
    """A connection with a fast path for short requests, on which `http.client` spends more time than the service."""

    def _send(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        sock, content = self.http.sock, body or b""
        if sock is None or len(content) > SHORT_BYTES_MAX:  # The first request also validates the headers.
            return super()._send(method, path, body, headers)
        fields = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
        start = f"{method} {path} HTTP/1.1\r\nHost: {self.address.authority}\r\nContent-Length: {len(content)}"
        sock.sendall(f"{start}\r\n{fields}\r\n".encode("latin-1") + content)
        received = sock.recv(io.DEFAULT_BUFFER_SIZE)
        head, is_whole, answer = received.partition(b"\r\n\r\n")
        lowered = head.lower()
        length = _LENGTH.search(lowered) if is_whole and b"close" not in lowered else None
        if length and int(length[1]) == len(answer) and head.startswith(_SUCCESSES):
            return int(head[9:12]), answer
        with http.client.HTTPResponse(cast(socket.socket, _Rewound(received, sock)), method=method) as response:
            response.begin()
            answer = response.read()
            if response.will_close:
                self.close()
            return response.status, answer

    def _on_response(self, status: int, answer: bytes) -> None:
        if status in (401, 403):
            advice = ": pass App(token=...) or set RINGWISE_TOKEN" if status == 401 else ""
            raise TokenError(f"{self.address.url} refuses the request ({sentence(status, answer)}){advice}")
        super()._on_response(status, answer)


class Connections:
    """A pool that any thread or forked child may use. It has no lock, so a fork cannot leave one held."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.idle: list[tuple[int, Connection]] = []  # Each connection has the ID of the process that opened it.

    @contextlib.contextmanager
    def borrow(self) -> Iterator[Connection]:
        """Lends a connection to the caller."""
        pid = os.getpid()  # Servers such as uWSGI fork without running Python's fork handlers.
        try:
            owner, connection = self.idle.pop()
        except IndexError:
            owner, connection = pid, AppConnection(self.service)
        if owner != pid:
            connection.close()
        try:
            yield connection
        except BaseException:  # The response to an interrupted request must not reach the next caller.
            connection.close()
            raise
        if len(self.idle) < IDLE_MAX:
            self.idle.append((pid, connection))
        else:
            connection.close()
