"""Relays TCP connections between the processes of a test, and records their bytes."""

import contextlib
import socket
import threading
from collections.abc import Callable


class Relay:
    """A TCP relay whose threads run until the script exits. It applies `rewrite` to the bytes in both directions.

    While `is_holding` is set, new connections are accepted and kept open, but are never forwarded.
    """

    def __init__(self, rewrite: Callable[[bytes], bytes] = bytes):
        self.rewrite = rewrite
        self.streams: list[bytearray] = []
        self.is_holding = False
        self._held: list[socket.socket] = []

    def forward(self, at: tuple[str, int], to: tuple[str, int]) -> None:
        threading.Thread(target=self._accept, args=(socket.create_server(at), to), daemon=True).start()

    def has_seen(self, text: str) -> bool:
        return any(text.encode() in stream for stream in self.streams)

    def _accept(self, listener: socket.socket, to: tuple[str, int]) -> None:
        while True:
            threading.Thread(target=self._serve, args=(listener.accept()[0], to), daemon=True).start()

    def _serve(self, client: socket.socket, to: tuple[str, int]) -> None:
        if self.is_holding:
            self._held.append(client)
            return
        with contextlib.suppress(OSError), client, socket.create_connection(to) as server:
            replies = threading.Thread(target=self._copy, args=(server, client), daemon=True)
            replies.start()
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
