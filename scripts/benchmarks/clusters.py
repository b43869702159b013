"""Runs Valkey with replicas and Sentinels, and measures the outages of that group or of a dht cluster."""

import contextlib
import random
import time
from collections.abc import Callable, Iterator

from dht.cluster.replicas import FIRST_THREE, Cluster, Processes, appending, ask
from support.namespaces import host, inside
from support.ports import claim
from support.waiting import until

# loadgen reports a gap between writes only if the gap is at least this long. If loadgen reports no gap for a round,
# this value is used as the round's result.
GAP_SECONDS_MIN = 0.003
LOAD = f"--sentinel mymaster --rate 2k --timeout 100ms --outage {GAP_SECONDS_MIN * 1000:.0f}ms"
# The fault lasts this much longer than the election, so that the clients find the new leader before the fault ends.
LINGER_SECONDS = 0.4
# Automatic rewrites of the append-only file are disabled, because they run in a child process, whose CPU time would not
# be counted.
VALKEY_OPTIONS = (
    "--appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0 "
    "--repl-diskless-sync-delay 0 --protected-mode no"
)
HEALTHY_FLAGS = [b"master", b"slave", b"slave", b"sentinel", b"sentinel"]
SENTINEL_CONFIG = """bind {own[0]}
port {own[1]}
sentinel monitor mymaster {primary[0]} {primary[1]} 2
sentinel down-after-milliseconds mymaster {down_after_ms}
sentinel failover-timeout mymaster {failover_timeout_ms}
"""


class Valkey(Processes):
    """A Valkey server and a Sentinel on each of three machines. `outages` can use it in place of a `Cluster`."""

    def __init__(self, program: str, down_after_ms: int = 1000, has_namespaces: bool = False):
        self.program = program
        self.prefixes = {node: inside(node) if has_namespaces else [] for node in FIRST_THREE}
        self.addresses = {node: (host(node) if has_namespaces else "127.0.0.1", claim()) for node in FIRST_THREE}
        self.sentinels = {node: (address[0], claim()) for node, address in self.addresses.items()}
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
            config.write_text(SENTINEL_CONFIG.format(own=self.sentinels[node], primary=self.addresses[1], **times))
            self.spawn(f"sentinel-{node}", [*self.prefixes[node], self.program, config, "--sentinel"])
        self.settle()

    def start(self, node: int) -> None:
        command = [*self.prefixes[node], self.program, "--dir", self.data(node), "--save", "", *VALKEY_OPTIONS.split()]
        command += ["--bind", self.addresses[node][0], "--port", self.addresses[node][1]]
        self.spawn(node, command + ([] if node == self.primary else ["--replicaof", *self.addresses[self.primary]]))

    def leader(self, among: list[int]) -> int:
        """Waits until the Sentinels on the machines in `among` agree on a primary in `among`. Returns the primary."""

        def find() -> int | None:
            words = ["SENTINEL", "get-master-addr-by-name", "mymaster"]
            ports = {int(ask(self.sentinels[node], *words)[1]) for node in among}
            return next((node for node in among if ports == {self.addresses[node][1]}), None)

        self.primary = until(find, "a primary")
        return self.primary

    def has_replicas(self) -> bool:
        return ask(self.addresses[self.primary], "INFO", "replication").count(b"state=online") == 2

    def is_monitored(self, node: int) -> bool:
        """Whether a Sentinel sees all servers and Sentinels as healthy, and no failover is in progress."""
        flags = []
        for words in (["masters"], ["replicas", "mymaster"], ["sentinels", "mymaster"]):
            flags += [each[each.index(b"flags") + 1] for each in ask(self.sentinels[node], "SENTINEL", *words)]
        # The flag master_down only records another Sentinel's last opinion, and remains after a failover.
        return [each.removesuffix(b",master_down") for each in flags] == HEALTHY_FLAGS

    def settle(self) -> int:
        def is_settled() -> bool:
            primary = self.leader(FIRST_THREE)
            # Demote the old primary at once. The Sentinels would take several seconds to do so. Until then, the old
            # primary would accept more writes, which would be lost.
            for node in set(FIRST_THREE) - {primary}:
                if ask(self.addresses[node], "ROLE")[0] == b"master":
                    ask(self.addresses[node], "REPLICAOF", *self.addresses[primary])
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


def outages(servers: Cluster | Valkey, fault: Callable, rounds: int, loadgen: str) -> tuple[list[float], dict]:
    """Applies `fault` to the leader once per round, while loadgen writes.

    Returns a sorted list and the report of loadgen. For each round, the list has the longest gap between acknowledged
    writes, in seconds.
    """
    sentinels = servers.sentinels if isinstance(servers, Valkey) else servers.addresses
    periods = []
    with appending(loadgen, ["{}:{}".format(*address) for address in sentinels.values()], LOAD) as report:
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
    _, last_end = periods[-1]
    for outage in report["outages"]:
        assert outage["recovered"] or outage["start_unix"] >= last_end, f"writes never resumed after a fault: {outage}"
    gaps = [(outage["start_unix"], outage["seconds"]) for outage in report["outages"]]
    times = sorted(
        max((length for at, length in gaps if at < end and at + length > start), default=GAP_SECONDS_MIN)
        for start, end in periods
    )
    return times, report
