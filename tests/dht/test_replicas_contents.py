"""Checks that Redis and Valkey have exactly the data of the dht that they follow, after the episodes of workload.py.

--full runs more seeds. The tests with `short` in their names have only a few families of commands, so that CI can run them.
"""

import contextlib

import pytest
from support.programs import DHT
from support.redis_server import Redis
from support.timeouts import SLOW_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import Cluster, ask
from dht.compare.all_requests import FAMILIES
from dht.replicaof import await_same_offset, follow, info
from dht.server import Server
from dht.workload import check_same, commands_of, episodes

VALKEY = ("valkey-server", "9.1.0")
FULL_ROUNDS = 10
FEW_FAMILIES = ["stream", "script"]


def disturb(number, replica, primary):
    """Cuts the link, or makes the replica ask for a snapshot. The next episode then runs while it synchronizes."""
    if number % 6 == 1:
        ask(replica, "CLIENT", "KILL", "TYPE", "master")
    elif number % 6 == 4:
        ask(replica, "REPLICAOF", "NO", "ONE")
        ask(replica, "REPLICAOF", *primary)


def check_with_16_threads(program, durability, folder, monkeypatch, rounds, families):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "16")
    options = ["--data", folder, "--durability", durability, "--spread", "always", "--repl-backlog-size", "64mb"]
    with Server(*options) as dht, Redis(program, hz=100) as redis:
        follow(redis.resp, dht.resp)
        for seed in range(rounds):
            for number, episode in enumerate(episodes(dht.resp, commands_of(redis.resp), seed, families)):
                await_same_offset(redis.resp, dht.resp)
                check_same(dht.resp, redis.resp, episode)
                disturb(number, redis.resp, dht.resp)
        assert info(dht.resp, "stats")["sync_partial_ok"] != "0"
        # A new snapshot would hide a change that cannot be translated.
        assert "Redis has no commands" not in dht.log()


@pytest.mark.parametrize("durability", ["memory", "sync"])
def test_a_replica_of_a_node_with_16_threads_has_its_data(reference, durability, tmp_path, monkeypatch, full):
    check_with_16_threads(reference.program, durability, tmp_path, monkeypatch, FULL_ROUNDS if full else 1, FAMILIES)


def test_redis_has_the_data_of_16_threads_after_a_short_workload(redis_7_4, tmp_path, monkeypatch):
    check_with_16_threads(redis_7_4, "sync", tmp_path, monkeypatch, 1, FEW_FAMILIES)


@pytest.mark.parametrize("reference", [VALKEY], ids=["valkey"], indirect=True)
def test_valkey_has_the_data_after_a_short_workload_with_a_failover(reference):
    with Cluster(DHT, *SLOW_ELECTIONS, "--spread", "always") as cluster, Redis(reference.program, hz=100) as valkey:
        leader = cluster.form()
        node = cluster.followers()[0]
        primary = cluster.addresses[node]
        follow(valkey.resp, primary)
        for number, episode in enumerate(episodes(primary, commands_of(valkey.resp), families=FEW_FAMILIES)):
            await_copy(cluster, node, valkey.resp, episode)
            check_same(cluster.addresses[leader], valkey.resp, episode)
            if number == 0:
                cluster.kill(leader)
                cluster.leader()
                cluster.transfer(leader := node)
        assert info(primary, "stats")["sync_full"] == "1"


@pytest.mark.parametrize("reference", [VALKEY], indirect=True)
def test_the_replicas_of_all_nodes_have_the_data_through_failovers(reference, redis_7_4, monkeypatch, full):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "4")
    with Cluster(DHT, *SLOW_ELECTIONS, "--spread", "always") as cluster, contextlib.ExitStack() as stack:
        cluster.form()
        programs = {1: reference.program, 2: redis_7_4, 3: reference.program}
        replicas = {node: stack.enter_context(Redis(program, hz=100)).resp for node, program in programs.items()}
        for node, replica in replicas.items():
            follow(replica, cluster.addresses[node])
        entry = cluster.addresses[3]
        for seed in range(FULL_ROUNDS if full else 1):
            for number, episode in enumerate(episodes(entry, commands_of(replicas[2]), seed)):
                leader = cluster.leader()
                for node, replica in replicas.items():
                    await_copy(cluster, node, replica, f"{seed} {number}")
                # Comparisons take most of the time, so the replicas take turns until the last episodes.
                is_last = episode.startswith(("rare", "eviction"))
                for node in replicas if full or is_last else [number % 3 + 1]:
                    check_same(cluster.addresses[leader], replicas[node], f"node {node}, {episode}")
                if number % 8 == 1:
                    cluster.transfer(cluster.followers()[0])
                elif number % 8 == 3:
                    cluster.kill(leader)
                    cluster.leader()
                    cluster.start(leader)
                    cluster.settle()
                if episode.startswith("rare"):
                    # The next episode reads the count of evictions from the entry node.
                    cluster.transfer(3)
                for node, replica in replicas.items():
                    disturb(number + node, replica, cluster.addresses[node])


def await_copy(cluster, node, replica, mark):
    assert cluster.ask(node, "SET", "mark", mark) == b"OK"
    until(lambda: ask(replica, "GET", "mark") == mark.encode(), f"the replica of node {node}")
