"""Tests a rolling upgrade from the release of `--older`."""

import json

from support.processes import stop
from support.waiting import until

from scheduler.cluster import FOUNDERS, LEAP_DAY, Cluster
from scheduler.single import Single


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


def test_stored_jobs_and_schedules_keep_their_settings(older):
    def settings():
        node.run("run", "--wait", "a")
        job = json.loads(node.run("show", "a"))
        is_at_home = job["result"]["stdout"] == f"{node.home}\n"
        return job["timeout_s"], job["memory_mb"], is_at_home, node.query("schedules/a")["timezone"]

    file = f"job.a = {{ command = 'pwd', schedule = '{LEAP_DAY}' }}"
    with Single() as node:
        node.env["TZ"] = "Asia/Tokyo"
        current, node.program = node.program, [older / "scheduler"]
        node.serve().apply(file)
        job = node.submit("true", "--key=once")
        stop(node.processes[1])
        node.program = current
        assert node.serve().submit("true", "--key=once") == job
        node.run("backup", "saved")
        assert settings() == (60, 128, False, "UTC")
        node.apply(file)
        assert settings() == (None, None, True, "UTC")
        node.run("restore", "--yes", "saved")
        assert settings() == (60, 128, False, "UTC")


def test_a_worker_of_the_older_release_runs_a_job_without_limits(older):
    with Cluster("--key-file=key") as cluster:
        for node in FOUNDERS:
            program = [older / "scheduler"] if node < 3 else ()
            cluster.start(node, *cluster.founder_words(node, FOUNDERS), program=program)
        cluster.wait_for_members(*FOUNDERS, at=3)
        for node in FOUNDERS:
            large = "dd if=/dev/zero bs=300M count=1 | (sleep 1; wc -c)"
            assert cluster.submit(large, "--wait", f"--label=node=node-{node}", at=3) == str(300 << 20)
