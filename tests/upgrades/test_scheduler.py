"""Upgrades three nodes one at a time under load, and checks that every accepted job runs exactly once."""

import itertools

import requests
from scheduler.cluster import FOUNDERS, Cluster
from support.processes import stop
from support.timeouts import STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until

from upgrades.load import Load

PIPELINE = """
job.first = { command = 'mkdir out && echo "$PASSWORD" > out/file', outputs = ["out"], secrets = ["PASSWORD"] }
job.second = { command = 'test "$(cat out/file)" = hunter2', after = ["first"] }
"""


def submit(cluster, number):
    """Repeats a submission, with the same idempotency key, until one of the nodes accepts it. Returns the job's ID."""
    program = f"echo {number} >> {cluster.home}/starts; sleep 0.2; echo {number}"
    job = {"program": program, "interpreter": "sh", "cpu": 0.05, "memory_mb": 16}
    nodes = itertools.islice(itertools.cycle(FOUNDERS), number % len(FOUNDERS), None)

    def attempt():
        url = f"http://{cluster.address(next(nodes))}/api/v1/jobs"
        response = requests.post(url, json=job, headers={"Idempotency-Key": str(number)}, timeout=WAIT_SECONDS_MAX)
        response.raise_for_status()
        return response.json()["id"]

    return until(attempt, "a node to accept a job")


def output(cluster, job, node):
    return until(lambda: cluster.query(f"jobs/{job}", node)["result"], f"the end of {job}")["stdout"]


def test_no_job_is_lost_or_repeated_in_a_rolling_upgrade(earlier):
    with Cluster("--key-file=key", "--snapshot-every=100", *STABLE_LEASES) as cluster:
        for node in FOUNDERS:
            cluster.start(node, *cluster.founder_words(node, FOUNDERS), program=[earlier / "scheduler"])
        leader = cluster.wait_for_members(*FOUNDERS, at=1)
        cluster.run("secrets", "set", "PASSWORD", text="hunter2", at=1)
        cluster.run("apply", "--name", "pipeline", "-", text=PIPELINE, at=1)
        first, last = (node for node in FOUNDERS if node != leader)
        with Load(lambda number: submit(cluster, number)) as load:
            load.await_submissions()
            # An upgraded follower first serves the old leader, which then has to hand over.
            for node in (first, leader, last):
                stop(cluster.processes[node])
                load.await_submissions()
                cluster.start(node)
                cluster.wait_for_members(*FOUNDERS, at=node)
                output(cluster, load.await_submissions(), node)
                for at in FOUNDERS:
                    cluster.run("run", "--wait", "second", at=at)
        numbers = range(len(load.accepted))
        for node in FOUNDERS:
            assert [output(cluster, job, node) for job in load.accepted] == [f"{number}\n" for number in numbers]
        assert sorted(map(int, (cluster.home / "starts").read_text().split())) == list(numbers)
