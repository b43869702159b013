"""Tests that a service manager does not restart a removed node for ever.

The packaged unit names an exit status after which systemd does not restart a program. A node must exit with that status
when it learns of its removal, and on every later start.
"""

import re

from support.programs import ROOT
from support.waiting import until


def expect_final_exit(nodes, name):
    unit = (ROOT / "scripts/packages/units/common").read_text()
    [final_status] = map(int, re.findall(r"^RestartPreventExitStatus=(\d+)$", unit, re.MULTILINE))
    assert nodes.expect_exit(name, "has been removed") == final_status


def expect_final_starts(nodes, names, options):
    for name in names:
        nodes.serve(name, *nodes.options, *options.split())
    for name in names:
        expect_final_exit(nodes, name)


def test_a_removed_member_stays_down(nodes):
    nodes.form_with_data()
    for name in "de":
        nodes.add(name, "a")
    numbers = nodes.expect_members(*"abcde")
    nodes.administer("a", f"remove {numbers['d']}")
    expect_final_exit(nodes, "d")
    nodes.kill("e")
    nodes.administer("a", f"remove {numbers['e']}")
    for options in (nodes.joining("a"), "--key-file key"):
        expect_final_starts(nodes, "de", options)


def test_the_nodes_of_a_removed_shard_stay_down(nodes):
    nodes.add_to_shard("a1", None)
    for name in ("b1", "b2", "b3"):
        nodes.add_to_shard(name, "a1")
    nodes.expect_shards("a1", "b1", "b2", "b3")
    # A node can learn of the removal only if it has stored the shard map, as every voter has.
    until(lambda: nodes.sharding("a1", "STATUS")["shards"][1]["tolerated_failures"], "three voters")
    nodes.kill("b3")
    nodes.sharding("a1", "REMOVE b")
    for name in ("b1", "b2"):
        expect_final_exit(nodes, name)
    for options in (f"{nodes.joining('a1')} --shard b", "--key-file key"):
        expect_final_starts(nodes, ["b1", "b2", "b3"], options)


def test_the_compose_file_limits_the_restarts_of_nodes():
    """Docker cannot exempt an exit status from restarts."""
    text = (ROOT / "scripts/container/compose.yaml").read_text()
    nodes = [service for service in re.split(r"^  (?=\S)", text, flags=re.MULTILINE) if "--key-file" in service]
    assert nodes and all(re.search(r"^    restart: on-failure:\d+$", node, re.MULTILINE) for node in nodes), nodes
