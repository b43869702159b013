"""Relays TCP connections between the processes of a test, and records their bytes."""

import contextlib
import socket
import threading
from collections.abc import Callable
from typing import Self

from support.timeouts import WAIT_SECONDS_MAX


class Relay:
    """A TCP relay that runs until its `with` block ends. It applies `rewrite` to the bytes in both directions.

    While `is_holding` is set, new connections are accepted and kept open, but are never forwarded.
    """

    def __init__(self, rewrite: Callable[[bytes], bytes] = bytes):
        self.rewrite = rewrite
        self.streams: list[bytearray] = []
        self.is_holding = False
        self._listeners: dict[socket.socket, threading.Thread] = {}
        self._clients: dict[socket.socket, threading.Thread] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes all sockets and ends the threads. The listeners are first, so that no client is added later."""
        for threads in (self._listeners, self._clients):
            for each, thread in threads.items():
                with contextlib.suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)
                thread.join(WAIT_SECONDS_MAX)
                each.close()

    def forward(self, at: tuple[str, int], to: tuple[str, int]) -> None:
        listener = socket.create_server(at)
        self._listeners[listener] = in_thread(self._accept, listener, to)

    def has_seen(self, text: str) -> bool:
        return any(text.encode() in stream for stream in self.streams)

    def _accept(self, listener: socket.socket, to: tuple[str, int]) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                self._clients[client] = in_thread(self._serve, client, to)

    def _serve(self, client: socket.socket, to: tuple[str, int]) -> None:
        if self.is_holding:
            return
        with contextlib.suppress(OSError), client, socket.create_connection(to) as server:
            replies = in_thread(self._copy, server, client)
            self._copy(client, server)
            replies.join()

    def _copy(self, source: socket.socket, sink: socket.socket) -> None:
        stream = bytearray()
        self.streams.append(stream)
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                stream += data
                sink.sendall(self.rewrite(data))
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def in_thread(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread
