"""The rows of the library's public operations, of the README's counter server, and of latencies beside busy tasks.

All are compared with tokio. The servers are `library.rs` and `counter.rs` in scripts/runtime_bench.
"""

import socket
import statistics
import time
from functools import partial

from benchmarks.loads import rates
from benchmarks.ratios import MILLISECONDS, Sample
from benchmarks.rows import runtime
from benchmarks.rows.library_tasks import connections
from benchmarks.setups import Row, Setup, Special
from benchmarks.testbed import CpuTimer, Server, Testbed, log_end

BUSY_TASKS = 10
SLEEP_MICROS = 1000
COUNTER_CONNECTIONS = 50
# Each case has a title, and the number of operations in a batch. A batch takes a few milliseconds, and the number is a
# multiple of the case's tasks.
ONE_CORE = {
    "task-spawn-join": ("spawning and joining a task", 20_000),
    "task-spawn-abort": ("spawning and aborting a task", 20_000),
    "task-spawn-10000": ("spawning 10,000 tasks, and then joining them", 20_000),
    "task-join-set": ("a JoinSet of 100 tasks", 20_000),
    "task-spawn-blocking": ("a blocking closure", 500),
    "task-yield-1": ("yield_now in 1 task", 50_000),
    "task-yield-100": ("yield_now in 100 tasks", 50_000),
    "time-now": ("Instant::now", 200_000),
    "time-sleep-20000": ("20,000 tasks that sleep for 5 to 25 ms", 20_000),
    "time-sleep-reset": ("postponing a sleep", 50_000),
    "time-interval-1000": ("1,000 intervals of 1 ms", 20_000),
    "time-timeout-ready": ("a timeout around a ready future", 100_000),
    "time-timeout-waiting": ("round trips through channels with timeouts, 100 pairs", 20_000),
    "sync-channel-ping-pong": ("round trips through channels, 100 pairs", 20_000),
    "sync-channel-stream": ("a channel from one task to another", 100_000),
    "sync-channel-batches": ("recv_many from 100 senders", 100_000),
    "sync-channel-try": ("try_send and try_recv", 200_000),
    "sync-oneshot": ("a one-shot channel within a task", 100_000),
    "sync-oneshot-replies": ("requests to a task with one-shot replies, 100 callers", 20_000),
    "sync-mutex-free": ("a free mutex", 200_000),
    "sync-mutex-contended": ("a mutex that 50 tasks hold while they yield", 20_000),
    "sync-rwlock-read": ("reading a free RwLock", 200_000),
    "sync-rwlock-contended": ("an RwLock that 50 tasks hold while they yield, with 10 % writes", 20_000),
    "sync-notify": ("round trips through Notify, 100 pairs", 20_000),
    "sync-watch": ("a watch channel with 10 receivers", 50_000),
    "sync-broadcast": ("a broadcast channel with 10 receivers", 50_000),
    "sync-semaphore-free": ("a free semaphore", 200_000),
    "sync-semaphore-contended": ("10 owned permits for 100 tasks", 20_000),
    "shards-local-1": ("calls on the same core, 1 caller", 20_000),
    "shards-local-16": ("calls on the same core, 16 callers", 32_000),
    "fs-read-small": ("fs::read of 4 KiB", 500),
    "fs-read-large": ("fs::read of 1 MiB", 50),
    "fs-write-small": ("fs::write of 4 KiB", 50),
    "fs-write-large": ("fs::write of 1 MiB", 10),
    "fs-open": ("opening and closing a file", 500),
    "fs-metadata": ("the metadata of a path", 500),
    "fs-file-metadata": ("the metadata of an open file", 500),
    "fs-set-len": ("set_len", 500),
    "fs-rename": ("rename", 500),
    "fs-sync": ("a write of 4 KiB and sync_data", 20),
    "fs-cursor-read-small": ("a seek and a read of 4 KiB", 500),
    "fs-cursor-read-large": ("a seek and a read of 1 MiB", 50),
    "fs-cursor-write": ("appending 128 bytes at the cursor", 2000),
    "fs-read-at": ("a read of 4 KiB at an offset", 1000),
    "fs-write-at": ("a write of 4 KiB at an offset", 1000),
    "fs-create-remove": ("creating and removing a file", 200),
    "fs-directory": ("creating and removing a directory", 100),
    "fs-read-dir": ("listing 100 files", 300),
    "net-tcp-ping-pong-1": ("TCP round trips of 64 bytes, 1 pair", 1000),
    "net-tcp-ping-pong-50": ("TCP round trips of 64 bytes, 50 pairs", 2500),
    "net-tcp-ping-pong-large": ("TCP round trips of 64 KiB", 200),
    "net-tcp-lines": ("reading lines from TCP", 50_000),
    "net-tcp-connect": ("a TCP connection with one round trip", 200),
    "net-tcp-bind": ("binding a TCP listener", 200),
    "net-unix-ping-pong": ("round trips of 64 bytes over a Unix socket", 1000),
    "net-udp-ping-pong": ("UDP round trips, 1 at a time", 1000),
    "net-udp-burst": ("UDP round trips, 32 at a time", 1600),
    "net-lookup": ("looking up localhost", 200),
}
TWO_CORES = {
    "task-spawn-on": ("spawning and joining a task on another core", 500),
    "shards-remote-1": ("calls of another core, 1 caller", 500),
    "shards-remote-16": ("calls of another core, 16 callers", 8000),
    "shards-remote-256": ("calls of another core, 256 callers", 25_600),
    "shards-remote-bytes": ("calls of another core with 300 bytes, 64 callers", 12_800),
    "shards-all": ("calls of both cores, 16 callers", 8000),
}
BUSY = {"yields": "yield", "work": "compute for 20 µs and yield", "locks": "take locks", "messages": "send messages"}


