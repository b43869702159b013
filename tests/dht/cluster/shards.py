"""Runs a dht with several shards as real processes, and administers it with the SHARDING command."""

import json
import random
import shutil
from collections.abc import Iterable
from typing import Self

from support.resp import Wire, decoded, encoded
from support.waiting import until

from dht.cluster.replicas import PORT, Cluster, Node, ask

REMOVED_STATUS = 2
CLUSTER_PORT = PORT + 1


def stream(*lines: str) -> bytes:
    return b"".join(encoded(line.encode().split()) for line in lines)


def pipeline(wire: Wire, *lines: str) -> list:
    wire.send(stream(*lines))
    return [decoded(wire.reply()) for _ in lines]


class ShardedCluster(Cluster):
    def __enter__(self) -> Self:
        self.shards: dict[str, list[Node]] = {}
        return super().__enter__()

    def add_shard(self, name: str, nodes: Iterable[Node]) -> None:
        self.shards[name] = list(nodes)
        for node in self.shards[name]:
            self.add(node, next(iter(self.addresses), None), "--shard", name)

    def launch(self, node: Node, shard: str, *options: object) -> None:
        """Starts a node, and waits until it serves keys and is known to all other nodes.

        The first node of the cluster is started with its own address in `--join`.
        """
        self.shards.setdefault(shard, []).append(node)
        self.add(node, next(iter(self.addresses), node), "--shard", shard, *options)
        until(lambda: self.check_running() or self.ask(node, "GET", "absent") is None, f"node {node}")
        self.await_agreement()

    def remove_shard(self, name: str) -> None:
        """Removes a drained shard, waits for its nodes to exit, and deletes their data."""
        nodes = self.shards.pop(name)

        def have_exited() -> bool:
            ask(self.any_address(), "SHARDING", "REMOVE", name)
            return all(self.processes[node].poll() is not None for node in nodes)

        until(have_exited, f"the exit of shard {name}")
        for node in nodes:
            assert self.await_exit(node) == REMOVED_STATUS, f"node {node} has failed"
            del self.addresses[node]
            shutil.rmtree(self.data(node))

    def any_address(self) -> tuple[str, int]:
        return self.addresses[random.choice([node for nodes in self.shards.values() for node in nodes])]

    def at(self, node: Node, port: int = CLUSTER_PORT) -> tuple[str, int]:
        return self.addresses[node][0], port

    def sharding(self, *words: object, node: Node | None = None) -> dict:
        """Sends a SHARDING subcommand until it succeeds, and returns the reply. `node` defaults to a random node."""

        def attempt() -> dict | None:
            self.check_running()
            reply = ask(self.addresses[node] if node else self.any_address(), "SHARDING", *words)
            assert reply.startswith((b"{", b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING")), (words, reply)
            return json.loads(reply) if reply.startswith(b"{") else None

        return until(attempt, f"a reply to SHARDING {words}")

    def await_shards(self) -> None:
        """Waits until every shard has a leader and all its voters."""
        expected = {name: (len(nodes) - 1) // 2 for name, nodes in self.shards.items()}

        def are_healthy() -> bool:
            shards = self.sharding("STATUS")["shards"]
            return {shard["name"]: shard["tolerated_failures"] for shard in shards if shard["leader"]} == expected

        until(are_healthy, "all shards to be healthy")

    def await_end(self, plan: dict) -> dict:
        """Waits until the operation that carries out `plan` has ended, and returns the operation's final status."""

        def ended() -> dict | None:
            last = self.sharding("STATUS")["last_operation"]
            return last if last and last["id"] >= (plan["id"] or 0) else None

        return until(ended, f"the end of {plan}")

    def await_agreement(self) -> None:
        """Waits until the running nodes have the same slot map, and each sees all leaders and all other nodes."""

        def is_complete(status: dict) -> bool:
            members = [member for shard in status["shards"] if shard["leader"] for member in shard["members"]]
            return sum(member["reachable"] for member in members) == len(self.processes)

        def agree() -> bool:
            statuses = [self.sharding("STATUS", node=node) for node in self.processes]
            return len({status["epoch"] for status in statuses}) == 1 and all(map(is_complete, statuses))

        until(agree, "all nodes to agree on the map")

    def move(self, node: Node, *words: object) -> None:
        """Requests a rebalance or a drain through a node, and waits until all nodes know that it has ended."""
        plan = self.sharding(*words, "CONFIRM", node=node)
        assert self.await_end(plan)["id"] == plan["id"], plan
        self.await_agreement()
