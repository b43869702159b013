#!/usr/bin/env python3
"""Measures the scripts, queues and pub/sub of dht beside Redis and Valkey.

    _dht_messaging_measure.py speed|idle|all target/release/dht PEER [PEER ...]

speed  Operations per CPU-second with 50 connections. Each server has one CPU, and the clients have another.
idle   The CPU time that a server uses while it has 10,000 blocked clients or 10,000 subscribers and gets no requests.
       The server may use all CPUs.

A cell of `speed` shows the ratio of dht's median to the best peer's median, followed by both medians. Each PEER is the
path of a redis-server or valkey-server. The machine must be otherwise idle.
"""

import argparse
import contextlib
import functools
import hashlib
import os
import resource
import select
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from measure import CPUS, cpu_seconds, pinned, server
from support.reference_servers import install
from support.resp import Wire, encoded

CONNECTIONS = 50
SUBSCRIBERS = 1000
IDLE_CLIENTS = 10_000
IDLE_SECONDS = 3
RUN_SECONDS_MAX = 120
MESSAGE = "x" * 32
SCRIPTS = {
    "unlock": "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    "limit": "local count = redis.call('INCR', KEYS[1]) "
    "if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end "
    "return {count, redis.call('PTTL', KEYS[1])}",
}
SHA = {name: hashlib.sha1(text.encode()).hexdigest() for name, text in SCRIPTS.items()}
QUEUE = "LPUSH and BRPOP"
FAN_OUT = "PUBLISH to 1,000"
# For each row of the speed table: the requests that make up one operation, the number of operations to run at pipeline
# depth 1, and the number at depth 16.
ROWS = {
    "lock and unlock script": (f"SET lock token NX PX 30000 ; EVALSHA {SHA['unlock']} 1 lock token", 20_000, 120_000),
    "rate-limit script": (f"EVALSHA {SHA['limit']} 1 limit:__rand_int__ 60000", 32_000, 160_000),
    "MULTI of five": (
        "MULTI ; SET a:__rand_int__ x ; GET a:__rand_int__ ; INCR b ; HSET c __rand_int__ x ; EXPIRE c 600 ; EXEC",
        16_000,
        80_000,
    ),
    QUEUE: (f"LPUSH queue {MESSAGE}", 32_000, 32_000),
    FAN_OUT: (f"PUBLISH news {MESSAGE}", 1600, 4800),
}
# For each kind of idle client: its request, and the field of INFO that counts such clients.
IDLE = {
    "blocked clients": ("BRPOP queue:{n} 0", "blocked_clients"),
    "subscribers": ("SUBSCRIBE {n}", "pubsub_channels"),
}


def ask(port: int, *words: object) -> bytes:
    with Wire(("127.0.0.1", port)) as wire:
        reply = wire.ask(*words)
    if reply.startswith(b"-"):
        raise SystemExit(f"{words[0]} failed: {reply!r}")
    return reply


@contextlib.contextmanager
def connections(port: int, count: int, request: str) -> Iterator[list[Wire]]:
    """Opens `count` connections and sends `request` on each, with {n} replaced by the connection's number."""
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(("127.0.0.1", port))) for _ in range(count)]
        for number, wire in enumerate(wires):
            wire.send(encoded(request.format(n=number).encode().split()))
        yield wires


@contextlib.contextmanager
def benchmark(port: int, requests: str, count: int, depth: int, host: str = "127.0.0.1") -> Iterator[None]:
    """Runs `count` operations in the background during the `with` block, and waits for them at the end of the block.

    Each connection sends `depth` operations at a time.
    """
    # Unlike redis-benchmark, valkey-benchmark can send a sequence of requests. Its option -n counts single requests,
    # not sequences.
    program = Path(install("valkey-server", "9.1.0")).with_name("valkey-benchmark")
    length = requests.count(";") + 1
    options = f"-h {host} -p {port} -c {CONNECTIONS} -P {depth} -n {count * length} -r 10000 -q --"
    command = [*pinned(CPUS[-1], True), program, *options.split(), *requests.split()]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield
            _, errors = process.communicate(timeout=RUN_SECONDS_MAX)
        finally:
            process.kill()
    if process.returncode != 0:
        raise SystemExit(f"{requests} failed: {errors}")


