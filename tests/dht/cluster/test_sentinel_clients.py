"""Tests what three replicated nodes report about their roles, and that Sentinel clients follow a failover.

The nodes require a password for access to the data. The clients send no password on their Sentinel connections, which
is the default in their libraries.
"""

import json
import subprocess
from pathlib import Path

import pytest
import redis
from support.programs import DHT
from support.resp import Wire, decoded
from support.timeouts import SLOW_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.history import node_environment
from dht.cluster.replicas import Cluster

PASSWORD = "correct-horse"


@pytest.fixture(scope="module")
def cluster():
    """Three voters. The tests that share them may change the leader."""
    with Cluster(DHT, *SLOW_ELECTIONS, port=0, password=PASSWORD) as three:
        three.form()
        yield three


def roles(cluster):
    """Waits until all nodes see three voters and agree on a leader that accepts requests. Returns the leader first."""

    def find():
        views = [json.loads(cluster.fetch(node, "/replication")[1]) for node in cluster.members]
        seen = [sorted(member["role"] for member in view["members"] if member["reachable"]) for view in views]
        health = {node: cluster.fetch(node, "/healthz/leader")[0] for node in cluster.members}
        is_agreed = seen == [["follower", "follower", "leader"]] * 3 and len({view["leader"] for view in views}) == 1
        return is_agreed and sorted(health.values()) == [200, 503, 503] and sorted(health, key=health.get)

    return until(find, "all nodes to agree on their roles")


def client(cluster, node, password=PASSWORD, **options):
    at = cluster.addresses[node]
    return redis.Redis(*at, password=password, decode_responses=True, socket_timeout=WAIT_SECONDS_MAX, **options)


def sentinel(cluster, protocol):
    options = {"min_other_sentinels": 2, "sentinel_kwargs": {"protocol": protocol}, "password": PASSWORD}
    return redis.Sentinel(list(cluster.addresses.values()), socket_timeout=WAIT_SECONDS_MAX, **options)


def test_nodes_report_their_roles(cluster):
    leader, *followers = roles(cluster)
    host, port = cluster.addresses[leader]
    with client(cluster, leader, protocol=2) as master:
        assert master.set("key", "value") and master.wait(2, 0) == 2
        assert master.execute_command("WAITAOF", 1, 2, 0) == [1, 2]
        role, offset, replicas = master.role()
        assert role == "master" and offset > 0
        assert sorted(replicas) == sorted([*map(str, cluster.addresses[node]), str(offset)] for node in followers)
        assert master.info("replication")["connected_slaves"] == 2
    for node in followers:
        with client(cluster, node, protocol=2) as replica:
            assert replica.role()[:4] == ["slave", host, port, "connected"]
            info = replica.info("replication")
            assert (info["master_port"], info["master_link_status"], info["slave_read_only"]) == (port, "up", 0)
            assert replica.config_get("replicaof") == {"replicaof": f"{host} {port}"}
        assert [cluster.fetch(node, path)[0] for path in ["/healthz", "/healthz/leader"]] == [200, 503]


def test_only_discovery_works_without_a_password(cluster):
    at = cluster.addresses[roles(cluster)[0]]
    with Wire(at) as wire, Wire(at) as user:
        assert dict(decoded(wire.ask("HELLO", 3)))[b"role"] == b"master"
        for request in ["PING", "GET key", "ROLE", "PSUBSCRIBE *", "SUBSCRIBE news", "SENTINEL FAILOVER mymaster"]:
            assert wire.ask(*request.split()).startswith(b"-NOAUTH"), request
        assert decoded(wire.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other")) is None
        assert b"subscribe" in wire.ask("PSUBSCRIBE", "+*")
        user.ask("AUTH", PASSWORD)
        user.ask("PUBLISH", "+15550100", "secret")
        assert wire.ask("PING") == b"+PONG\r\n"
        # StackExchange.Redis recognizes a Sentinel by sending SENTINEL MASTERS and then reading the mode from INFO.
        user.ask("SENTINEL", "MASTERS")
        assert b"redis_mode:sentinel" in user.ask("INFO", "server")


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_discovers_the_nodes(cluster, protocol):
    leader, *followers = map(cluster.addresses.get, roles(cluster))
    sentinels = sentinel(cluster, protocol)
    assert sentinels.discover_master("mymaster") == leader
    assert sorted(sentinels.discover_slaves("mymaster")) == sorted(followers)
    with sentinels.master_for("mymaster") as master, sentinels.slave_for("mymaster") as replica:
        assert master.set("protocol", protocol) and master.wait(2, 0) == 2
        assert replica.get("protocol") == b"%d" % protocol


def test_ioredis_and_node_redis_follow_a_transfer(cluster):
    roles(cluster)
    command = [
        "node",
        Path(__file__).with_name("sentinel_clients.js"),
        PASSWORD,
        *map(cluster.endpoint, cluster.members),
    ]
    subprocess.run(command, env=node_environment(), check=True, timeout=WAIT_SECONDS_MAX)


def test_sentinel_clients_follow_the_leader():
    with Cluster(DHT, *SLOW_ELECTIONS, port=0, password=PASSWORD) as cluster:
        cluster.form()
        leader, *followers = roles(cluster)
        master = sentinel(cluster, 2).master_for("mymaster")
        with master, client(cluster, followers[0], password=None) as anonymous, anonymous.pubsub() as events:
            assert master.incr("counter") == 1
            events.subscribe("+switch-master")
            assert events.get_message(timeout=WAIT_SECONDS_MAX)["type"] == "subscribe"
            cluster.kill(leader)
            name, old_host, old_port, host, port = events.get_message(timeout=WAIT_SECONDS_MAX)["data"].split()
            assert (name, (old_host, int(old_port))) == ("mymaster", cluster.addresses[leader])
            successor, last = sorted(followers, key=lambda node: cluster.addresses[node] != (host, int(port)))
            until(lambda: all(cluster.fetch(node, "/healthz")[0] == 200 for node in followers), "a known leader")
            until(lambda: cluster.fetch(successor, "/healthz/leader") == (200, "ok\n"), "the successor to serve")
            master.connection_pool.disconnect()
            assert master.incr("counter") == 2 and master.wait(1, 0) == 1 and master.wait(2, 100) < 2
        assert sentinel(cluster, 3).discover_slaves("mymaster") == [cluster.addresses[last]]

        cluster.kill(successor)
        until(lambda: "reaches 1 of 3 voters" in cluster.fetch(last, "/healthz")[1], "the report of a minority")
        with client(cluster, last, protocol=2) as survivor:
            assert survivor.sentinel_masters() == {}
            assert survivor.role()[:4] == ["slave", "?", 0, "connect"]
