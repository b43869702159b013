#!/usr/bin/env python3
"""Measures the latency of requests while a third of the keys moves to a new shard.

    _dht_migration_measure.py target/release/dht [--keys N] [--nodes N] [--rate N] [--move-rate BYTES]

The script fills two shards with keys, and then starts a rebalance that moves a third of the keys to a third shard. It
runs `loadgen` twice: once before the move, and once for the duration of the move.

`loadgen` acts as a cluster client and sends 90 % GET and 10 % SET in an open loop. It picks keys uniformly at random,
including the keys that move. Latency is measured from the time at which a request was due. The script fails if a
request fails, if the number of keys changes, or if the p99 during the move reaches 10 ms.

Each node runs on one CPU. The machine must be otherwise idle. The data are in TMPDIR, which should be on a real disk.
"""

import argparse
import json
import os
import subprocess
import time
from collections.abc import Callable

from dht.cluster.replicas import ask, default_loadgen
from dht.cluster.shards import ShardedCluster
from support.waiting import until

CPUS = sorted(os.sched_getaffinity(0))
SECONDS_MAX = 1800
P99_MAX_US = 10_000
PERCENTILES = ("p50", "p90", "p99", "p99_9", "max")


def add_shard(cluster: ShardedCluster, size: int) -> None:
    number = len(cluster.shards)
    cluster.options = ("--cores", CPUS[number % len(CPUS)])
    cluster.add_shard(f"s{number}", range(number * size + 1, (number + 1) * size + 1))
    cluster.await_shards()


def measure(phase: str, command: list[str], wait: Callable[[], object]) -> dict:
    """Runs the load until `wait` returns, prints a row, and returns the report."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            wait()
        finally:
            process.terminate()
        output = process.stdout.read()
    assert output, f"no report from {' '.join(command)}"
    report = json.loads(output)
    latency = report["latency_us"]
    times = [latency["response"][name] for name in PERCENTILES] + [latency["own_delay"]["p99"]]
    cells = [phase, f"{report['seconds']:.1f}", f"{report['requests']:,}", *(f"{us / 1000:.2f}" for us in times)]
    print(f"| {' | '.join(cells)} |", flush=True)
    assert not report["errors"], report["errors"]
    return report


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("--loadgen", help="the default is the loadgen in the directory of dht")
    parser.add_argument("--keys", type=int, default=10_000_000, help="each has 16 bytes, and a value of 32 bytes")
    parser.add_argument("--nodes", type=int, default=3, help="the nodes of each shard")
    parser.add_argument("--rate", type=int, default=5000, help="requests per second")
    parser.add_argument("--move-rate", type=int, help="bytes per second; the default is that of dht")
    parser.add_argument("--seconds", type=float, default=15, help="the duration of the run before the move")
    arguments = parser.parse_args()
    with ShardedCluster(arguments.dht) as cluster:
        for _ in range(2):
            add_shard(cluster, arguments.nodes)
        cluster.await_end(cluster.sharding("REBALANCE", "CONFIRM"))
        add_shard(cluster, arguments.nodes)
        load = [arguments.loadgen or default_loadgen(arguments.dht), "run", f"resp-cluster://{cluster.endpoint(1)}"]
        load += f"--keys {arguments.keys} --seed 1 --json".split()
        fill = ["--connections", "16", "--pipeline", "256", "--requests", "100", "--timeout", "60s"]
        subprocess.run(load + fill, stdout=subprocess.DEVNULL, check=True)
        assert ask(cluster.addresses[1], "DBSIZE") == arguments.keys
        for address in cluster.addresses.values():
            until(lambda at=address: b"rdb_bgsave_in_progress:0" in ask(at, "INFO"), "a snapshot", SECONDS_MAX)

        load += f"--no-preload --connections 100 --rate {arguments.rate} --duration {SECONDS_MAX}s".split()
        print("| latency in ms | seconds | requests | p50 | p90 | p99 | p99.9 | max | p99 added by loadgen |")
        before = measure("before", load, lambda: time.sleep(arguments.seconds))
        plan = cluster.sharding("REBALANCE", *([] if arguments.move_rate is None else ["RATE", arguments.move_rate]))
        during = measure("during the move", load, lambda: cluster.await_end(plan, SECONDS_MAX))
        moved = cluster.await_end(plan)
        print(f"\n{moved['keys_done']:,} of {arguments.keys:,} keys moved, with {moved['bytes_done']:,} bytes.")
        print(f"Both runs are ended early on purpose. loadgen reports:\n  {before['why']}\n  {during['why']}")
        assert ask(cluster.addresses[1], "DBSIZE") == arguments.keys
    if during["latency_us"]["response"]["p99"] >= P99_MAX_US:
        raise SystemExit(f"The p99 during the move is not below {P99_MAX_US // 1000} ms.")


if __name__ == "__main__":
    main()
