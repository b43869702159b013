"""Tests a rolling upgrade from the release of `--older`."""

from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster


def test_nodes_are_upgraded_one_at_a_time(older):
    with Cluster("--key-file=key", "--snapshot-every=100") as cluster:
        for node in FOUNDERS:
            cluster.start(node, *cluster.founder_words(node, FOUNDERS), program=[older / "scheduler"])
        cluster.wait_for_members(*FOUNDERS, at=1)
        cluster.run("apply", "--name", "f", "-", text="job.a = { command = 'true', array = '1-40' }", at=1)
        for node in FOUNDERS:
            cluster.kill(node)
            cluster.start(node)
            cluster.wait_for_members(*FOUNDERS, at=node)
            for at in FOUNDERS:
                cluster.run("run", "--wait", "a", at=at)
        for at in FOUNDERS:
            assert cluster.query("runs", at)["count"] == 9
            until(lambda at=at: len(cluster.query("status", at)["jobs"][0]["recent"]) == 9, "the history")
