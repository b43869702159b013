"""Runs a dht with several shards as real processes, and administers it with the SHARDING command."""

import json
import random
import shutil
from collections.abc import Iterable

from _replicas import WAIT_SECONDS_MAX, Cluster, ask, until

REMOVED_STATUS = 2


class ShardedCluster(Cluster):
    def __enter__(self):
        self.shards: dict[str, list[int]] = {}
        return super().__enter__()

    def add_shard(self, name: str, nodes: Iterable[int]) -> None:
        self.shards[name] = list(nodes)
        for node in self.shards[name]:
            self.add(node, next(iter(self.addresses), None), "--shard", name)

    def remove_shard(self, name: str) -> None:
        """Removes a drained shard, waits for its nodes to exit, and deletes their data."""
        nodes = self.shards.pop(name)

        def have_exited() -> bool:
            ask(self.any_address(), "SHARDING", "REMOVE", name)
            return all(self.processes[node].poll() is not None for node in nodes)

        until(have_exited, f"the exit of shard {name}")
        for node in nodes:
            assert self.processes.pop(node).returncode == REMOVED_STATUS, f"node {node} has failed"
            del self.addresses[node]
            shutil.rmtree(self.data(node))

    def any_address(self) -> tuple[str, int]:
        return self.addresses[random.choice([node for nodes in self.shards.values() for node in nodes])]

    def sharding(self, *words: object) -> dict:
        """Repeats a subcommand on random nodes until it succeeds, and returns the reply."""

        def attempt() -> dict | None:
            self.check_running()
            reply = ask(self.any_address(), "SHARDING", *words)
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

    def await_end(self, plan: dict, seconds_max: float = WAIT_SECONDS_MAX) -> dict:
        """Waits until the operation of a plan has ended, and returns its final status."""

        def ended() -> dict | None:
            last = self.sharding("STATUS")["last_operation"]
            return last if last and last["id"] >= (plan["id"] or 0) else None

        return until(ended, f"the end of {plan}", seconds_max)