def run(server: Server, client: socket.socket, case: str, count: int) -> None:
    client.sendall(f"{case} {count}".encode())
    assert client.recv(1) == b"+", log_end(server.processes[0])


def operations(bed: Testbed, server: Server, case: str, batch: int) -> Sample:
    """Repeats batches of a case. The first batch is a warm-up."""
    with connections(server, 1) as [client]:
        run(server, client, case, batch)
        timer, began, count = CpuTimer(server), time.monotonic(), 0
        while not count or time.monotonic() < began + bed.seconds:
            run(server, client, case, batch)
            count += batch
        return rates(count, time.monotonic() - began, timer.seconds())


def latency(bed: Testbed, server: Server, busy: str, sleep_micros: int) -> Sample:
    """Returns the median time by which a round trip exceeds the server's sleep, if there is one."""
    latencies: list[float] = []
    with connections(server, 1) as [client]:
        run(server, client, f"start-{busy}", BUSY_TASKS)
        end = time.monotonic() + bed.seconds
        while (began := time.monotonic()) < end or not latencies:
            run(server, client, "sleep-micros" if sleep_micros else "echo", sleep_micros)
            latencies.append(time.monotonic() - began)
        run(server, client, "stop", 0)
    return {MILLISECONDS: 1000 * statistics.median(latencies) - sleep_micros / 1000}


def operation_rows(cases: dict[str, tuple[str, int]]) -> list[Row]:
    return [
        Special(f"library-op-{case}", title, partial(operations, case=case, batch=batch), "")
        for case, (title, batch) in cases.items()
    ]


def latency_rows() -> list[Row]:
    return [
        Special(
            f"library-busy-{busy}-{name}",
            f"{title} beside {BUSY_TASKS} tasks that {activity}",
            partial(latency, busy=busy, sleep_micros=sleep_micros),
            "",
            has_profile=False,
        )
        for busy, activity in BUSY.items()
        for name, title, sleep_micros in [("echo", "latency", 0), ("timer", "lateness of a timer", SLEEP_MICROS)]
    ]


def setup(workload: str, rows: list[Row], has_one_core: bool) -> Setup:
    title = "one core" if has_one_core else "two cores" if workload == "library" else "all cores"
    start = partial(runtime.start, workload=workload)
    return Setup(title, ["Ringwise", "tokio"], start, rows, has_one_core, tools="runtime_bench")


def counter_setup(depth: int, has_one_core: bool) -> Setup:
    name = f"library-counter-{'one-core' if has_one_core else 'all-cores'}-{depth}"
    load = partial(runtime.closed_loop, workload=f"counter-{depth}", connections=COUNTER_CONNECTIONS)
    title = f"the README's counter, {COUNTER_CONNECTIONS} connections with pipelines of {depth}"
    return setup("counter", [Special(name, title, load, "")], has_one_core)


SETUPS = [
    setup("library", operation_rows(ONE_CORE) + latency_rows(), has_one_core=True),
    setup("library", operation_rows(TWO_CORES), has_one_core=False),
    *(counter_setup(depth, has_one_core) for has_one_core in (True, False) for depth in (1, 64)),
]
