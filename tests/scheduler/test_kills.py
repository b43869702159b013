"""The crash table of the scheduler's contract, with real processes that are killed.

Every row in order, `RINGWISE_ROUNDS` times (once where it is not given); then every crash point, where a node kills
itself. At the end of each round every job that was acknowledged has one end, made by its last attempt. `-k` selects rows and
points by name, and `--full` lifts the time limit for many rounds.
"""

import contextlib
import itertools
import os
import signal
import threading
import time

import pytest

from support.timeouts import QUICK_LEASES
from support.waiting import until
from scheduler.server import ENDS, Scheduler, address, attempt_is, kill, outcome

ROUNDS = int(os.environ.get("RINGWISE_ROUNDS", "1"))

# Where a node kills itself, and who that is.
POINTS = [
    ("before-acknowledging", "The receiving node crashes after proposing a job, before acknowledging it",
     "the client tries again with the same key; one job is created"),
    ("after-acknowledging", "The receiving node crashes right after acknowledging a job", "the job is kept and runs"),
    ("before-assigning", "The leader crashes after committing a job, before assigning it", "the next leader assigns it to a worker"),
    ("before-sending", "The leader crashes after assigning a job, before sending it", "the next leader sends the same attempt"),
    ("before-starting", "The worker crashes after receiving a job, before starting it", "another worker retries the job"),
    ("after-starting", "The worker crashes after starting a job, before reporting the start", "another worker retries the job"),
    ("before-result", "The worker crashes after a job ends, before sending the result", "another worker retries the job"),
    ("after-result", "The worker crashes after sending a result that may not be committed yet", "only one attempt's result counts"),
    ("before-client", "The leader crashes after committing a result, before the client has it", "any node returns the result"),
]

# Prints its attempt, so that the result shows which one it is of.
PROGRAM = "import os, time; time.sleep({0}); print(os.environ['JOB_ID'], os.environ['ATTEMPT'])"

# The first attempt runs until a fault ends it, however slow the test is.
UNTIL_FAULT = PROGRAM.format(0) + "; time.sleep(50 * (os.environ['ATTEMPT'] == '1'))"

OPTIONS = ("--restart-after", "1s", *QUICK_LEASES)


def judge(scheduler, jobs):
    """Every acknowledged job: one end, by its last attempt."""
    for job in jobs:
        found = scheduler.wait(job)
        ends = [event["what"] for event in found["history"] if event["what"] in ENDS]
        assert ends == [found["state"]], found
        if found["state"] == "finished":
            assert found["result"]["stdout"].split() == [job, str(found["attempt"])], found
    return [scheduler.job(job) for job in jobs]


def post(scheduler, program, key, at):
    """As a client does that is not answered: the same key at the next node, until one acknowledges."""
    nodes = itertools.chain([at], itertools.cycle(scheduler.nodes))

    def acknowledged():
        status, answer = scheduler.json("POST", "/api/v1/jobs", {"program": program}, at=next(nodes), key=key)
        return status == 201 and answer["id"]

    return until(acknowledged, f"a node to acknowledge {key}", ignoring=(OSError, ValueError))


def leader_before_acknowledging(scheduler, name):
    leader = scheduler.leader()
    # It is stopped first, so that it surely has not answered when it dies.
    kill(leader, signal.SIGSTOP)
    box = []
    asking = threading.Thread(
        target=lambda: box.append(post(scheduler, PROGRAM.format(0.1), name, address(leader["address"])))
    )
    asking.start()
    time.sleep(0.2)
    kill(leader)
    asking.join()
    assert box
    return box


def leader_after_acknowledging(scheduler, name):
    leader = scheduler.leader()
    job = post(scheduler, PROGRAM.format(0.2), name, address(leader["address"]))
    kill(leader)
    return [job]