def drain(subscribers: list[Wire], count: int) -> None:
    """Reads until every subscriber has received `count` messages."""
    missing = len(subscribers) * count * len(encoded([b"message", b"news", MESSAGE.encode()]))
    buffer = bytearray(1 << 20)
    with select.epoll() as poller:
        for wire in subscribers:
            poller.register(wire.socket, select.EPOLLIN)
        while missing > 0:
            sizes = [os.readv(descriptor, [buffer]) for descriptor, _ in poller.poll(RUN_SECONDS_MAX)]
            if not sizes or 0 in sizes:
                raise SystemExit("a subscriber did not receive all messages")
            missing -= sum(sizes)


def operation_rate(row: str, depth: int, scale: float, pid: int, port: int) -> float:
    requests, unpipelined, pipelined = ROWS[row]
    batch = CONNECTIONS * depth
    count = max(1, round((pipelined if depth > 1 else unpipelined) * scale / batch)) * batch
    ask(port, "FLUSHALL")
    for script in SCRIPTS.values():
        ask(port, "SCRIPT", "LOAD", script)
    with connections(port, SUBSCRIBERS if row == FAN_OUT else 0, "SUBSCRIBE news") as subscribers:
        for wire in subscribers:
            wire.reply()
        before = cpu_seconds(pid)
        # Like real workers, the consumers take one element at a time.
        consumers = benchmark(port, "BRPOP queue 0", count, 1) if row == QUEUE else contextlib.nullcontext()
        with consumers, benchmark(port, requests, count, depth):
            drain(subscribers, count)
        return count / (cpu_seconds(pid) - before)


@contextlib.contextmanager
def comparison(programs: list[str], rounds: int) -> Iterator[Callable[..., str]]:
    """Starts the servers, and yields a function that measures a rate on each server in turn.

    That function returns a table cell that compares dht with the best peer.
    """

    def cell(rate: Callable[[int, int], float]) -> str:
        rates = [[rate(pid, port) for pid, port in servers] for _ in range(rounds)]
        ours, *theirs = map(statistics.median, zip(*rates, strict=True))
        return f"{ours / max(theirs):.2f} ({ours:,.0f} / {max(theirs):,.0f})"

    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(server(each, each == programs[0], True, False)) for each in programs]
        yield cell


def speed(programs: list[str], rounds: int, scale: float, rows: list[str]) -> None:
    print("| operations per CPU-second | depth 1 | depth 16 |\n|---|--:|--:|")
    with comparison(programs, rounds) as cell:
        os.sched_setaffinity(0, {CPUS[-1]})
        for row in rows:
            cells = [cell(functools.partial(operation_rate, row, depth, scale)) for depth in (1, 16)]
            print(f"| {row} | " + " | ".join(cells) + " |", flush=True)
        os.sched_setaffinity(0, CPUS)


def idle_milliseconds(program: str, is_dht: bool, kind: str, count: int) -> float:
    """Returns the server's CPU time per second, in milliseconds."""
    request, field = IDLE[kind]
    with server(program, is_dht, False, False) as (pid, port):
        ask(port, "CONFIG", "SET", "maxclients", count + CONNECTIONS)
        with connections(port, count, request):
            deadline = time.monotonic() + RUN_SECONDS_MAX
            while f"\n{field}:{count}\r".encode() not in ask(port, "INFO"):
                if time.monotonic() > deadline:
                    raise SystemExit(f"{program} does not report {count} {kind}")
                time.sleep(0.1)
            time.sleep(1)  # Let the server finish the work that the requests caused.
            before = cpu_seconds(pid)
            time.sleep(IDLE_SECONDS)
            return (cpu_seconds(pid) - before) * 1000 / IDLE_SECONDS


def idle(programs: list[str], scale: float) -> None:
    clients = max(1, round(IDLE_CLIENTS * scale))
    print("| ms of CPU time per second | " + " | ".join(Path(program).name for program in programs) + " |")
    print("|---|" + "--:|" * len(programs))
    # The first row shows what a server without clients uses.
    for kind, count in [("blocked clients", 0), *((kind, clients) for kind in IDLE)]:
        cells = [f"{idle_milliseconds(each, each == programs[0], kind, count):.3f}" for each in programs]
        print(f"| {count:,} {kind} | " + " | ".join(cells) + " |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figure", choices=["speed", "idle", "all"])
    parser.add_argument("dht")
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiply the operations and idle clients by this")
    parser.add_argument("--row", choices=ROWS, action="append", help="measure the speed of only this row")
    arguments = parser.parse_args()
    programs = [arguments.dht, *arguments.peers]
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if arguments.figure in ("speed", "all"):
        speed(programs, arguments.rounds, arguments.scale, arguments.row or list(ROWS))
    if arguments.figure in ("idle", "all"):
        idle(programs, arguments.scale)


if __name__ == "__main__":
    main()
