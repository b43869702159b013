"""Measures a bound on the rate of dht with many cores, with only one CPU.

A server can be no faster than its busiest thread. Each row therefore counts the requests per CPU-second of that thread,
for dht with many threads, for dht with one, and for Valkey. The bound ignores waits for locks, the disk and the
network, and the cache lines that would move between CPUs. docs/dht/many-cores.md explains how to read it.
"""

import contextlib
import os
import random
import re
import signal
import socket
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from unittest import mock

from support.processes import Process
from support.resp import Wire, encoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from benchmarks.clusters import THREE, Dht, Valkey
from benchmarks.ratios import PER_CPU_SECOND, Sample
from benchmarks.servers import ONE_CORE, store
from benchmarks.setups import Experiment, Row, Setup, tool_of
from benchmarks.testbed import CPUS, Server, Testbed, announced, ask

PREFIX = "dht-bound-"
CONTESTANTS = ["dht", "dht" + ONE_CORE, "Valkey"]
THREADS = 16
CONNECTIONS_PER_THREAD = 64
KEYS = 20_000
RESTART_KEYS = 500_000
FILL_DEPTH = 5000
# In a command, this word stands for a random key. It has the length of such a key.
KEY = "k######"
VALUE = "x" * 100

Start = Callable[[Testbed, str], Server]


@contextlib.contextmanager
def server_environment(threads: int) -> Iterator[None]:
    # During the pauses of the load, the allocator would release buffers that a saturated server keeps.
    variables = {"RINGWISE_TEST_CPUS": str(threads), "RINGWISE_SPREAD": "always", "MIMALLOC_PURGE_DELAY": "-1"}
    with mock.patch.dict(os.environ, variables):
        yield


def start_on_one_cpu(start: Start, bed: Testbed, name: str, threads: int = THREADS) -> Server:
    """Starts a contestant. Until the testbed ends, this script shares its CPU, and no woken thread preempts another."""
    bed.callback(os.sched_setaffinity, 0, CPUS)
    bed.callback(os.sched_setscheduler, 0, os.sched_getscheduler(0), os.sched_getparam(0))
    os.sched_setaffinity(0, bed.cpus)
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    with server_environment(1 if name.endswith(ONE_CORE) else threads):
        server = start(bed, tool_of(name))
    write_keys(server, KEYS)
    return server


def three_nodes(bed: Testbed, tool: str) -> Server:
    """Returns a cluster whose first process is the leader."""
    cluster: Dht | Valkey
    if tool == "dht":
        cluster = Dht(bed)
        for node in THREE:
            # A suspension must not cause an election. The backlog is small so that it is full early, as in a long run.
            cluster.add(node, "--election-timeout", "2s", "--replication-backlog", "8mb")
        leader = cluster.settle()
    else:
        cluster = Valkey(bed)
        for node in THREE:
            cluster.start(node)
        until(cluster.has_replicas, "the replicas")
        for address in cluster.addresses.values():
            # Another thread then syncs, so the busiest one does as little as it can.
            assert ask(address, "CONFIG", "SET", "appendfsync", "everysec") == b"OK"
        leader = cluster.primary
    host, port = cluster.addresses[leader]
    return Server([cluster.processes[node] for node in sorted(THREE, key=lambda node: node != leader)], port, host=host)


def with_parallel_pipelines(start: Start, bed: Testbed, tool: str) -> Server:
    with mock.patch.dict(os.environ, RINGWISE_PARALLEL_PIPELINES="true"):
        return start(bed, tool)


def request_template(command: str) -> bytes:
    """Encodes a command as a format string that takes a number for each KEY."""
    request: bytes = encoded(command.encode().split())
    return request.replace(KEY.encode(), b"k%06d")


def write_keys(server: Server, count: int) -> None:
    """Writes at least `count` keys."""
    template = request_template(f"SET {KEY} {VALUE}") * FILL_DEPTH
    with socket.create_connection(server.address, WAIT_SECONDS_MAX) as connection:
        for first in range(0, count, FILL_DEPTH):
            connection.sendall(template % tuple(range(first, first + FILL_DEPTH)))
            expect(connection, b"+OK\r\n" * FILL_DEPTH)


def core_count(server: Server) -> int:
    """Returns 1 for Valkey, which lacks the field."""
    found = re.search(rb"\ncores:(\d+)", ask(server.address, "INFO", "cpu"))
    return int(found[1]) if found else 1


def cpu_seconds_by_thread(process: Process) -> dict[str, float]:
    times = {}
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        # The threads of pools come and go.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            times[thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return times


def busiest_thread(process: Process, requests: int, before: dict[str, float]) -> Sample:
    used = (seconds - before.get(thread, 0) for thread, seconds in cpu_seconds_by_thread(process).items())
    return {PER_CPU_SECOND: requests / max(used)}


