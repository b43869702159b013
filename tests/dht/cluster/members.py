"""A cluster for tests in which an operator starts, stops and wipes nodes, and makes mistakes."""

import json
from typing import Self

from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import Cluster

SMALL_LOG = ("--log-segment", "1mb")


class OperatedCluster(Cluster):
    """The nodes have names and choose their own ports. The first node creates the cluster key in the file `key`."""

    def __init__(self, *options: object) -> None:
        super().__init__(DHT, *SMALL_LOG, *options, port=0)

    def __enter__(self) -> Self:
        super().__enter__()
        self.key.unlink()
        return self

    def start_with(self, name: str, options: str) -> None:
        """Starts a node without the cluster's key and options, and waits for its READY line."""
        self.serve(name, *SMALL_LOG, *options.split())
        self.addresses[name] = self.listener(name, "resp")

    def joining(self, name: str) -> str:
        return f"--key-file key --join {self.endpoint(name)}"

    def form_with_data(self) -> None:
        """Forms a cluster of the nodes a, b and c. Before that, node `a` runs unreplicated and stores `apples`."""
        self.start_with("a", "")
        self.write("a", "apples", 5)
        self.stop("a")
        self.form("abc")
        self.expect_members(*"abc")

    def write(self, name: str, key: object, value: object = 1) -> None:
        """Waits until a node accepts a write."""
        until(lambda: self.ask(name, "SET", key, value) == b"OK", f"a write through node {name}")

    def expect_members(self, *names: str) -> dict[str, int]:
        """Waits until these nodes form a healthy cluster, and returns their member numbers."""

        def numbers() -> dict[str, int] | None:
            members = json.loads(self.administer(names[0], f"status --json --wait {WAIT_SECONDS_MAX}s"))["members"]
            if sorted(member["address"] for member in members) != sorted(map(self.endpoint, names)):
                return None
            by_address = {member["address"]: member["node"] for member in members}
            return {name: by_address[self.endpoint(name)] for name in names}

        return until(numbers, f"the members {names}")

    def expect_data(self, name: str) -> None:
        """Makes the node the leader, so that it reads from its own copy of the data, and checks that copy."""
        self.transfer(name)
        assert self.request(name, "GET", "apples") == b"5"

    def request(self, name: str, *words: object) -> object:
        """Waits until a node is able to execute a request, and returns the reply."""

        def attempt() -> list[object]:
            reply = self.ask(name, *words)
            is_early = isinstance(reply, bytes) and reply.startswith((b"CLUSTERDOWN", b"TRYAGAIN", b"LOADING"))
            return [] if is_early else [reply]

        return until(attempt, f"a reply to {words}")[0]

    def expect_exit(self, name: str, reason: str) -> int:
        status = self.await_exit(name)
        assert status > 0 and reason in self.logged(name)
        return status

    def expect_refusal(self, name: str, options: str, reason: str) -> int:
        self.serve(name, *SMALL_LOG, *options.split())
        return self.expect_exit(name, reason)

    def sharding(self, name: str, line: str) -> dict:
        return json.loads(self.request(name, "SHARDING", *line.split()))

    def add_to_shard(self, name: str, through: str | None, *options: object) -> None:
        """Adds a node to the shard that is named after the first letter of the node's name."""
        self.add(name, through, "--shard", name[0], *options)

    def expect_shards(self, *names: str) -> None:
        """Waits until each of these nodes reports that they are the only members, and that each shard has a leader."""
        expected = sorted((name[0], self.endpoint(name)) for name in names)

        def is_complete(name: str) -> bool:
            shards = [shard for shard in self.sharding(name, "STATUS")["shards"] if shard["leader"]]
            return sorted((shard["name"], node["address"]) for shard in shards for node in shard["members"]) == expected

        until(lambda: all(map(is_complete, names)), f"the nodes {names}")
