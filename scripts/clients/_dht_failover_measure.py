#!/usr/bin/env python3
"""Measures the time without service after a fault of the leader, and counts the acknowledged writes that are lost.

    _dht_failover_measure.py target/release/dht [--rounds N] [--valkey-rounds N]

Three nodes of dht are compared with a Valkey primary, two replicas and three Sentinels. Each node has a network
namespace, so the script needs root, iproute2 and iptables. `loadgen append` finds the leader of both through Sentinel's
commands. The time of a round is the longest gap between two acknowledged writes, so it includes the client's timeout if
a server goes silent. The machine must be otherwise idle.
"""

import argparse
import contextlib
import math
import random
import signal
import statistics
import time
from collections.abc import Callable, Iterator

from _namespaces import drop_packets, host, inside, network, set_plugged
from _reference_servers import install
from _replicas import FIRST_THREE, Cluster, Processes, appending, ask, default_loadgen, until
from _server import unshared

PORT = 6379
SENTINEL_PORT = 26379
# Shorter gaps between writes are not reported. If a round has no reported gap, this value is used as its result.
GAP_SECONDS_MIN = 0.003
LOAD = f"--sentinel mymaster --rate 2k --timeout 100ms --outage {GAP_SECONDS_MIN * 1000:.0f}ms"
# The fault lasts this much longer than the election, so that the clients find the new leader first.
LINGER_SECONDS = 0.4
VALKEY_OPTIONS = "--appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --protected-mode no"
HEALTHY_FLAGS = [b"master", b"slave", b"slave", b"sentinel", b"sentinel"]
SENTINEL_CONFIG = """port {port}
sentinel monitor mymaster {primary} 6379 2
sentinel down-after-milliseconds mymaster {down_after_ms}
sentinel failover-timeout mymaster {failover_timeout_ms}
"""


class Valkey(Processes):
    """A server and a Sentinel on each machine, with the methods of `Cluster` that a round needs."""

    def __init__(self, down_after_ms: int):
        self.program = install("valkey-server", "9.1.0")
        self.down_after_ms = down_after_ms
        self.primary = 1

    def form(self) -> None:
        for node in FIRST_THREE:
            self.data(node).mkdir()
            self.start(node)
        # A Sentinel that starts before the replicas have connected would find them only ten seconds later.
        until(self.has_replicas, "the replicas")
        times = {"down_after_ms": self.down_after_ms, "failover_timeout_ms": 3 * self.down_after_ms}
        for node in FIRST_THREE:
            config = self.folder / f"sentinel-{node}.conf"
            config.write_text(SENTINEL_CONFIG.format(port=SENTINEL_PORT, primary=host(self.primary), **times))
            self.spawn(f"sentinel-{node}", [*inside(node), self.program, config, "--sentinel"])
        self.settle()

    def start(self, node: int) -> None:
        command = [*inside(node), self.program, "--dir", self.data(node), "--save", "", *VALKEY_OPTIONS.split()]
        self.spawn(node, command + ([] if node == self.primary else ["--replicaof", host(self.primary), PORT]))

    def leader(self, among: list[int]) -> int:
        """Waits until the Sentinels of these machines agree on one of them."""

        def find() -> int | None:
            words = ["SENTINEL", "get-master-addr-by-name", "mymaster"]
            named = {ask((host(node), SENTINEL_PORT), *words)[0].decode() for node in among}
            return next((node for node in among if named == {host(node)}), None)

        self.primary = until(find, "a primary")
        return self.primary

    def has_replicas(self) -> bool:
        return ask((host(self.primary), PORT), "INFO", "replication").count(b"state=online") == 2

    def is_monitored(self, node: int) -> bool:
        """Whether a Sentinel sees all servers and Sentinels as healthy, and no failover is in progress."""
        flags = []
        for words in (["masters"], ["replicas", "mymaster"], ["sentinels", "mymaster"]):
            flags += [each[each.index(b"flags") + 1] for each in ask((host(node), SENTINEL_PORT), "SENTINEL", *words)]
        # The flag master_down only records another Sentinel's last opinion, and remains after a failover.
        return [each.removesuffix(b",master_down") for each in flags] == HEALTHY_FLAGS

    def settle(self) -> int:
        def is_settled() -> bool:
            primary = self.leader(FIRST_THREE)
            # The Sentinels would demote the old primary only after several seconds, in which it would lose more writes.
            for node in set(FIRST_THREE) - {primary}:
                if ask((host(node), PORT), "ROLE")[0] == b"master":
                    ask((host(node), PORT), "REPLICAOF", host(primary), PORT)
            return self.has_replicas() and all(map(self.is_monitored, FIRST_THREE))

        until(is_settled, "the replicas and the Sentinels")
        return self.primary


def stopped_by(number: int) -> Callable:
    @contextlib.contextmanager
    def stopped(servers: Cluster | Valkey, node: int) -> Iterator[None]:
        servers.kill(node, number)
        yield
        servers.start(node)

    return stopped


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


# For each fault: its description, and a context in which the leader has the fault.
FAULTS = {
    "kill": ("`kill -9`", stopped_by(signal.SIGKILL)),
    "silence": ("silent partition", unplugged),
    "split": ("partition that clients cross", cut_from_peers),
    "term": ("SIGTERM", stopped_by(signal.SIGTERM)),
}


def measure(servers: Cluster | Valkey, fault: Callable, rounds: int, loadgen: str, port: int) -> str:
    """Returns the cells of one row of the table."""
    periods = []
    with appending(loadgen, [f"{host(node)}:{port}" for node in FIRST_THREE], LOAD) as report:
        for _ in range(rounds):
            servers.settle()
            # The delay is random, so that the fault does not always occur at the same point of the servers' timer
            # cycles.
            time.sleep(random.uniform(0.2, 0.4))
            leader = servers.leader(FIRST_THREE)
            start = time.time()
            with fault(servers, leader):
                servers.leader([node for node in FIRST_THREE if node != leader])
                time.sleep(LINGER_SECONDS)
                periods.append((start, time.time()))
        servers.settle()
    gaps = [(outage["start_unix"], outage["seconds"]) for outage in report["outages"]]
    times = sorted(
        max((length for at, length in gaps if at < end and at + length > start), default=GAP_SECONDS_MIN)
        for start, end in periods
    )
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
    systems = [
        ("dht", Cluster(arguments.dht, has_namespaces=True), arguments.rounds, PORT),
        ("Valkey", Valkey(arguments.down_after_ms), arguments.valkey_rounds, SENTINEL_PORT),
    ]
    unshared()
    loadgen = arguments.loadgen or default_loadgen(arguments.dht)
    print(f"loadgen: {LOAD}\nValkey 9.1.0: {VALKEY_OPTIONS}")
    print(f"Sentinel: quorum 2, down-after-milliseconds {arguments.down_after_ms}, failover-timeout three times that\n")
    print("| fault | server | rounds | median, ms | p99 | maximum | acknowledged appends lost | history |")
    print("|---|---|--:|--:|--:|--:|--:|---|")
    with network(FIRST_THREE):
        for description, fault in map(FAULTS.get, arguments.fault or FAULTS):
            for name, servers, rounds, port in systems:
                if rounds > 0:
                    with servers:
                        servers.form()
                        cells = measure(servers, fault, rounds, loadgen, port)
                    print(f"| {description} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
