"""A replica and an HTTP/2 client that the test drives step by step, with a balancer between them."""

import contextlib
import selectors
import socket
import struct

from support.http2 import MAX_CONCURRENT_STREAMS, PREFACE, SETTINGS, Connection, frame
from support.timeouts import WAIT_SECONDS_MAX

from balancer.server import Balancer


def connect(balancer):
    client = Connection(socket.create_connection(balancer.http, WAIT_SECONDS_MAX))
    client.socket.sendall(PREFACE + frame(SETTINGS, 0, 0))
    client.expect(SETTINGS)
    return contextlib.closing(client)


def read_until(connection, end=b"\r\n\r\n"):
    received = b""
    while not received.endswith(end):
        byte = connection.recv(1)
        assert byte, f"the connection was closed after {received}"
        received += byte
    return received.decode().lower()


class ManualReplica(contextlib.ExitStack):
    def __init__(self):
        super().__init__()
        self.listener = self.enter_context(socket.create_server(("127.0.0.1", 0), backlog=1024))
        self.selector = self.enter_context(selectors.DefaultSelector())
        self.selector.register(self.listener, selectors.EVENT_READ)

    def accept(self):
        """Returns the next connection on which data arrives. Health checks send no data, so they are skipped."""
        while events := self.selector.select(WAIT_SECONDS_MAX):
            ready = events[0][0].fileobj
            if ready is self.listener:
                self.selector.register(self.enter_context(ready.accept()[0]), selectors.EVENT_READ)
                continue
            self.selector.unregister(ready)
            ready.settimeout(WAIT_SECONDS_MAX)
            with contextlib.suppress(ConnectionError):
                if ready.recv(1, socket.MSG_PEEK):
                    return ready
            ready.close()
        raise TimeoutError("the replica received no request")

    def accept_http2(self, streams_max=100):
        peer = Connection(self.accept())
        self.callback(peer.close)
        assert peer.reader.read(len(PREFACE)) == PREFACE
        peer.send(SETTINGS, 0, 0, struct.pack(">HI", MAX_CONCURRENT_STREAMS, streams_max))
        return peer

    def respond(self, status=200, rest="Content-Length: 0\r\n\r\n", after=b"\r\n\r\n"):
        """Answers one HTTP/1.1 request, and returns the request in lower case."""
        with self.accept() as connection:
            request = read_until(connection, after)
            connection.sendall(f"HTTP/1.1 {status} X\r\nConnection: close\r\n{rest}".encode())
        return request


@contextlib.contextmanager
def proxied(*options):
    """Yields a client, a balancer and its replica. The balancer streams all bodies, so that the replica sees each step."""
    options = ("--request-buffering", "off", *options)
    replica = ManualReplica()
    address = f"127.0.0.1:{replica.listener.getsockname()[1]}"
    with replica, Balancer("--replica-address", address, "--connect-timeout", "30s", *options) as balancer:
        balancer.settled(1)
        with connect(balancer) as client:
            yield client, balancer, replica
