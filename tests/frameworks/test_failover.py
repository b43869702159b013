"""Celery, BullMQ and Sidekiq run jobs on three replicated nodes while the leader is killed.

Each framework has a producer and a worker, which find the leader through the addresses in $SENTINELS. The producer
submits a job for each number on its standard input, and repeats a submission that fails. A job appends its number to
the file $FINISHED, so the record of finished jobs does not depend on the server under test.

No job may be lost. Celery and the open-source Sidekiq take a job with BRPOP, so a job would be lost if the leader died
after the pop but before the reply. To prevent that, dht is started with --job-queues for their lists. With that option,
dht puts a popped job back if the worker may not have received it.

Each framework runs 100 jobs with one kill, or 10,000 jobs with five kills under --full.
"""

import os
import subprocess

import pytest
from dht.cluster.replicas import Cluster
from support.installs import TESTS, node_modules, python_with
from support.processes import Process
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

HERE = TESTS / "frameworks"
JOBS_PER_SECOND_MIN = 20
THREADS = 4


def celery():
    python = python_with(HERE / "requirements.txt")
    worker = [
        python,
        "-m",
        "celery",
        "--app",
        "celery_failover",
        "worker",
        "--concurrency",
        THREADS,
        "--without-mingle",
    ]
    return [python, "celery_failover.py"], worker


def bullmq():
    node = ["env", f"NODE_PATH={node_modules(HERE)}", "node", "bullmq_failover.js"]
    return [*node, "produce"], [*node, "work"]


def sidekiq():
    jobs = "./sidekiq_failover.rb"
    return ["ruby", "-W0", jobs], ["sidekiq", "--require", jobs, "--concurrency", THREADS]


@pytest.fixture
def cluster():
    with Cluster(DHT, *QUICK_ELECTIONS, "--job-queues", "celery*,queue:*") as cluster:
        cluster.form()
        yield cluster


@pytest.mark.parametrize("commands", [celery, bullmq, sidekiq])
def test_no_job_is_lost_when_the_leader_is_killed(commands, cluster, tmp_path, full):
    jobs, kills = (10_000, 5) if full else (100, 1)
    finished = tmp_path / "finished"
    finished.touch()
    variables = {"SENTINELS": ",".join(map(cluster.endpoint, cluster.members)), "FINISHED": str(finished)}
    options = {"cwd": HERE, "env": os.environ | variables}
    seconds_max = WAIT_SECONDS_MAX + jobs / JOBS_PER_SECOND_MIN

    def count():
        return len(set(finished.read_text().split()))

    produce, work = commands()
    producer = Process(produce, stdin=subprocess.PIPE, text=True, **options)
    Process(work, **options)
    # Each kill happens in the middle of its own batch, so that it always interrupts running jobs.
    for batch in range(kills):
        first, end = jobs * batch // kills, jobs * (batch + 1) // kills
        leader = cluster.settle()
        print(*range(first, end), sep="\n", file=producer.stdin, flush=True)
        until(lambda due=first + (end - first) // 4: count() >= due, "jobs to finish", seconds_max)
        cluster.kill(leader)
        cluster.leader()
        cluster.start(leader)
    producer.stdin.close()
    assert producer.wait(seconds_max) == 0
    until(lambda: count() == jobs, lambda: f"{jobs - count()} lost jobs", seconds_max)
