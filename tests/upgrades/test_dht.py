"""Upgrades three replicated nodes one at a time under load, and checks that no acknowledged write is lost."""

from dht.cluster.replicas import FIRST_THREE, Cluster
from dht.cluster.rolling import lead, resume, under_load
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS
from support.waiting import until

# A node that misses this many of these values has missed more than the backlog holds, and needs a snapshot.
FILLER = b"x" * 300_000
FILLERS = 8
ADD_ONCE = ["XADD", "stream", "IDMP", "producer", "message", "*", "f", "v"]


def test_no_write_is_lost_in_a_rolling_upgrade(earlier):
    with Cluster(str(earlier / "dht"), "--replication-backlog", "1mb", *QUICK_ELECTIONS) as cluster:
        cluster.form()
        cluster.program = DHT
        with under_load(cluster):
            # The first node is upgraded while it is the leader, and the second while it is a follower.
            lead(cluster, 1)
            for node in FIRST_THREE:
                cluster.stop(node)
                for _ in range(FILLERS):
                    until(lambda: cluster.ask(cluster.leader(), "SET", "filler", FILLER) == b"OK", "a write")
                cluster.commands[node][0] = DHT
                resume(cluster, node)
                assert "received a snapshot" in cluster.logged(node), f"node {node} has needed no snapshot"
                lead(cluster, node)
                # The followers of the earlier release must apply everything that the new leader logs.
                assert cluster.ask(node, "CONFIG", "SET", "maxmemory", f"{node}gb") == b"OK"
                assert cluster.ask(node, "RENAME", "filler", "moved") == b"OK"
                cluster.ask(node, *ADD_ONCE)
                lead(cluster, 3)
            assert cluster.ask(3, "XCFGSET", "stream", "IDMP-DURATION", 5000) == b"OK"
            entry = cluster.ask(3, *ADD_ONCE)
            cluster.transfer(1)
            assert cluster.ask(1, *ADD_ONCE) == entry
