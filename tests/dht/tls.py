"""A dht server with a TLS port, and a TLS client that controls every byte on the wire."""

import contextlib
import socket
import ssl
import urllib.request

from support.ports import address
from support.timeouts import WAIT_SECONDS_MAX

from dht.server import Server

PING, PONG = b"PING\r\n", b"+PONG\r\n"


class TlsServer(Server):
    """`dht serve` with a plain port, `resp`, and a TLS port, `tls`."""

    tls = property(lambda self: address(self.keys["tls"]))

    def __init__(self, *options):
        super().__init__("--tls-port", "0", *options)

    def metric(self, name):
        """Returns the sum of the metric's series."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.keys['metrics']}/metrics", timeout=WAIT_SECONDS_MAX) as response:
            lines = response.read().decode().splitlines()
        values = [float(line.split()[-1]) for line in lines if line.startswith((name + "{", name + " "))]
        assert values, f"there is no metric {name}"
        return sum(values)


def connect(at, source=None):
    connection = socket.create_connection(at, WAIT_SECONDS_MAX, source and (source, 0))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def connect_tls(at, context, name="localhost", session=None):
    return context.wrap_socket(connect(at), server_hostname=name, session=session, suppress_ragged_eofs=False)


def ping(connection):
    connection.sendall(PING)
    assert connection.recv(100) == PONG


def read_to_end(connection):
    """Returns everything that arrives before the connection is closed or reset."""
    received = b""
    with contextlib.suppress(ConnectionResetError):
        while more := connection.recv(1 << 16):
            received += more
    return received


class ManualClient(contextlib.AbstractContextManager):
    """A client whose methods return TLS records instead of sending them. The test sends them through `socket`."""

    def __init__(self, at, context):
        self.socket = connect(at)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")

    def __exit__(self, kind, value, trace):
        self.socket.close()

    def receive(self):
        if received := self.socket.recv(1 << 16):
            self.incoming.write(received)
        else:
            self.incoming.write_eof()

    def flights(self):
        """Yields each part of the handshake, and then waits for the server's answer to it."""
        while True:
            try:
                self.tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                yield self.outgoing.read()
                self.receive()
        yield self.outgoing.read()

    def handshake(self):
        for flight in self.flights():
            self.socket.sendall(flight)

    def encrypt(self, data):
        self.tls.write(data)
        return self.outgoing.read()

    def close_notify(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.unwrap()
        return self.outgoing.read()

    def read(self, count):
        """Returns `count` bytes, or fewer after `close_notify`. Any other end of the connection raises an error."""
        data = bytearray()
        with contextlib.suppress(ssl.SSLZeroReturnError):
            while len(data) < count:
                try:
                    if not (more := self.tls.read(min(count - len(data), 1 << 14))):
                        break
                    data += more
                except ssl.SSLWantReadError:
                    self.receive()
        return bytes(data)
