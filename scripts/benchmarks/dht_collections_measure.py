#!/usr/bin/env python3
"""Measures the collections of dht beside Redis and Valkey. Each server has one CPU, and the client has another.

    _dht_collections_measure.py speed|memory|pauses target/release/dht [PEER ...]

speed    Requests per CPU-second with redis-benchmark and 50 connections, as medians of alternating rounds.
memory   Resident bytes per element, for many small collections and for one large collection.
pauses   The latency of another client while a set of 10 million members is snapshotted, read and deleted.

Each PEER is the path of a redis-server or valkey-server. The machine must be otherwise idle.
"""

import argparse
import contextlib
import itertools
import os
import socket
import statistics
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from measure import CPUS, cpu_seconds, pinned, server

# For each type, the command that adds element {n}. Element names are 20 bytes long, as in redis-benchmark.
ADDITIONS = {
    "hash": "HSET {key} element:{n:012} value:{n:04}",
    "hash of integers": "HSET {key} element:{n:012} {n}",
    "list": "RPUSH {key} element:{n:012}",
    "set": "SADD {key} element:{n:012}",
    "set of integers": "SADD {key} {n}",
    "sorted set": "ZADD {key} {score} element:{n:012}",
    "stream": "XADD {key} * sensor {n} temperature 19.8",
}
# The keys that the speed benchmark prepares. Each has a type and the range of element numbers that it contains.
PREPARED = {
    "set": ("set", range(100_000)),
    "left": ("set", range(200)),
    "right": ("set", range(180, 380)),
    "ranks": ("sorted set", range(1_000_000)),
    "scores": ("sorted set", range(100_000)),
    "hash": ("hash", range(20)),
    "list": ("list", range(10_000)),
    "stream": ("stream", range(10_000)),
}
# For each row of the speed table: the request, the upper bound of the numbers that replace __rand_int__, and the number
# of requests to send at pipeline depth 16.
ROWS = {
    "SADD": ("SADD added element:__rand_int__", 1_000_000, 500_000),
    "SISMEMBER": ("SISMEMBER set element:__rand_int__", 200_000, 500_000),
    "SINTER of 200 and 200": ("SINTER left right", 1, 50_000),
    "ZADD": ("ZADD scores __rand_int__ element:__rand_int__", 100_000, 200_000),
    "ZRANGE of 100": ("ZRANGE ranks 500000 500099", 1, 50_000),
    "ZRANK in a million": ("ZRANK ranks element:__rand_int__", 1_000_000, 200_000),
    "HGETALL of 20": ("HGETALL hash", 1, 100_000),
    "LRANGE of 100": ("LRANGE list 0 99", 1, 50_000),
    "XADD": ("XADD events * sensor __rand_int__ temperature 19.8", 1_000_000, 300_000),
    "XRANGE of 100": ("XRANGE stream - + COUNT 100", 1, 10_000),
}
UNPIPELINED_REQUESTS_MAX = 30_000
MEMORY_ELEMENTS = 1_000_000
MEMORY_SIZES = [10, 100, 400, MEMORY_ELEMENTS]
LARGE_SET = 10_000_000


def addition(kind: str, key: str, number: int) -> str:
    return ADDITIONS[kind].format(key=key, n=number, score=number * 7919 % 1_000_003)


