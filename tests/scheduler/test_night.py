"""Simulates a night of batch jobs on `scheduler`, as an unprivileged user.

It runs twenty jobs in Python, Node and bash. Meanwhile, it stops the leader and one worker with SIGTERM, and kills
another worker. Each job must have exactly one result, and only jobs on the killed worker may be run again.
"""

import fcntl
import signal

import pytest
from support.timeouts import STABLE_LEASES
from support.waiting import until

from scheduler.server import Scheduler, kill, outcome

JOBS = 20

# Each program waits until the test unlocks the gate, so every fault hits running jobs.
PYTHON = "import os; os.system('flock -s {gate} true'); print(sum(range({last} + 1)))"
NUMPY = "import numpy, os; os.system('flock -s {gate} true'); print(numpy.arange(1, {last} + 1).sum())"
BASH = "#!/bin/bash\nflock -s {gate} true; n=0; for ((i = 1; i <= {last}; i++)); do n=$((n + i)); done; echo $n"
NODE = """#!/usr/bin/env node
require("child_process").execSync("flock -s {gate} true");
let n = 0; for (let i = 1; i <= {last}; i++) n += i; console.log(n)"""


def disturb(scheduler):
    """Stops the leader and a busy worker, and kills another busy worker. Returns the killed worker."""
    leader = scheduler.leader()

    def two_busy_workers():
        # The `holds` field comes from heartbeats, so it can lag behind the states of the jobs.
        busy = [node for node in scheduler.all_nodes() if node["role"] == "worker" and node["holds"]]
        return len(busy) >= 2 and busy[:2]

    stopped, killed = until(two_busy_workers, "two busy workers")
    kill(leader, signal.SIGTERM)
    until(lambda: scheduler.leader()["pid"] != leader["pid"], "another leader")
    kill(stopped, signal.SIGTERM)
    kill(killed)
    return killed


@pytest.mark.parametrize(
    "python", [pytest.param(PYTHON, id="plain"), pytest.param(NUMPY, id="numpy", marks=pytest.mark.by_hand)]
)
def test_only_the_jobs_of_a_killed_worker_run_again(python):
    # The cluster has two nodes besides the five workers, and all seven vote. It therefore keeps its majority while
    # three nodes are down.
    with Scheduler(*STABLE_LEASES, "--drain-timeout=1m", workers=5, is_unprivileged=True) as scheduler:
        with (scheduler.home / "gate").open("w") as gate:
            fcntl.flock(gate, fcntl.LOCK_EX)
            texts = [(python, BASH, NODE)[number % 3].format(gate=gate.name, last=number) for number in range(JOBS)]
            jobs = [scheduler.send(text, name=f"night-{number}") for number, text in enumerate(texts)]
            until(lambda: len(scheduler.query("jobs?state=running")["jobs"]) >= 6, "six jobs to run")
            killed = disturb(scheduler)

        for number, job in enumerate(jobs):
            ended = scheduler.wait(job)
            assert outcome(ended) == ("finished", f"{number * (number + 1) // 2}\n"), ended
            whats = [event["what"] for event in ended["history"]]
            assert whats.count("finished") == 1, whats
            lost = {event["worker"] for event in ended["history"] if event["what"] == "expired"}
            assert lost <= {killed["id"]}, f"lost by {lost}, though only {killed['id']} was killed: {ended['history']}"
        assert sorted(job["id"] for job in scheduler.query("jobs")["jobs"]) == sorted(jobs)
