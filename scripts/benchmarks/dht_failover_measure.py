#!/usr/bin/env python3
"""Measures how long writes are unavailable after the leader fails, and counts the acknowledged writes that are lost.

    _dht_failover_measure.py target/release/dht [--rounds N] [--valkey-rounds N]

Three nodes of dht are compared with a Valkey primary, two replicas and three Sentinels. Each node has a network
namespace, so the script needs root, iproute2 and iptables. In both systems, `loadgen append` finds the leader with
Sentinel's commands. Each round injects one fault, and its result is the longest gap between two acknowledged writes.
If a server stops responding, that gap includes the client's timeout.

The machine must be otherwise idle. Failover after `kill -9` is measured by `scripts/bench --only failover` instead.
"""

import argparse
import contextlib
import math
import signal
import statistics
from collections.abc import Callable, Iterator

from dht.cluster.replicas import FIRST_THREE, Cluster, default_loadgen
from failover import LOAD, VALKEY_OPTIONS, Valkey, outages, stopped_by
from support.namespaces import drop_packets, network, set_plugged, unshared
from support.reference_servers import install


@contextlib.contextmanager
def unplugged(_servers: Cluster | Valkey, node: int) -> Iterator[None]:
    set_plugged(node, False)
    yield
    set_plugged(node, True)


@contextlib.contextmanager
def cut_from_peers(_servers: Cluster | Valkey, node: int) -> Iterator[None]:
    for machine in FIRST_THREE:
        drop_packets(machine, set(FIRST_THREE) - {node} if machine == node else [node])
    yield
    for machine in FIRST_THREE:
        drop_packets(machine, [])


# For each fault: its description, and a context manager that applies the fault to the leader for the duration of its
# block.
FAULTS = {
    "silence": ("silent partition", unplugged),
    "split": ("partition that clients cross", cut_from_peers),
    "term": ("SIGTERM", stopped_by(signal.SIGTERM)),
}


def measure(servers: Cluster | Valkey, fault: Callable, rounds: int, loadgen: str) -> str:
    """Returns the cells of one row of the table."""
    times, report = outages(servers, fault, rounds, loadgen)
    figures = [statistics.median(times), times[math.ceil(0.99 * rounds) - 1], times[-1]]
    cells = [str(rounds), *(f"{seconds * 1000:,.0f}" for seconds in figures)]
    lost = f"{report['writes']['lost']:,} of {report['writes']['acknowledged']:,}"
    return " | ".join([*cells, lost, report["verdict"].replace("_", " ")])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dht")
    parser.add_argument("--loadgen", help="the default is the loadgen in the directory of dht")
    parser.add_argument("--rounds", type=int, default=100, help="rounds of each fault for dht")
    parser.add_argument("--valkey-rounds", type=int, default=10, help="rounds of each fault for Valkey")
    parser.add_argument("--down-after-ms", type=int, default=1000, help="Sentinel's own default is 30,000")
    parser.add_argument("--fault", choices=FAULTS, action="append", help="measure only this fault")
    arguments = parser.parse_args()
    unshared()
    valkey = install("valkey-server", "9.1.0")
    loadgen = arguments.loadgen or default_loadgen(arguments.dht)
    print(f"loadgen: {LOAD}\nValkey 9.1.0: {VALKEY_OPTIONS}")
    print(f"Sentinel: quorum 2, down-after-milliseconds {arguments.down_after_ms}, failover-timeout three times that\n")
    print("| fault | server | rounds | median, ms | p99 | maximum | acknowledged appends lost | history |")
    print("|---|---|--:|--:|--:|--:|--:|---|")
    with network(FIRST_THREE):
        systems = [
            ("dht", Cluster(arguments.dht, has_namespaces=True), arguments.rounds),
            ("Valkey", Valkey(valkey, arguments.down_after_ms, has_namespaces=True), arguments.valkey_rounds),
        ]
        for description, fault in map(FAULTS.get, arguments.fault or FAULTS):
            for name, servers, rounds in systems:
                if rounds > 0:
                    with servers:
                        servers.form()
                        cells = measure(servers, fault, rounds, loadgen)
                    print(f"| {description} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