def load(port: int, requests: Iterable[str]) -> None:
    """Sends requests in batches, so that no server's buffers grow."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        waiting = iter(requests)
        while batch := list(itertools.islice(waiting, 1000)):
            connection.sendall("\r\n".join([*batch, "PING", ""]).encode())
            replies = b""
            while not replies.endswith(b"+PONG\r\n"):
                replies += connection.recv(1 << 16)
            if b"\n-" in b"\n" + replies:
                raise SystemExit(f"a request failed: {replies[:200]!r}")


def rate(pid: int, port: int, row: str, depth: int) -> float:
    request, numbers, count = ROWS[row]
    count = count if depth > 1 else min(count, UNPIPELINED_REQUESTS_MAX)
    options = ["-p", str(port), "-c", "50", "-P", str(depth), "-n", str(count), "-r", str(numbers), "-q"]
    before = cpu_seconds(pid)
    command = [*pinned(CPUS[-1], True), "redis-benchmark", *options, *request.split()]
    subprocess.run(command, check=True, capture_output=True)
    return count / (cpu_seconds(pid) - before)


def speed(programs: list[str], rounds: int, rows: list[str]) -> None:
    print("| request | depth 1 | depth 16 |\n|---|--:|--:|")
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(server(each, each == programs[0], True, False)) for each in programs]
        for (_, port), (key, (kind, numbers)) in itertools.product(servers, PREPARED.items()):
            load(port, (addition(kind, key, number) for number in numbers))
        for row in rows:
            cells = []
            for depth in (1, 16):
                rates = [[rate(pid, port, row, depth) for pid, port in servers] for _ in range(rounds)]
                ours, *theirs = map(statistics.median, zip(*rates, strict=True))
                cells.append(f"{ours / max(theirs):.2f} ({ours / 1000:,.0f} / {max(theirs) / 1000:,.0f})")
            print(f"| {row} | " + " | ".join(cells) + " |", flush=True)


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def bytes_per_element(program: str, is_dht: bool, requests: list[str]) -> float:
    with server(program, is_dht, True, False) as (pid, port):
        # Load padding keys first, so that the server's fixed memory costs are not counted in the measurement.
        load(port, (f"SET padding:{number} 1" for number in range(100_000)))
        time.sleep(0.2)
        before = resident_bytes(pid)
        load(port, requests)
        time.sleep(1)  # Allocators return free pages with a delay.
        return (resident_bytes(pid) - before) / MEMORY_ELEMENTS


def memory(programs: list[str]) -> None:
    # With huge pages, resident memory grows in steps of 2 MiB, which would be an error of 2 bytes per element.
    os.environ["MIMALLOC_ALLOW_THP"] = "0"
    print("| elements per key | " + " | ".join(f"{size:,}" for size in MEMORY_SIZES) + " |")
    print("|---|" + "--:|" * len(MEMORY_SIZES))
    for kind in ADDITIONS:
        cells = []
        for size in MEMORY_SIZES:
            requests = [addition(kind, f"key:{number // size}", number) for number in range(MEMORY_ELEMENTS)]
            ours, *theirs = (bytes_per_element(each, each == programs[0], requests) for each in programs)
            cells.append(f"{ours:.1f} / {min(theirs):.1f}")
        print(f"| {kind} | " + " | ".join(cells) + " |", flush=True)


def latencies(port: int, request: str, seconds: float) -> Iterator[float]:
    """Sends a request every millisecond. Yields the latencies in seconds.

    A latency is measured from the time at which the request was due, so a pause of the server also counts for the
    requests that it delays.
    """
    with socket.create_connection(("127.0.0.1", port)) as connection:
        start = time.perf_counter()
        for number in range(int(seconds * 1000)):
            planned = start + number / 1000
            time.sleep(max(0, planned - time.perf_counter()))
            connection.sendall(f"{request.format(n=number)}\r\n".encode())
            connection.recv(1024)
            yield time.perf_counter() - planned


def report_pauses(name: str, port: int, action: str, request: str, seconds: float) -> None:
    # The redis-cli that sends `action` shares a CPU with the client that measures latency. Start redis-cli in advance
    # and with a low priority, so that it does not disturb the measurement.
    command = ["nice", "-n", "19", "redis-cli", "-p", str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True, bufsize=1) as client:
        time.sleep(0.5)
        print(action, file=client.stdin)
        found = sorted(latencies(port, request, seconds))
    print(f"| {name} | {found[len(found) * 99 // 100] * 1000:.2f} | {found[-1] * 1000:.2f} |", flush=True)


def pauses(programs: list[str]) -> None:
    os.sched_setaffinity(0, {CPUS[-1]})
    for program in programs:
        print(f"| {Path(program).name}, during | p99 in ms | maximum in ms |\n|---|--:|--:|")
        with server(program, program == programs[0], True, True) as (_, port):
            starts = range(0, LARGE_SET, 100)
            load(port, ("SADD large " + " ".join(f"member:{start + n}" for n in range(100)) for start in starts))
            time.sleep(10)  # Loading may have triggered a snapshot, so wait for it to finish.
            report_pauses("nothing", port, "PING", "SISMEMBER large member:{n}", 3)
            report_pauses("BGSAVE, with writes to the set", port, "BGSAVE", "SADD large new:{n}", 3)
            time.sleep(10)
            report_pauses("SMEMBERS", port, "SMEMBERS large", "SISMEMBER large member:{n}", 3)
            report_pauses("DEL", port, "DEL large", "SET other {n}", 1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figure", choices=["speed", "memory", "pauses"])
    parser.add_argument("programs", nargs="+")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--row", choices=ROWS, action="append", help="measure the speed of only this row")
    arguments = parser.parse_args()
    if arguments.figure == "speed":
        speed(arguments.programs, arguments.rounds, arguments.row or list(ROWS))
    elif arguments.figure == "memory":
        memory(arguments.programs)
    else:
        pauses(arguments.programs)


if __name__ == "__main__":
    main()