def worker_with_a_job(scheduler, name):
    job = post(scheduler, UNTIL_FAULT, name, scheduler.nodes[0])
    worker = scheduler.wait(job, "running")["worker"]
    kill(scheduler.node(worker))
    found = scheduler.wait(job)
    assert found["state"] == "finished" and found["worker"] != worker, found
    attempt_is(found, 2)
    return [job]


def worker_that_was_slow(scheduler, name):
    # The program prints first, because it is killed when the frozen worker's lease expires.
    job = post(scheduler, UNTIL_FAULT, name, scheduler.nodes[0])
    worker = scheduler.wait(job, "running")["worker"]
    node = scheduler.node(worker)
    output = f"/api/v1/jobs/{job}/output?stream=stdout"
    until(lambda: f"{job} 1" in scheduler.ask("GET", output, at=address(node["address"]))[1], "the output")
    kill(node, signal.SIGSTOP)
    found = scheduler.wait(job)
    attempt_is(found, 2)
    assert found["worker"] != worker, found
    # The worker wakes up and reports the end of the first attempt.
    kill(node, signal.SIGCONT)
    until(lambda: scheduler.job(job)["late"], "the late result")
    late = scheduler.job(job)["late"]
    assert late[0]["attempt"] == 1 and late[0]["result"]["stdout"].split() == [job, "1"], late
    assert "late" in [event["what"] for event in scheduler.job(job)["history"]]
    return [job]


def leader_after_the_result(scheduler, name):
    job = post(scheduler, PROGRAM.format(0.1), name, scheduler.nodes[0])
    scheduler.wait(job)
    leader = scheduler.leader()
    kill(leader)
    for at in [node for node in scheduler.nodes if node != address(leader["address"])]:
        assert outcome(scheduler.wait(job, at=at))[0] == "finished"
    return [job]


def leader_and_worker_at_once(scheduler, name):
    job = post(scheduler, UNTIL_FAULT, name, scheduler.nodes[0])
    worker = scheduler.wait(job, "running")["worker"]
    leader = scheduler.leader()
    nodes = {node["id"]: node for node in (leader, scheduler.node(worker))}
    for node in nodes.values():
        kill(node)
    return [job]


def minority(scheduler, name):
    """Three of five do not answer: the others refuse, with a reason, and go on when the majority is back."""
    nodes = [node for node in scheduler.all_nodes() if node["role"] != "log"]
    stopped = nodes[:3]
    left = address(nodes[3]["address"])
    for node in stopped:
        kill(node, signal.SIGSTOP)
    try:

        def refuses():
            status, answer = scheduler.json("POST", "/api/v1/jobs", {"program": "x"}, at=left)
            return status == 503 and "majority" in answer["error"]

        until(refuses, "the minority refuses")
        status, text = scheduler.ask("GET", "/healthz", at=left)
        assert status == 503, text
    finally:
        for node in stopped:
            kill(node, signal.SIGCONT)
    scheduler.settled()
    return [post(scheduler, PROGRAM.format(0.1), name, left)]


def power(scheduler, name):
    jobs = [post(scheduler, PROGRAM.format(1), f"{name}-{number}", scheduler.nodes[0]) for number in range(5)]
    scheduler.power_cut()
    scheduler.start()
    return jobs


def job_that_kills_its_worker(scheduler, name):
    # Its parent is the worker's keeper, the keeper's the worker.
    program = (
        "import os, signal, time\n"
        "parent = open(f'/proc/{os.getppid()}/stat').read().rsplit(')', 1)[1].split()[1]\n"
        "time.sleep(0.3)\n"
        "os.kill(int(parent), signal.SIGKILL)\n"
        "time.sleep(60)\n"
    )
    job = post(scheduler, program, name, scheduler.nodes[0])
    found = scheduler.wait(job)
    assert found["state"] == "dead" and found["attempt"] == 5, found
    reasons = [event for event in found["history"] if event["what"] == "expired"]
    assert len(reasons) == 5 and all(event["why"] for event in reasons), found
    assert "lost their worker" in found["history"][-1]["why"], found
    status, dead = scheduler.json("GET", "/api/v1/jobs?state=dead")
    assert status == 200 and job in [each["id"] for each in dead["jobs"]], dead
    scheduler.settled()
    status, answer = scheduler.json("POST", f"/api/v1/jobs/{job}/retry")
    assert status == 200, answer
    scheduler.wait(job, "running")
    scheduler.json("POST", f"/api/v1/jobs/{job}/cancel")
    scheduler.settled()
    return []


