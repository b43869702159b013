"""Tests how real node processes create, join and leave shards.

The first letter of a node's name is the name of its shard.
"""

import shutil

from support.timeouts import STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.members import OperatedCluster

KEYS = 60


def operate(nodes, name, words):
    """Runs a rebalance or a drain to its end, and returns its plan of slot moves."""
    plan = nodes.sharding(name, f"{words} CONFIRM")
    until(lambda: (nodes.sharding(name, "STATUS")["last_operation"] or {}).get("id") == plan["id"], words)
    return plan


def write_keys(nodes, name):
    for key in range(KEYS):
        assert nodes.request(name, "SET", key, "value") == b"OK"


def count_keys(nodes, name):
    return sum(nodes.request(name, "EXISTS", key) for key in range(KEYS))


def start_two_shards(nodes):
    nodes.add_to_shard("a1", None)
    nodes.add_to_shard("b1", "a1")
    nodes.expect_shards("a1", "b1")


def test_a_second_shard_replaces_the_first():
    # An election in shard b could lose the reply to DRAIN or REMOVE, and a repeated request gets a different reply.
    with OperatedCluster(*STABLE_ELECTIONS) as nodes:
        nodes.add_to_shard("a1", None)
        for name in ("b1", "b2", "b3"):
            nodes.add_to_shard(name, "a1")
        nodes.expect_shards("a1", "b1", "b2", "b3")
        write_keys(nodes, "b2")
        moves = operate(nodes, "b3", "DRAIN a")["moves"]
        assert moves == [{"source": "a", "target": "b", "slots": 16384, "keys": KEYS}]
        assert count_keys(nodes, "a1") == KEYS
        nodes.sharding("b1", "REMOVE a")
        nodes.expect_exit("a1", "shard a has been removed")
        assert nodes.expect_refusal("a1", "--key-file key --shard a", "shard a has been removed") == 2
        assert count_keys(nodes, "b1") == KEYS


def test_a_shard_needs_a_valid_name_and_a_key(nodes):
    for name in ("", "a/b", "_a", "ä", "a" * 64):
        assert nodes.expect_refusal("x", f"--key-file key --shard={name}", "a name has 1 to 63") == 2
    assert b"needs --key-file" in nodes.run("serve", "--port", 0, "--shard", "a", status=2).stderr


def test_a_member_may_change_its_address_but_not_its_shard(nodes):
    start_two_shards(nodes)
    nodes.stop("b1")
    nodes.expect_refusal("b1", f"{nodes.joining('a1')} --shard c", "belongs to shard b")
    nodes.add("b1", None)
    nodes.expect_shards("a1", "b1")
    for name in ("a1", "b1"):
        nodes.stop(name)
        del nodes.hosts[name]
    nodes.add("a1", None)
    nodes.add_to_shard("b1", "a1")
    nodes.expect_shards("a1", "b1")


def test_a_shard_without_disks_is_recovered_only_on_request(nodes):
    start_two_shards(nodes)
    write_keys(nodes, "a1")
    [move] = operate(nodes, "a1", "REBALANCE")["moves"]
    nodes.kill("b1")
    shutil.rmtree(nodes.data("b1"))
    nodes.add_to_shard("b1", "a1", "--port", nodes.addresses["b1"][1])
    nodes.await_log("b1", "if their data are lost")
    nodes.administer("b1", "recover --accept-data-loss")
    nodes.expect_shards("a1", "b1")
    assert count_keys(nodes, "a1") == KEYS - move["keys"]


def test_a_recovered_shard_reports_that_it_waits_for_the_others(nodes):
    start_two_shards(nodes)
    for name in ("a2", "a3"):
        nodes.add_to_shard(name, "a1")
    nodes.administer("a1", f"status --shard a --wait {WAIT_SECONDS_MAX}s")
    write_keys(nodes, "a1")
    nodes.stop("a3")
    operate(nodes, "a1", "REBALANCE")
    for name in ("a1", "a2", "b1"):
        nodes.kill(name)
    nodes.start("a3")
    nodes.await_ready("a3")
    nodes.administer("a3", "recover --accept-data-loss")
    nodes.await_log("a3", "start or recover shard b")
    assert b"Shard a was recovered" in nodes.run("cluster", "status", "--server", nodes.endpoint("a3"), status=1).stdout
    with nodes.connect("a3") as wire:
        for request in ("SET apples 5", "FLUSHALL", "SWAPDB 0 1", "EVAL redis.call('SET','apples',5) 0"):
            assert wire.ask(*request.split()).startswith(b"-TRYAGAIN this shard was recovered"), request
    nodes.start("b1")
    nodes.write("a3", "apples", 7)
    assert nodes.request("b1", "GET", "apples") == b"7"
