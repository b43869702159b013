"""Tests a rolling upgrade from the release of `--older`."""

import subprocess

from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster

NEW_FEATURE = "job.b = { command = 'true', schedule = '@reboot' }"


def test_nodes_are_upgraded_one_at_a_time(older):
    # Release 0.1.3 added both `backup` and the new feature.
    lacks_feature = subprocess.run([older / "scheduler", "help", "backup"], capture_output=True, check=False).returncode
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
            if lacks_feature and node != FOUNDERS[-1]:
                assert "newer release" in cluster.run("apply", "--name", "g", "-", text=NEW_FEATURE, at=1, status=1)
                assert "has been upgraded" in cluster.run("status", at=1)
        cluster.run("apply", "--name", "g", "-", text=NEW_FEATURE, at=1)
        # That release also added the history, which begins when all nodes have it.
        kept = 3 if lacks_feature else 9
        for at in FOUNDERS:
            assert cluster.query("runs", at)["count"] == 9
            until(lambda at=at: len(cluster.query("status", at)["jobs"][0]["recent"]) == kept, "the history")