@contextlib.contextmanager
def suspended(process: Process) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def expect(connection: socket.socket, replies: bytes) -> None:
    while replies:
        received = connection.recv(len(replies))
        assert received and replies.startswith(received), f"unexpected reply: {received[:200]!r}"
        replies = replies[len(received) :]


def bursts(
    command: str, bed: Testbed, server: Server, depth: int = 1, keys: int = KEYS, batches: int = 8192, node: int = 0
) -> Sample:
    """Sends `batches` pipelines of a command that always has the same reply, and measures the process `node`.

    The server is suspended while each connection sends one pipeline. Its threads therefore find as much work in a turn
    as on a saturated machine, however slow this client is.
    """
    template = request_template(command) * depth
    key_count = command.count(KEY) * depth
    rng = random.Random(bed.seed)
    with Wire(server.address) as wire:
        replies = wire.ask(*command.replace("#", "0").split()) * depth
    assert not replies.startswith(b"-"), replies

    def run(count: int) -> None:
        for _ in range(count):
            pipelines = [template % tuple(rng.choices(range(keys), k=key_count)) for _ in connections]
            with suspended(server.processes[0]):
                for connection, pipeline in zip(connections, pipelines, strict=True):
                    connection.sendall(pipeline)
            for connection in connections:
                expect(connection, replies)

    with contextlib.ExitStack() as stack:
        connections = [
            stack.enter_context(socket.create_connection(server.address, WAIT_SECONDS_MAX))
            for _ in range(bed.scaled(CONNECTIONS_PER_THREAD) * core_count(server))
        ]
        count = max(1, bed.scaled(batches) // len(connections))
        run(max(1, count // 4))  # Warm up.
        before = cpu_seconds_by_thread(server.processes[node])
        run(count)
        return busiest_thread(server.processes[node], count * len(connections) * depth, before)


def restart(bed: Testbed, server: Server, keys: int = RESTART_KEYS) -> Sample:
    """Measures a start from a snapshot. Each key counts as a request."""
    write_keys(server, bed.scaled(keys))
    stored = ask(server.address, "DBSIZE")
    until(lambda: ask(server.address, "SAVE") == b"OK", "a snapshot")
    [old] = server.processes
    folder = os.readlink(f"/proc/{old.pid}/cwd")
    with server_environment(core_count(server)):
        old.kill_tree()
        server.processes = [Process(old.args, cwd=folder)]
    announced(server.processes[0], "READY")
    sample = busiest_thread(server.processes[0], stored, {})
    assert ask(server.address, "DBSIZE") == stored, "the server does not have all keys"
    return sample


def row(name: str, title: str, load: Callable[[Testbed, Server], Sample]) -> Row:
    return Experiment(PREFIX + name, title, load, "")


def setup(title: str, start: Start, *rows: Row, contestants: list[str] = CONTESTANTS) -> Setup:
    return Setup(title, contestants, partial(start_on_one_cpu, start), list(rows), has_one_core=True)


with_log = partial(store, durability="write")
small_gets = partial(bursts, f"GET {KEY}", depth=16)
small_sets = partial(bursts, f"SET {KEY} {VALUE}", depth=16)
long_pipelines = partial(small_sets, depth=64, batches=2048)
large_sets = partial(bursts, f"SET {KEY} {'x' * 4000}", keys=2000)

# Each row with a log has its own servers, so that it never pays for a snapshot of the writes of another row.
SETUPS = [
    setup(
        "in memory",
        store,
        row("ping", "PING", partial(bursts, "PING", batches=32_768)),
        row("get", "GET", partial(bursts, f"GET {KEY}")),
        row("get16", "GET, depth 16", small_gets),
        row("set16", "SET, depth 16", small_sets),
        row("set64", "SET, depth 64", long_pipelines),
        row("mget", "MGET of 20", partial(bursts, "MGET" + f" {KEY}" * 20, batches=4096)),
        row("mset", "MSET of 10", partial(bursts, "MSET" + f" {KEY} {VALUE}" * 10, batches=4096)),
    ),
    setup(
        "in memory, with `--parallel-pipelines`",
        partial(with_parallel_pipelines, store),
        row("parallel-get16", "GET, depth 16", small_gets),
        row("parallel-set16", "SET, depth 16", small_sets),
        row("parallel-set64", "SET, depth 64", long_pipelines),
        contestants=CONTESTANTS[:1],
    ),
    setup("with a log", with_log, row("log-set16", "SET, depth 16", small_sets)),
    setup("with a log", with_log, row("log-4kb", "SET of 4 kB", large_sets)),
    setup("with a log", with_log, row("restart", "a restart with 500,000 keys", restart), contestants=CONTESTANTS[:2]),
    setup("leader of three", three_nodes, row("leader-set16", "SET, depth 16", small_sets)),
    setup("leader of three", three_nodes, row("leader-4kb", "SET of 4 kB", large_sets)),
    setup("follower", three_nodes, row("follower-set16", "SET, depth 16", partial(small_sets, node=1))),
]
