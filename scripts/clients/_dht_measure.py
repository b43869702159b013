#!/usr/bin/env python3
"""Measures the requests per CPU-second of dht, Redis and Valkey, with redis-benchmark and 50 connections.

    _dht_measure.py target/release/dht PEER [PEER ...]

Each PEER is the path of a redis-server or valkey-server. The servers are measured in turn. Each cell of the table shows
the ratio of dht's median to the best peer's median, followed by both medians in thousands. In the one-core set-ups, the
server and the client have a CPU each. On all cores, only dht's own threads are pinned, so the client shares the CPUs
with the server. The machine must be otherwise idle.
"""

import argparse
import contextlib
import itertools
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

KEYS = 100_000
# These are the requests of redis-benchmark's own tests. Each read follows the write that prepares its data.
COMMANDS = {
    "SET": "SET key:__rand_int__ xxx",
    "GET": "GET key:__rand_int__",
    "HSET": "HSET myhash element:__rand_int__ xxx",
    "HGET": "HGET myhash element:__rand_int__",
    "LPUSH": "LPUSH mylist xxx",
    "LPOP": "LPOP mylist",
}
REQUESTS_BY_DEPTH = {16: 600_000, 1: 50_000}
# For each set-up: whether the server has one core, and whether it writes a log.
SETUPS = {"one core": (True, False), "one core with a log": (True, True), "all cores": (False, False)}
CPUS = sorted(os.sched_getaffinity(0))


def pinned(cpu: int, is_pinned: bool) -> list[str]:
    return ["taskset", "-c", str(cpu)] if is_pinned else []


@contextlib.contextmanager
def server(program: str, is_dht: bool, has_one_core: bool, has_log: bool) -> Iterator[tuple[int, int]]:
    """Runs a server, and yields its process id and its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as data:
        if is_dht:
            options = ["serve", "--core-port", "0", "--frame-port", "0", "--metrics-port", "0"]
            options += ["--data", data] if has_log else []
        else:
            options = ["--save", "", "--dir", data, "--appendonly", "yes" if has_log else "no"]
        command = [*pinned(CPUS[0], has_one_core), program, *options, "--port", str(port)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                while (
                    subprocess.run(["redis-cli", "-p", str(port), "ping"], check=False, capture_output=True).stdout
                    != b"PONG\n"
                ):
                    if process.poll() is not None:
                        raise SystemExit(f"{program} did not start")
                    time.sleep(0.05)
                yield process.pid, port
            finally:
                process.kill()


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including that of threads which have ended."""
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime(~pid << 3 | 2)


def measure(pid: int, port: int, has_one_core: bool, request: str, depth: int) -> float:
    count = REQUESTS_BY_DEPTH[depth]
    options = ["-p", str(port), "-c", "50", "-P", str(depth), "-n", str(count), "-r", str(KEYS), "-q"]
    before = cpu_seconds(pid)
    command = [*pinned(CPUS[-1], has_one_core), "redis-benchmark", *options, *request.split()]
    subprocess.run(command, check=True, capture_output=True)
    return count / (cpu_seconds(pid) - before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("peers", nargs="+")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--setup", choices=SETUPS, action="append", help="measure only this set-up")
    arguments = parser.parse_args()
    print("| set-up | depth | " + " | ".join(COMMANDS) + " |\n|---|--:|" + "--:|" * len(COMMANDS))
    for setup in arguments.setup or SETUPS:
        has_one_core, has_log = SETUPS[setup]
        rates: dict[tuple[str, int, str], list[float]] = {}
        with contextlib.ExitStack() as stack:
            servers = {
                program: stack.enter_context(server(program, program == arguments.dht, has_one_core, has_log))
                for program in [arguments.dht, *arguments.peers]
            }
            for _, depth, name, program in itertools.product(
                range(arguments.rounds), REQUESTS_BY_DEPTH, COMMANDS, servers
            ):
                rate = measure(*servers[program], has_one_core, COMMANDS[name], depth)
                rates.setdefault((program, depth, name), []).append(rate)
        medians = {cell: statistics.median(values) for cell, values in rates.items()}
        for depth in sorted(REQUESTS_BY_DEPTH):
            cells = []
            for name in COMMANDS:
                ours = medians[arguments.dht, depth, name]
                best = max(medians[peer, depth, name] for peer in arguments.peers)
                cells.append(f"{ours / best:.2f} ({ours / 1000:,.0f} / {best / 1000:,.0f})")
            print(f"| {setup} | {depth} | " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
