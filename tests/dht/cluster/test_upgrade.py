"""Upgrades three replicated nodes one at a time under load, and checks that no acknowledged write is lost.

    replicated_upgrade.py DHT [OLDER_DHT]

Without OLDER_DHT, the nodes are restarted with the same program. `loadgen` must be in the directory of DHT.
"""

import sys

from support.programs import DHT
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, Cluster, ask
from dht.cluster.rolling import lead, resume, stop, under_load

OLDER_DHT = sys.argv[2] if sys.argv[2:] else DHT
# A node that misses this many of these values has missed more than the backlog holds, and needs a snapshot.
FILLER = b"x" * 300_000
FILLERS = 8


def count_snapshots(cluster: Cluster, node: int) -> int:
    return cluster.log(node).read_text().count("received a snapshot")


def test_no_write_is_lost_in_a_rolling_upgrade():
    with Cluster(OLDER_DHT, "--replication-backlog", "1mb") as cluster:
        cluster.form()
        cluster.program = DHT
        with under_load(cluster, DHT):
            # The first node is upgraded while it is the leader, and the second while it is a follower.
            lead(cluster, 1)
            for node in FIRST_THREE:
                stop(cluster, node)
                snapshots = count_snapshots(cluster, node)
                for _ in range(FILLERS):
                    until(lambda: ask(cluster.addresses[cluster.leader()], "SET", "filler", FILLER) == b"OK", "a write")
                cluster.commands[node][0] = DHT
                resume(cluster, node)
                assert count_snapshots(cluster, node) > snapshots, f"node {node} has needed no snapshot"
                lead(cluster, node)
                # Whatever the reply is, the new leader must log nothing that would make an older follower exit.
                ask(cluster.addresses[node], "CONFIG", "SET", "maxmemory", f"{node}gb")
                lead(cluster, 3)
