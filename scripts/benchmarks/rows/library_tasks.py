"""The rows of tasks, calls between cores, storage and priorities, on Ringwise and on other runtimes.

The servers are `operations.rs` and `background.rs` in scripts/runtime_bench. This script is their client.
"""

import contextlib
import os
import random
import socket
import statistics
import time
from collections.abc import Iterator
from functools import partial

from benchmarks import runtimes
from benchmarks.loads import rates
from benchmarks.ratios import MILLISECONDS, Sample
from benchmarks.rows import runtime
from benchmarks.setups import Row, Setup, SlowSpecial, Special
from benchmarks.testbed import CLIENT_CPUS, CPUS, CpuTimer, DiskTimer, Server, Testbed, log_end

REPLY_SECONDS_MAX = 30
# The time for which the server computes in a request of the p99 rows, and in one that saturates its core.
SHORT_REQUEST_MICROS = 10
LONG_REQUEST_MICROS = 100
SATURATING_CONNECTIONS = 20
PAUSE_SECONDS_MAX = 0.001
BACKGROUND_SHARE = "% of the core for the background"


@contextlib.contextmanager
def connections(server: Server, count: int) -> Iterator[list[socket.socket]]:
    """Connects to a server, and keeps this script on the client's CPUs meanwhile."""
    with contextlib.ExitStack() as stack:
        os.sched_setaffinity(0, CLIENT_CPUS)
        stack.callback(os.sched_setaffinity, 0, CPUS)
        yield [stack.enter_context(socket.create_connection(server.address, REPLY_SECONDS_MAX)) for _ in range(count)]


def operations(bed: Testbed, server: Server, tasks: int, batch: int, uses_disk: bool = False) -> Sample:
    """Requests batches, in which each task performs `batch` operations. The first batch is a warm-up."""

    def await_success() -> None:
        assert client.recv(1) == b"+", log_end(server.processes[0])

    def run_batch() -> int:
        client.sendall(f"{tasks} {bed.scaled(batch)}".encode())
        await_success()
        return tasks * bed.scaled(batch)

    with connections(server, 1) as [client]:
        run_batch()
        timer = DiskTimer(server) if uses_disk else CpuTimer(server)
        began = time.monotonic()
        count = run_batch()
        while time.monotonic() < began + bed.seconds:
            count += run_batch()
        sample = rates(count, time.monotonic() - began, timer.seconds())
        client.shutdown(socket.SHUT_WR)
        await_success()
    return sample


def background_seconds(client: socket.socket, request: bytes) -> float:
    """Receives a reply, and returns the time for which the background has computed so far."""
    reply = client.recv(9)
    assert len(reply) == 9 and reply.startswith(request), f"wrong reply: {reply!r}"
    return int.from_bytes(reply[1:], "little") / 1e6


def beside_background(bed: Testbed, server: Server, count: int, micros: int, pause_seconds_max: float) -> Sample:
    """Keeps a request in flight on each connection, apart from random pauses. The first requests are a warm-up."""
    request = bytes([micros])
    pauses = random.Random(bed.seed)
    latencies: list[float] = []
    sent: dict[socket.socket, float] = {}
    with connections(server, count) as clients:
        for client in clients:
            client.sendall(request)
        first = last = max(background_seconds(client, request) for client in clients)
        began = time.monotonic()
        while len(latencies) < 2 or time.monotonic() < began + bed.seconds:
            for client in clients:
                if client in sent:
                    last = max(last, background_seconds(client, request))
                    latencies.append(time.monotonic() - sent[client])
                if pause_seconds_max:
                    time.sleep(pauses.uniform(0, pause_seconds_max))
                sent[client] = time.monotonic()
                client.sendall(request)
        share = (last - first) / (time.monotonic() - began)
    p99 = statistics.quantiles(latencies, n=100, method="inclusive")[-1]
    return {MILLISECONDS: 1000 * p99, BACKGROUND_SHARE: 100 * share}


def setup(workload: str, rows: list[Row], peers: list[str] | None = None) -> Setup:
    peers = peers or [peer for peer in runtimes.PEERS if runtimes.exists(peer, workload)]
    has_one_core = workload != "calls"
    title, start = "one core" if has_one_core else "two cores", partial(runtime.start, workload=workload)
    return Setup(title, ["Ringwise", *peers], start, rows, has_one_core, tools="runtime_bench")


def row(name: str, title: str, tasks: int, batch: int, uses_disk: bool = False) -> Row:
    """`batch` is chosen so that a batch takes a few milliseconds."""
    return Special(f"library-{name}", title, partial(operations, tasks=tasks, batch=batch, uses_disk=uses_disk), "")


def background_rows(name: str) -> list[Row]:
    light = partial(beside_background, count=1, micros=SHORT_REQUEST_MICROS, pause_seconds_max=PAUSE_SECONDS_MAX)
    heavy = partial(beside_background, count=SATURATING_CONNECTIONS, micros=LONG_REQUEST_MICROS, pause_seconds_max=0)
    background_row = partial(SlowSpecial, tools="", has_profile=False)
    return [
        background_row(f"library-{name}-light", "p99 of single requests beside 20 busy tasks", light),
        background_row(f"library-{name}-saturated", "p99 of saturating requests beside 20 busy tasks", heavy),
    ]


SETUPS = [
    setup(
        "spawn",
        [
            row("spawn-1", "spawning and joining a task, 1 at a time", 1, 10_000),
            row("spawn-256", "spawning and joining a task, 256 at a time", 256, 200),
        ],
    ),
    setup("calls", [row("calls-1", "calls, 1 in flight", 1, 200), row("calls-256", "calls, 256 in flight", 256, 100)]),
    setup("reads", [row("direct-reads", "random direct reads of 4 KiB, 32 in flight", 32, 50, uses_disk=True)]),
    setup("appends", [row("appends", "durable appends of 128 bytes from 50 tasks", 50, 20, uses_disk=True)]),
    setup(
        "wal",
        [
            row("wal-1", "the library's log beside a hand-written one, 1 task", 1, 20, uses_disk=True),
            row("wal-50", "the library's log beside a hand-written one, 50 tasks", 50, 20, uses_disk=True),
            row("wal-1000", "the library's log beside a hand-written one, 1,000 tasks", 1000, 10, uses_disk=True),
        ],
        ["compio"],
    ),
    setup("background", background_rows("groups"), ["Ringwise without groups"]),
    setup("background", background_rows("groups-glommio"), ["glommio"]),
]
