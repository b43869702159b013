"""Tests how scheduler nodes handle a changed member list, the data of another cluster, and a replaced disk.

It also checks that the commands report when a job's output is truncated.
"""

import shutil

from support.timeouts import STABLE_LEASES
from support.waiting import until

from scheduler.cluster import FOUNDERS, Cluster
from scheduler.server import Scheduler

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


def test_every_command_reports_truncated_output():
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        scheduler.settled()

        def errors(*words, program=""):
            return scheduler.attempt(*words, text=program).stderr

        submit = ("submit", "--interpreter", "sh", "--wait", "-")
        assert "truncated" not in errors(*submit, program="seq 10")
        assert "standard output is truncated" in errors(*submit, program="seq 100000")
        assert "standard error is truncated" in errors(*submit, program="seq 100000 >&2")

        job = scheduler.send("seq 100000; exit 1", interpreter="sh", retries=5, retry_delay_s=0.01)
        last = scheduler.wait(job)["attempt"]
        for words in [
            ["result"],
            ["result", "--wait"],
            ["result", "--follow"],
            ["logs"],
            ["logs", "--follow"],
            ["logs", "--attempt", str(last - 1)],
            ["show"],
        ]:
            assert "standard output is truncated" in errors(*words, job), words
        assert "was not kept" in errors("logs", "--attempt", "1", job)
        assert "standard output is truncated" in errors("retry", "--wait", job)

        job = scheduler.send("seq 100000; sleep 60", interpreter="sh")
        until(lambda: "standard output is truncated" in errors("logs", job), "truncated output of a running job")
        scheduler.json("POST", f"/api/v1/jobs/{job}/cancel")
        until(lambda: "standard output is truncated" in errors("result", job), "truncated output of a cancelled job")
