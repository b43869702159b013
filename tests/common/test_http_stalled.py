"""Tests that the programs limit the memory that stalled uploads hold together. They share the runtime's limit."""

import contextlib
import re
import urllib.request

from dht.server import Server
from support.ports import address
from support.stalled import connect
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from common.serving import serving

PART = bytes(3 << 20)
# Together, these clients exceed the limit of 64 MiB for one core.
CLIENTS = 40


def metric(at, name):
    with urllib.request.urlopen(f"http://{at}/metrics", timeout=WAIT_SECONDS_MAX) as response:
        return sum(map(int, re.findall(rf"^{name}\S* (\d+)", response.read().decode(), re.MULTILINE)))


def stall(stack, at, start):
    for _ in range(CLIENTS):
        stack.enter_context(connect(address(at))).sendall(start + PART)


def test_stalled_uploads_are_reset_until_they_fit_the_limit():
    with contextlib.ExitStack() as stack:
        dht = stack.enter_context(Server("--cores", "0"))
        waves = stack.enter_context(serving("waves", "up", "--port", "0", "--cores", "0"))["http"]
        stall(stack, dht.keys["resp"], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4000000\r\n")
        stall(stack, waves, b"POST /topology HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4000000\r\n\r\n")
        for at in dht.keys["metrics"], waves:
            until(lambda at=at: metric(at, "reactor_buffer_resets_total") > 0, "clients are reset")
            until(lambda at=at: metric(at, "reactor_buffered_bytes") < 72 << 20, "the others fit the limit")
