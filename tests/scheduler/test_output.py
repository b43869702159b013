"""Tests that a command which prints a job's result prints all of it, as the program itself would, or fails."""

import subprocess

import pytest
from support.timeouts import STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.server import Scheduler
from scheduler.single import Single

SUBMIT = ("submit", "--interpreter", "sh", "--wait")
# The output of this command is longer than the 16 MiB that a worker holds.
TOO_LONG = "seq 2500000"


@pytest.fixture(scope="module")
def cluster():
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        scheduler.settled()
        yield scheduler


def shell(script):
    done = subprocess.run(["sh"], input=script.encode(), capture_output=True, timeout=WAIT_SECONDS_MAX, check=False)
    return done.returncode, done.stdout, done.stderr


def command(cluster, *words, script="", server=None, stdout=subprocess.PIPE):
    done = subprocess.run(
        [*cluster.program, *words],
        input=script.encode(),
        env={**cluster.env, "RINGWISE_SERVER": server or cluster.address(0)},
        stdout=stdout,
        stderr=subprocess.PIPE,
        timeout=cluster.seconds_max,
        check=False,
    )
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize(
    "script",
    [
        "seq 10",
        "seq 100000",
        "seq 400000; seq 200000 >&2",
        "yes '€€' | head -c 1200001; printf '\\377\\000\\342'",
    ],
)
def test_submit_prints_what_the_shell_prints(cluster, script):
    status, stdout, stderr = command(cluster, *SUBMIT, "-", script=script)
    assert (status, stdout) == shell(script)[:2]
    assert stderr.endswith(shell(script)[2])


def test_every_command_and_node_delivers_the_whole_output(cluster):
    job = cluster.submit("seq 100000; exit 3")
    cluster.wait(job)
    whole = shell("seq 100000")[1]
    for words in ["result", "result --wait", "result --follow", "logs --follow", "retry --wait"]:
        assert command(cluster, *words.split(), job)[:2] == (3, whole), words
    for host, port in cluster.nodes:
        assert command(cluster, "logs", job, server=f"{host}:{port}")[:2] == (0, whole)
    assert cluster.get(f"/api/v1/jobs/{job}/output?stream=stdout&whole=1") == whole
    assert command(cluster, *SUBMIT, "--array", "1-2", "-", script="seq 100000")[:2] == (0, 2 * whole)


def test_output_over_the_limit_fails_unless_it_is_kept(cluster):
    for options in [[], ["--array", "1"]]:
        status, _, stderr = command(cluster, *SUBMIT, *options, "-", script=TOO_LONG)
        assert (status, b"standard output is incomplete" in stderr) == (1, True), stderr
    assert command(cluster, *SUBMIT, "--keep-output", "-", script=TOO_LONG)[:2] == shell(TOO_LONG)[:2]
    status, _, stderr = command(cluster, *SUBMIT, "-", script=f"{TOO_LONG} >&2")
    assert (status, b"standard error is truncated" in stderr) == (0, True)


def test_a_full_disk_fails_the_command(cluster):
    with open("/dev/full", "wb") as full:
        status, _, stderr = command(cluster, *SUBMIT, "-", script="echo 1", stdout=full)
    assert (status, b"cannot write the job's output" in stderr) == (1, True), stderr


def test_running_cancelled_and_earlier_attempts_have_their_output(cluster):
    whole = shell("seq 100000")[1]
    job = cluster.submit("seq 100000; sleep 600")
    until(lambda: command(cluster, "logs", job)[1] == whole, "the output of a running job")
    cluster.run("cancel", job)
    until(lambda: command(cluster, "result", job)[:2] == (1, whole), "the output of a cancelled job")
    job = cluster.send("echo $ATTEMPT; exit 1", interpreter="sh", retries=5, retry_delay_s=0.01)
    last = cluster.wait(job)["attempt"]
    assert cluster.run("logs", "--attempt", last - 1, job) == str(last - 1)
    assert "was not kept" in cluster.attempt("logs", "--attempt", 1, job).stderr


def test_a_result_whose_middle_was_lost_in_a_restart_fails():
    with Single() as node:
        job = node.serve().submit("seq 100000")
        assert command(node, "result", "--wait", job)[:2] == shell("seq 100000")[:2]
        node.kill(1)
        node.serve()
        for words, expected in [("result", 1), ("result --follow", 1), ("logs", 0), ("show", 0)]:
            status, _, stderr = command(node, *words.split(), job)
            assert (status, b"standard output is truncated" in stderr) == (expected, True), words


def test_a_job_never_shows_the_output_of_an_expired_job_with_its_key():
    with Single("--result-ttl=1s", "--drain-timeout=1s") as node:
        job = node.serve().submit("yes old | head -n 100000", "--key=same")
        until(lambda: command(node, "show", job)[0] != 0, "the expiry")
        assert node.submit("seq 100000; sleep 600", "--key=same") == job
        whole = shell("seq 100000")[1]
        until(lambda: command(node, "logs", job)[1] == whole, "the second job's own output")
