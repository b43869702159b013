"""A client of the framed text protocol, in which each message follows its length in four bytes."""

import socket
import struct

from support.timeouts import WAIT_SECONDS_MAX


class Client:
    """One connection; `ask` sends a request and waits for its reply."""

    def __init__(self, address):
        self.socket = socket.create_connection(address, timeout=WAIT_SECONDS_MAX)
        self.incoming = self.socket.makefile("rb")

    def send(self, *requests):
        self.socket.sendall(b"".join(struct.pack(">I", len(each)) + each for each in requests))

    def reply(self):
        (length,) = struct.unpack(">I", self.incoming.read(4))
        return self.incoming.read(length)

    def ask(self, request):
        self.send(request)
        return self.reply()
