"""Starts the library's example `broker`, and sends it requests."""

import contextlib
import socket

from support.processes import Process
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

PARTITIONS = 4
# The segments are tiny, so that most kills interrupt a compaction or a change of the segment.
SEGMENT_BYTES = 4096


def launch(port, directory, cores=2, partitions=PARTITIONS):
    return Process([EXAMPLES / "broker", f"127.0.0.1:{port}", directory, cores, partitions, SEGMENT_BYTES])


def start(port, directory, cores=2):
    broker = launch(port, directory, cores)
    until(lambda: "listening" in broker.logged() or broker.poll() is not None, "the broker to start")
    assert broker.poll() is None, broker.logged()
    return broker


@contextlib.contextmanager
def connect(port):
    """Yields a function that sends a request and returns the reply."""
    with socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX) as client, client.makefile("rb") as replies:

        def ask(request):
            client.sendall(request.encode("latin-1") + b"\n")
            reply = replies.readline()
            if not reply.endswith(b"\n"):
                raise ConnectionResetError
            return reply[:-1].decode()

        yield ask
