"""The service refuses a worker whose protocol is older than that of release 0.1.6."""

import socket
import struct

import pytest
from support.timeouts import WAIT_SECONDS_MAX

from faas.server import Faas
from faas.worker import OPENING, REGISTRATION, frame, text


@pytest.mark.parametrize(("version", "bits"), [(1, 0), (2, 0x8000), (3, 0xC000), (5, 0xF000)])
def test_an_old_worker_is_told_the_cause_and_the_remedy(version, bits):
    registration = struct.pack("<16sBHHI", b"", 2, 1, 0, 1) + text("3.11.0") + 2 * text("") + struct.pack("<H", bits)
    with Faas() as faas:
        host, port = faas.keys["dispatch"].rsplit(":", 1)
        with socket.create_connection((host, int(port)), WAIT_SECONDS_MAX) as worker, worker.makefile("rb") as received:
            worker.sendall(OPENING + frame(REGISTRATION, registration + text("")))
            expected = (
                f"the worker is older than release 0.1.6 (it uses protocol version {version}): upgrade the worker"
            )
            assert received.read().endswith(expected.encode())
