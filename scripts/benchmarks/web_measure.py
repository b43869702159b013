#!/usr/bin/env python3
"""Builds the same JSON service on Ringwise, axum and actix-web (scripts/web_bench), and measures each on one core.

    _web_measure.py target/release/loadgen

The server runs on the first CPU, and loadgen on the last. The servers are measured in turn, and each cell of the table
is the median of the rounds. The machine must be otherwise idle.
"""

import argparse
import json
import resource
import statistics
import subprocess
from pathlib import Path

import requests
from dht.cluster.replicas import Processes
from measure import CPUS, cpu_seconds
from support.ports import claim
from support.waiting import until

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ROOT / "scripts/web_bench"
TARGET = ROOT / "target/web_bench"
SERVERS = ["ringwise", "axum", "actix"]
ITEM = {"name": "A box of apples", "cents": 1250, "tags": ["fruit", "fresh"]}
PUT = ["--method", "PUT", "-H", "Content-Type: application/json", "--body", json.dumps(ITEM)]
FIXED_RATE = "20k"


def load(arguments, port, *options):
    words = f"run http://127.0.0.1:{port}/items/{{key}} --keys 1000 --cores {CPUS[-1]} --json --expect-body apples"
    done = subprocess.run([arguments.loadgen, *words.split(), *options], check=True, capture_output=True)
    report = json.loads(done.stdout)
    assert not report["errors"], report["errors"]
    return report


def measure(arguments, server, options):
    """Starts a server, and returns its requests per CPU-second, its requests per second and its p99 latency in ms."""
    with Processes() as running:
        port = claim()
        running.spawn(server, ["taskset", "-c", CPUS[0], TARGET / "release" / server, f"127.0.0.1:{port}"])
        pid = running.processes[server].pid
        until(lambda: requests.put(f"http://127.0.0.1:{port}/items/a", json=ITEM, timeout=10).json() == ITEM, server)
        load(arguments, port, *PUT, "--key-choice", "sequential", "--requests", "1000", "-c", "1")
        before = cpu_seconds(pid)
        report = load(arguments, port, *options, "--duration", f"{arguments.seconds}s")
        p99 = report["latency_us"]["response"]["p99"] / 1000
        return report["requests"] / (cpu_seconds(pid) - before), report["rate"], p99


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loadgen")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    subprocess.run(["cargo", "build", "--release", "--locked", "--target-dir", TARGET], cwd=SOURCES, check=True)
    print(f"| load | figure | {' | '.join(SERVERS)} |\n|---|---|--:|--:|--:|")
    sources = [(SOURCES / f"src/bin/{server}.rs").read_text().splitlines() for server in SERVERS]
    counts = [sum(line != "" and not line.startswith("//") for line in lines) for lines in sources]
    print(f"| | lines of code | {' | '.join(map(str, counts))} |")
    for connections in (50, 10_000):
        for name, options in {"GET": [], "PUT": PUT, f"GET at {FIXED_RATE}/s": ["--rate", FIXED_RATE]}.items():
            rounds = {server: [] for server in SERVERS}
            for server in SERVERS * arguments.rounds:
                rounds[server].append(measure(arguments, server, [*options, "-c", str(connections)]))
            for index, (figure, digits) in enumerate([("per CPU-second", 0), ("per second", 0), ("p99, ms", 2)]):
                medians = [statistics.median(each[index] for each in rounds[server]) for server in SERVERS]
                cells = " | ".join(f"{median:,.{digits}f}" for median in medians)
                print(f"| {name}, {connections:,} connections | {figure} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
