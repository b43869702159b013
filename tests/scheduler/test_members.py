"""Tests how scheduler nodes handle a changed member list, the data of another cluster, and a replaced disk."""

import shutil

from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster

# A program exits with this status if it cannot use its data directory.
UNREADABLE = 5


def store(cluster, node, key):
    words = ["submit", "--key", key, "--interpreter", "sh", "-"]
    until(lambda: cluster.attempt(*words, text="true", at=node).returncode == 0, "a job to be acknowledged")
    return key


def assert_has(cluster, node, keys):
    until(lambda: {job["key"] for job in cluster.query("jobs", node)["jobs"]} == set(keys), f"{keys} at node {node}")


def assert_refused(cluster, node, members, message, data=None):
    assert message in cluster.run(*cluster.founder_words(node, members, data), status=UNREADABLE)


def test_every_disk_can_be_replaced_in_turn():
    with Cluster() as nodes:
        nodes.found()
        jobs = []
        # Node 1 is the initial leader, so the first disk to be replaced is the leader's.
        for node in FOUNDERS:
            jobs.append(store(nodes, node, f"before-{node}"))
            nodes.kill(node)
            shutil.rmtree(nodes.data_of(node))
            nodes.start(node)
            nodes.wait_for_members(*FOUNDERS, at=node)
            assert_has(nodes, node, jobs)
        until(lambda: nodes.run("nodes", at=1).count("alive") == len(FOUNDERS), "the table of nodes")


def test_changed_members_are_refused_but_changed_addresses_are_accepted():
    with Cluster() as nodes:
        nodes.found()
        nodes.wait_for_members(*FOUNDERS, at=1)
        jobs = [store(nodes, node, f"at-{node}") for node in FOUNDERS]
        nodes.kill(*FOUNDERS)
        for members in [(1, 2, 3, 4, 5), (1, 2), (1, 4, 5)]:
            assert_refused(nodes, 1, members, "a cluster of nodes 1, 2, 3, but --cluster names")
        assert_refused(nodes, 1, FOUNDERS, "belongs to node 2", data=nodes.data_of(2))
        nodes.ports.clear()
        nodes.found((3, 1, 2))
        assert_has(nodes, 3, jobs)


def test_data_of_another_cluster_is_refused():
    with Cluster() as ours, Cluster() as theirs:
        theirs.found()
        store(theirs, 3, "theirs")
        theirs.kill(*FOUNDERS)
        ours.found()
        jobs = [store(ours, node, f"at-{node}") for node in FOUNDERS]
        ours.kill(3)
        assert_refused(ours, 3, FOUNDERS, "a different cluster from that of nodes 1, 2", data=theirs.data_of(3))
        assert_has(ours, 1, [*jobs, store(ours, 1, "after")])
