"""Runs replicated clusters of dht and of Valkey, behind the same methods."""

import json
import signal
from ipaddress import ip_address
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from support.ports import own_host
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from benchmarks.testbed import Address, Testbed, ask, await_start

THREE = (1, 2, 3)
# Each node of dht has its own address, so all can use the same port.
DHT_PORT = 4379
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
sentinel down-after-milliseconds mymaster 1000
sentinel failover-timeout mymaster 3000
"""


class Cluster:
    """Numbered nodes with a data directory each. A subclass adds `form`, `start`, `leader` and `settle`."""

    def __init__(self, bed: Testbed) -> None:
        self.bed = bed
        self.folder = Path(mkdtemp(dir=bed.folder))
        self.addresses: dict[int, Address] = {}
        # The addresses that answer Sentinel's commands. The nodes of dht answer them by themselves.
        self.sentinels = self.addresses
        self.processes: dict[int, Process] = {}

    def data(self, node: int) -> Path:
        folder = self.folder / f"data-{node}"
        folder.mkdir(exist_ok=True)
        return folder

    def kill(self, node: int, number: signal.Signals) -> None:
        self.processes[node].send_signal(number)
        self.processes[node].wait(WAIT_SECONDS_MAX)


class Dht(Cluster):
    """Nodes of dht with the default timeouts, unlike the clusters of the tests."""

    def __init__(self, bed: Testbed) -> None:
        super().__init__(bed)
        self.options: dict[int, list[Any]] = {}
        # The founder with the lowest address creates the cluster.
        self.founders = dict(zip(THREE, sorted((own_host() for _ in THREE), key=ip_address), strict=True))

    def form(self) -> None:
        for node in THREE:
            self.add(node)

    def add(self, node: int, *options: object) -> None:
        """Starts a new node. The first three nodes form the cluster, and later nodes join them."""
        join = ",".join(f"{host}:{DHT_PORT}" for host in self.founders.values())
        self.addresses[node] = (self.founders.get(node) or own_host(), DHT_PORT)
        self.options[node] = [*options, "--join", join]
        self.start(node)

    def start(self, node: int) -> None:
        command = [self.bed.tools["dht"], "serve", "--listen", self.addresses[node][0], "--port", DHT_PORT]
        command += ["--data", self.data(node), "--key-file", self.bed.cluster_key, *self.options[node]]
        self.processes[node] = self.bed.serve(command)
        await_start(self.processes[node], lambda: ask(self.addresses[node], "PING"))

    def query(self, node: int, *words: object) -> dict[str, Any]:
        """Repeats a command whose reply is JSON, until the node is able to answer it."""

        def attempt() -> dict[str, Any] | None:
            reply = ask(self.addresses[node], *words)
            assert reply.startswith((b"{", b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING")), f"{words} has failed: {reply}"
            return json.loads(reply) if reply.startswith(b"{") else None

        return until(attempt, f"a reply to {words}")

    def leader(self, among: tuple[int, ...]) -> int:
        """Waits until one of the nodes in `among` is the leader. If several claim to be, the newest term wins."""

        def find() -> int | None:
            statuses = {node: self.query(node, "REPLICATION", "STATUS") for node in among}
            terms = {node: status["term"] for node, status in statuses.items() if status["leader"] == status["node"]}
            return max(terms, key=lambda node: terms[node], default=None)

        return until(find, "a leader")

    def settle(self) -> int:
        """Waits until all three nodes have caught up, vote and accept writes. Returns the leader."""

        def status() -> dict[str, Any]:
            return self.query(self.leader(THREE), "REPLICATION", "STATUS")

        def is_settled(member: dict[str, Any]) -> bool:
            return member["role"] in ("leader", "follower") and member["reachable"] and member["index"] >= committed

        committed = status()["committed"]
        until(lambda: sum(map(is_settled, status()["members"])) == len(THREE), "all members to catch up")
        until(lambda: all(ask(at, "SET", "probe", 1) == b"OK" for at in self.addresses.values()), "a write")
        return self.leader(THREE)


class Valkey(Cluster):
    """A primary and two replicas, each with a Sentinel."""

    def __init__(self, bed: Testbed) -> None:
        super().__init__(bed)
        self.addresses = {node: ("127.0.0.1", bed.port()) for node in THREE}
        self.sentinels = {node: ("127.0.0.1", bed.port()) for node in THREE}
        self.primary = 1

    def form(self) -> None:
        for node in THREE:
            self.start(node)
        # A Sentinel that starts before the replicas have connected would find them only ten seconds later.
        until(self.has_replicas, "the replicas")
        for node in THREE:
            config = SENTINEL_CONFIG.format(own=self.sentinels[node], primary=self.addresses[1])
            self.bed.serve([self.bed.tools["Valkey"], "config", "--sentinel"], files={"config": config})

    def start(self, node: int) -> None:
        command = [self.bed.tools["Valkey"], "--dir", self.data(node), "--save", "", *VALKEY_OPTIONS.split()]
        command += ["--bind", self.addresses[node][0], "--port", self.addresses[node][1]]
        command += [] if node == self.primary else ["--replicaof", *self.addresses[self.primary]]
        self.processes[node] = self.bed.serve(command)

    def leader(self, among: tuple[int, ...]) -> int:
        """Waits until the Sentinels of the nodes in `among` agree on a primary in `among`. Returns the primary."""

        def find() -> int | None:
            words = ["SENTINEL", "get-master-addr-by-name", "mymaster"]
            ports = {int(ask(self.sentinels[node], *words)[1]) for node in among}
            return next((node for node in among if ports == {self.addresses[node][1]}), None)

        self.primary = until(find, "a primary")
        return self.primary

    def has_replicas(self) -> bool:
        info: bytes = ask(self.addresses[self.primary], "INFO", "replication")
        return info.count(b"state=online") == 2

    def is_monitored(self, node: int) -> bool:
        """Whether a Sentinel sees all servers and Sentinels as healthy, and no failover is in progress."""
        flags = []
        for words in (["masters"], ["replicas", "mymaster"], ["sentinels", "mymaster"]):
            flags += [each[each.index(b"flags") + 1] for each in ask(self.sentinels[node], "SENTINEL", *words)]
        # The flag master_down only records another Sentinel's last opinion, and remains after a failover.
        return [each.removesuffix(b",master_down") for each in flags] == HEALTHY_FLAGS

    def settle(self) -> int:
        def is_settled() -> bool:
            primary = self.leader(THREE)
            # Demote the old primary at once. The Sentinels would take several seconds to do so. Until then, the old
            # primary would accept more writes, which would be lost.
            for node in set(THREE) - {primary}:
                if ask(self.addresses[node], "ROLE")[0] == b"master":
                    ask(self.addresses[node], "REPLICAOF", *self.addresses[primary])
            return self.has_replicas() and all(map(self.is_monitored, THREE))

        until(is_settled, "the replicas and the Sentinels")
        return self.primary
