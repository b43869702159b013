"""Clients that transfer as much as they can and then stall. One thread drives thousands of them."""

import contextlib
import re
import socket
import ssl
import struct
from pathlib import Path

from support import http2 as h2
from support.timeouts import WAIT_SECONDS_MAX

FILLER = bytes(16384)
WINDOW_MAX = 2**31 - 1
INITIAL_WINDOW_SIZE = 4
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


def peak_mib(process):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10


def small_socket(segment_size=None):
    """Returns a socket whose kernel buffers do not grow, so that a stall reaches the server soon."""
    created = socket.socket()
    if segment_size:
        # The peer's kernel sizes its send buffer by the segment size, which is otherwise 64 KiB on the loopback device.
        created.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_size)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
    return created


def connect(address, tls=None, segment_size=None):
    connection = small_socket(segment_size)
    connection.settimeout(WAIT_SECONDS_MAX)
    connection.connect(address)
    return tls.wrap_socket(connection, server_hostname="localhost") if tls else connection


class Sender:
    """Sends `first`, and then `repeated` for as long as the peer accepts it. It never reads."""

    def __init__(self, connection, first, repeated=b""):
        self.connection, self.unsent, self.repeated = connection, first, repeated
        connection.setblocking(False)

    def more(self):
        return self.repeated

    def step(self):
        """Returns whether anything was sent."""
        has_sent = False
        with contextlib.suppress(*WOULD_BLOCK, ConnectionError, ssl.SSLError):
            for _ in range(32):
                self.unsent = self.unsent or self.more()
                if not self.unsent:
                    break
                self.unsent = self.unsent[self.connection.send(self.unsent) :]
                has_sent = True
        return has_sent


def http2_requests(streams, is_upload, host):
    """Returns the start of an HTTP/2 connection that sends requests for `/` and allows responses of any size."""
    block = (b"\x83" if is_upload else b"\x82") + b"\x86\x84\x01" + bytes([len(host)]) + host
    flags = h2.END_HEADERS | (0 if is_upload else h2.END_STREAM)
    start = h2.PREFACE + h2.frame(h2.SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_MAX))
    start += h2.frame(h2.WINDOW_UPDATE, 0, 0, (WINDOW_MAX - 65535).to_bytes(4))
    return start + b"".join(h2.frame(h2.HEADERS, flags, stream, block) for stream in range(1, 2 * streams, 2))


class Http2Uploader(Sender):
    """Sends endless request bodies, and obeys flow control."""

    def __init__(self, connection, streams, host):
        super().__init__(connection, http2_requests(streams, True, host))
        self.unread, self.initial_window = b"", 65535
        self.windows = dict.fromkeys([0, *range(1, 2 * streams, 2)], self.initial_window)

    def more(self):
        replies = b""
        with contextlib.suppress(*WOULD_BLOCK):
            self.unread += self.connection.recv(65536)
        while len(self.unread) >= (end := 9 + int.from_bytes(self.unread[:3])):
            replies += self.on_frame(*struct.unpack(">BBI", self.unread[3:9]), self.unread[9:end])
            self.unread = self.unread[end:]
        stream = next((stream for stream, window in self.windows.items() if stream and window > 0), None)
        if stream is None or self.windows[0] == 0:
            return replies
        size = min(len(FILLER), self.windows[0], self.windows[stream])
        self.windows[0] -= size
        self.windows[stream] -= size
        return replies + h2.frame(h2.DATA, 0, stream, FILLER[:size])

    def on_frame(self, kind, flags, stream, payload):
        if kind == h2.SETTINGS and not flags:
            window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.initial_window)
            for each in self.windows.keys() - {0}:
                self.windows[each] += window - self.initial_window
            self.initial_window = window
            return h2.frame(h2.SETTINGS, h2.ACK, 0)
        if kind == h2.WINDOW_UPDATE and stream in self.windows:
            self.windows[stream] += int.from_bytes(payload)
        elif kind == h2.RST_STREAM:
            self.windows.pop(stream, None)
        return b""


def step_all(peers):
    """Lets each peer send what it can. Returns whether any has sent something."""
    return sum(peer.step() for peer in peers) > 0
