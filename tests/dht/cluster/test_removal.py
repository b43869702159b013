"""Tests that a service manager does not restart a removed node for ever.

    replicated_removal.py DHT

The packaged unit names an exit status after which systemd does not restart a program. A node must exit with that status
when it learns of its removal, and on every later start.
"""

import pathlib
import re

from support.waiting import until

from dht.cluster.members import SECONDS_MAX, Machine, run_all
from dht.cluster.test_shards import expect_shards, join, sharding

TREE = pathlib.Path(__file__).resolve().parents[2]
UNIT = (TREE / "scripts/packages/units/common").read_text()
[FINAL_STATUS] = map(int, re.findall(r"^RestartPreventExitStatus=(\d+)$", UNIT, re.MULTILINE))


def expect_final_exit(machine: Machine, name: str) -> None:
    machine.expect_exit(name, "has been removed")
    assert machine.processes[name].wait(SECONDS_MAX) == FINAL_STATUS


def expect_final_starts(machine: Machine, names: list[str], options: str) -> None:
    for name in names:
        machine.launch(name, options)
    for name in names:
        expect_final_exit(machine, name)


def a_removed_member_stays_down(machine: Machine) -> None:
    machine.start_three()
    for name in "de":
        machine.start(name, machine.joining("a"))
    numbers = machine.expect_members(*"abcde")
    machine.cluster("a", f"remove {numbers['d']}")
    expect_final_exit(machine, "d")
    machine.kill("e")
    machine.cluster("a", f"remove {numbers['e']}")
    for options in (machine.joining("a"), "--key-file key"):
        expect_final_starts(machine, ["d", "e"], options)


def the_nodes_of_a_removed_shard_stay_down(machine: Machine) -> None:
    machine.start("a1", "--key-file key --shard a")
    for name in ("b1", "b2", "b3"):
        join(machine, name, "a1")
    expect_shards(machine, "a1", "b1", "b2", "b3")
    # A node can learn of the removal only if it has stored the shard map, as every voter has.
    until(lambda: sharding(machine, "a1", "STATUS")["shards"][1]["tolerated_failures"], "three voters")
    machine.kill("b3")
    sharding(machine, "a1", "REMOVE b")
    for name in ("b1", "b2"):
        expect_final_exit(machine, name)
    for options in (f"{machine.joining('a1')} --shard b", "--key-file key"):
        expect_final_starts(machine, ["b1", "b2", "b3"], options)


def the_compose_file_limits_the_restarts_of_nodes(_: Machine) -> None:
    """Docker cannot exempt an exit status from restarts."""
    text = (TREE / "scripts/container/compose.yaml").read_text()
    nodes = [service for service in re.split(r"^  (?=\S)", text, flags=re.MULTILINE) if "--key-file" in service]
    assert nodes and all(re.search(r"^    restart: on-failure:\d+$", node, re.MULTILINE) for node in nodes), nodes


if __name__ == "__main__":
    run_all(
        [
            a_removed_member_stays_down,
            the_nodes_of_a_removed_shard_stay_down,
            the_compose_file_limits_the_restarts_of_nodes,
        ]
    )
