"""Counts the system calls that an idle server makes for a request, and how often a server without clients wakes up.

These counts determine the latency that a single client sees. Unlike latency, the counts can be checked on a busy
machine.
"""

import os
import pathlib
import re
import socket
import statistics
import time

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import AS_CLUSTER, Server

REQUESTS = 60
# The pause before each request. It is long enough for every core to go to sleep.
SILENCE_SECONDS = 0.01
IDLE_SECONDS = 3
# The kernel may wake a thread for reasons of its own.
WAKEUPS_PER_SECOND_MAX = 5


def calls_by_request(lines):
    """Groups the system calls by reply. Each group has the calls that started after the previous reply."""
    groups, calls = [], []
    for line in lines:
        begun = re.match(r"\d+ +(\w+)\(", line)
        if begun is None:
            continue
        calls.append(begun[1])
        if '"$-1\\r\\n"' in line:
            groups.append(calls)
            calls = []
    # The first group includes the server's start-up.
    return groups[1:]


@pytest.mark.io_uring
def test_a_request_to_an_idle_server_makes_no_extra_system_calls(tmp_path, monkeypatch):
    log = tmp_path / "calls"
    # With -D, strace runs as a grandchild, so that the server is our direct child.
    strace = ["strace", "-D", "-f", "-e", "signal=none", "-o", str(log)]
    # With --cores, each core stays pinned to its own CPU. If two cores shared a CPU, one core's reply could arrive
    # before the other core had gone to sleep, which would change the number of system calls.
    monkeypatch.delenv("RINGWISE_TEST_CPUS", raising=False)
    cores = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    with (
        Server(*AS_CLUSTER, "--cores", cores, "--spread", "always", under=strace) as server,
        socket.create_connection(server.resp, WAIT_SECONDS_MAX) as client,
    ):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for number in range(REQUESTS):
            time.sleep(SILENCE_SECONDS)
            client.sendall(b"GET key%d\r\n" % number)
            assert client.recv(64) == b"$-1\r\n"

    def traced_groups():
        return calls_by_request(log.read_text().splitlines())

    # strace can still be writing when the server has exited.
    until(lambda: len(traced_groups()) >= REQUESTS - 1, "the end of the trace")
    groups = traced_groups()
    assert len(groups) == REQUESTS - 1, len(groups)
    # To detect stalls, the server reads the kernel's scheduling statistics every 100 ms and after a slow event. On a
    # busy machine, many requests therefore include a pread64. Require that at least a quarter of them do not, which
    # shows that the read is not part of every request.
    assert sum("pread64" not in calls for calls in groups) >= len(groups) / 4, groups
    groups = [[call for call in calls if call != "pread64"] for calls in groups]
    # A core wakes another by writing an eventfd.
    alone = [len(calls) for calls in groups if "write" not in calls]
    crossing = [calls for calls in groups if "write" in calls]
    # A request that stays on one core takes one call to sleep and one call to send the reply.
    assert statistics.median(alone) == 2, alone
    if len(server.cores) > 1:
        # If a request crosses cores, each of the two cores makes one call to sleep and one call to wake the other core.
        # One more call sends the reply, which makes five. The check allows one extra call.
        assert statistics.median(map(len, crossing)) <= 6, crossing
        assert statistics.median(calls.count("write") for calls in crossing) == 2, crossing


def sleeps(process):
    """Returns the number of voluntary context switches of each thread of a process."""
    statuses = pathlib.Path(f"/proc/{process.pid}/task").glob("*/status")
    return [
        int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", file.read_text(), re.MULTILINE)[1]) for file in statuses
    ]


def test_an_idle_server_sleeps(cluster_server):
    time.sleep(1)
    before = sum(sleeps(cluster_server.process))
    time.sleep(IDLE_SECONDS)
    woken = sum(sleeps(cluster_server.process)) - before
    assert woken <= WAKEUPS_PER_SECOND_MAX * IDLE_SECONDS * len(cluster_server.cores), woken