def job_that_kills_its_keeper(scheduler, name):
    """Who keeps the programs of a worker is a part of it: without it the worker ends, and is another when it is back."""
    program = (
        "import os, signal, time\n"
        "if os.environ['ATTEMPT'] == '1':\n"
        "    # Its parent keeps this job alone, and the parent of that one all of them.\n"
        "    stat = open(f'/proc/{os.getppid()}/stat').read()\n"
        "    os.kill(int(stat.rsplit(')', 1)[1].split()[1]), signal.SIGKILL)\n"
        "    time.sleep(60)\n"
        "print(os.environ['JOB_ID'], os.environ['ATTEMPT'])\n"
    )
    job = post(scheduler, program, name, scheduler.nodes[0])
    found = scheduler.wait(job)
    assert found["state"] == "finished" and found["attempt"] >= 2, found
    scheduler.settled()
    return [job, *[post(scheduler, PROGRAM.format(0.1), f"{name}-{after}", scheduler.nodes[0]) for after in range(6)]]


# The rows of the contract: who dies, when; and what happens.
ROWS = [
    (leader_before_acknowledging, "The leader crashes before it acknowledges a job",
     "the client tries again with the same key at any node; one job is created"),
    (leader_after_acknowledging, "The leader crashes between acknowledging a job and assigning it",
     "the next leader assigns it to a worker"),
    (worker_with_a_job, "A worker crashes while it holds a job",
     "the lease expires within 2 s, and another worker retries the job"),
    (worker_that_was_slow, "A worker that was only slow is presumed dead", "its result belongs to an old attempt, and is recorded as late"),
    (leader_after_the_result, "The leader crashes before the client has fetched a result",
     "any other node returns the result"),
    (leader_and_worker_at_once, "The leader and a worker crash at once", "the majority goes on running jobs"),
    (minority, "Three of five nodes stop responding", "the other two nodes reject requests, because they have no majority"),
    (power, "All nodes crash at once", "every acknowledged job survives the restart"),
    (job_that_kills_its_worker, "A job that kills its worker each time",
     "the job is marked dead after its last attempt, and you can retry it"),
    (job_that_kills_its_keeper, "The process that supervises a worker's jobs crashes",
     "the worker stops too, and another worker retries the job"),
]


@pytest.fixture(scope="module")
def shared():
    with Scheduler(*OPTIONS) as scheduler:
        yield scheduler


@pytest.mark.parametrize("row", [row for row, *_ in ROWS])
def test_acknowledged_jobs_survive(shared, row):
    # A process ends with the test that started it, so the row that restarts the cluster cannot use the shared one.
    with Scheduler(*OPTIONS) if row is power else contextlib.nullcontext(shared) as scheduler:
        for number in range(ROUNDS):
            scheduler.settled()
            jobs = row(scheduler, f"{row.__name__}-{number}")
            scheduler.settled()
            judge(scheduler, jobs)


@pytest.mark.parametrize("point", [point for point, *_ in POINTS])
def test_a_job_finishes_after_a_crash(point):
    for number in range(ROUNDS):
        with Scheduler("--crash", point, *OPTIONS, workers=2) as scheduler:
            scheduler.settled()
            leader = address(scheduler.leader()["address"])
            job = post(scheduler, PROGRAM.format(0.3), f"{point}-{number}", leader)
            until(lambda: any(point in line and "kills itself" in line for line in scheduler.lines), f"a death at {point}")
            scheduler.settled()
            [found] = judge(scheduler, [job])
            assert found["state"] == "finished", found
