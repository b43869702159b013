"""An HTTP/2 connection that sends raw frames."""

import socket
import struct
from collections import namedtuple

import hpack

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, _, RST_STREAM, SETTINGS, _, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM, ACK, END_HEADERS = 1, 1, 4
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 0, 1, 2, 7, 8, 11
MAX_CONCURRENT_STREAMS = 3

Frame = namedtuple("Frame", "kind flags stream payload")
# `heads` holds every header block, including the trailers. `reset` is the error code that ended the stream, if any.
Message = namedtuple("Message", "heads body reset")


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


class Connection:
    """One end of an HTTP/2 connection. It acknowledges SETTINGS, and sends nothing else by itself."""

    def __init__(self, connected):
        self.socket = connected
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = connected.makefile("rb")
        self.encoder = hpack.Encoder()
        self.decoder = hpack.Decoder()
        self.skipped = []
        self.last_stream = -1

    def close(self):
        self.reader.close()
        self.socket.close()

    def send(self, *parts):
        self.socket.sendall(frame(*parts))

    def send_headers(self, stream, fields, end=True):
        self.send(HEADERS, END_HEADERS | end, stream, self.encoder.encode(fields))

    def request(self, method="GET", path="/", fields=(), end=True):
        self.last_stream += 2
        pseudo = [(":method", method), (":scheme", "http"), (":path", path), (":authority", "site")]
        self.send_headers(self.last_stream, [*pseudo, *fields], end)
        return self.last_stream

    def expect(self, *kinds, stream=None):
        """Returns the first frame of one of these kinds, and keeps the other frames for later calls."""
        while True:
            for each in self.skipped:
                if each.kind in kinds and stream in (None, each.stream):
                    self.skipped.remove(each)
                    return each
            head = self.reader.read(9)
            assert head, f"the connection was closed after {self.skipped[-3:]}"
            kind, flags, number = struct.unpack(">BBI", head[3:])
            payload = self.reader.read(int.from_bytes(head[:3]))
            if kind == HEADERS:
                payload = dict(self.decoder.decode(payload))
            elif kind == SETTINGS and not flags:
                self.send(SETTINGS, ACK, 0)
            self.skipped.append(Frame(kind, flags, number, payload))

    def message(self, stream):
        heads, body = [], bytearray()
        while (each := self.expect(HEADERS, DATA, RST_STREAM, stream=stream)).kind != RST_STREAM:
            if each.kind == HEADERS:
                heads.append(each.payload)
            else:
                body += each.payload
            if each.flags & END_STREAM:
                return Message(heads, body, None)
        return Message(heads, body, int.from_bytes(each.payload))

    def status(self, stream):
        return int(self.message(stream).heads[0][":status"])

    def goaway(self):
        """Returns the last stream and the error code of the next GOAWAY."""
        return struct.unpack(">II", self.expect(GOAWAY).payload[:8])
