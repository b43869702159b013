"""Tests how real node processes create, join and leave shards.

replicated_shards.py DHT [OLDER_DHT]

OLDER_DHT is a version that has replication but no shards. The first letter of a node's name is the name of its shard.
"""

from __future__ import annotations

import json
import pathlib
import shutil
import sys
from typing import Any

import redis
from support.ports import address
from support.processes import stop
from support.waiting import until

from dht.cluster.members import DHT, SECONDS_MAX, Machine, run_all

KEYS = 60


def join(machine: Machine, name: str, seed: str, options: str = "") -> None:
    machine.start(name, f"{machine.joining(seed)} --shard {name[0]} {options}")


def ask(machine: Machine, name: str, words: str) -> Any:
    """Sends a request and returns its reply. Retries after a connection error, CLUSTERDOWN or TRYAGAIN."""

    def attempt() -> list[Any]:
        try:
            return [machine.client(name).execute_command(*words.split())]
        except (redis.ConnectionError, redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError):
            return []

    return until(attempt, f"a reply to {words}")[0]


def sharding(machine: Machine, name: str, words: str) -> Any:
    return json.loads(ask(machine, name, f"SHARDING {words}"))


def expect_shards(machine: Machine, *names: str) -> None:
    """Waits until every node in `names` reports that the members are exactly `names` and each shard has a leader."""
    expected = sorted((name[0], machine.addresses[name]) for name in names)

    def is_complete(name: str) -> bool:
        shards = [shard for shard in sharding(machine, name, "STATUS")["shards"] if shard["leader"]]
        return sorted((shard["name"], node["address"]) for shard in shards for node in shard["members"]) == expected

    until(lambda: all(map(is_complete, names)), f"the nodes {names}")


def expect_log(machine: Machine, name: str, text: str) -> None:
    until(lambda: text in (machine.folder / f"{name}.log").read_text(), f"{text!r} in the log of {name}")


def operate(machine: Machine, name: str, words: str) -> Any:
    """Runs a rebalance or a drain to its end, and returns its plan of slot moves."""
    plan = sharding(machine, name, f"{words} CONFIRM")
    until(lambda: (sharding(machine, name, "STATUS")["last_operation"] or {}).get("id") == plan["id"], words)
    return plan


def write_keys(machine: Machine, name: str) -> None:
    for key in range(KEYS):
        ask(machine, name, f"SET {key} value")


def count_keys(machine: Machine, name: str) -> int:
    return sum(ask(machine, name, f"EXISTS {key}") for key in range(KEYS))


def a_second_shard_replaces_the_first(machine: Machine) -> None:
    # The long timeout avoids elections in shard b. An election could lose the reply to DRAIN or REMOVE. `ask` would
    # then repeat the request, and get a different reply from the one that the test expects.
    timeout = "--election-timeout 1s"
    machine.start("a1", f"--key-file key --shard a {timeout}")
    for name in ("b1", "b2", "b3"):
        join(machine, name, "a1", timeout)
    expect_shards(machine, "a1", "b1", "b2", "b3")
    write_keys(machine, "b2")
    assert operate(machine, "b3", "DRAIN a")["moves"] == [{"source": "a", "target": "b", "slots": 16384, "keys": KEYS}]
    assert count_keys(machine, "a1") == KEYS
    sharding(machine, "b1", "REMOVE a")
    machine.expect_exit("a1", "shard a has been removed")
    machine.expect_refusal("a1", "--key-file key --shard a", "shard a has been removed")
    assert machine.processes["a1"].wait(SECONDS_MAX) == 2
    assert count_keys(machine, "b1") == KEYS


def a_member_may_change_its_address_but_not_its_shard(machine: Machine) -> None:
    for name in ("", "a/b", "_a", "ä", "a" * 64):
        assert "a name has 1 to 63" in machine.run(f"serve --data x --key-file key --shard={name}", status=2)
    assert "needs --key-file" in machine.run("serve --port 0 --shard a", status=2)
    machine.start("a1", "--key-file key --shard a")
    join(machine, "b1", "a1")
    expect_shards(machine, "a1", "b1")
    stop(machine.processes["b1"])
    machine.expect_refusal("b1", f"{machine.joining('a1')} --shard c", "belongs to shard b")
    machine.start("b1")
    expect_shards(machine, "a1", "b1")
    for name in ("a1", "b1"):
        stop(machine.processes[name])
        del machine.hosts[name]
    machine.start("a1")
    join(machine, "b1", "a1")
    expect_shards(machine, "a1", "b1")


def a_shard_without_disks_is_recovered_only_on_request(machine: Machine) -> None:
    machine.start("a1", "--key-file key --shard a")
    join(machine, "b1", "a1")
    expect_shards(machine, "a1", "b1")
    write_keys(machine, "a1")
    [move] = operate(machine, "a1", "REBALANCE")["moves"]
    machine.kill("b1")
    shutil.rmtree(machine.folder / "b1")
    join(machine, "b1", "a1", f"--port {address(machine.addresses['b1'])[1]}")
    expect_log(machine, "b1", "if their data are lost")
    machine.cluster("b1", "recover --accept-data-loss")
    expect_shards(machine, "a1", "b1")
    assert count_keys(machine, "a1") == KEYS - move["keys"]


def a_cluster_grows_once_all_members_are_upgraded(machine: Machine) -> None:
    older = str(pathlib.Path(sys.argv[2]).resolve())
    machine.program = older
    machine.start_three()
    machine.program = DHT
    for name in "abc":
        if name == "c":
            machine.cluster("a", f"transfer {machine.addresses['a']}")
            join(machine, "x1", "b")
            expect_log(machine, "x1", "runs a version without shards, or is unreachable")
        stop(machine.processes[name])
        machine.start(name)
        until(lambda: sharding(machine, "a", "STATUS")["shards"][0]["tolerated_failures"], "three voters")
    expect_log(machine, "x1", "created shard x")
    operate(machine, "c", "DRAIN main")
    assert ask(machine, "x1", "GET apples") == b"5"
    machine.program = older
    machine.start("old", machine.joining("x1"))
    expect_log(machine, "x1", "cannot join, because it runs a version without shards")


TESTS = [
    a_second_shard_replaces_the_first,
    a_member_may_change_its_address_but_not_its_shard,
    a_shard_without_disks_is_recovered_only_on_request,
]

if __name__ == "__main__":
    run_all([*TESTS, a_cluster_grows_once_all_members_are_upgraded] if sys.argv[2:] else TESTS)
