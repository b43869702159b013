"""Tests the scheduler's grace periods, frozen workers, directories, labels, secrets and webhooks, with real processes."""

import json
import os
import signal
import socket
import time

import pytest
from support.certificates import Authority
from support.process_tree import status_fields
from support.timeouts import QUICK_LEASES, STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.server import Scheduler, kill, outcome
from scheduler.webhooks import TOKEN, receiver

VALUE = "correct-horse-battery"


@pytest.fixture(scope="module")
def cluster():
    with Scheduler("--label=zone=east", "--restart-after=100ms", *QUICK_LEASES, workers=2) as cluster:
        yield cluster


@pytest.fixture
def folder(tmp_path):
    return tmp_path.resolve()


def shell(cluster, program, *options, status=0):
    return cluster.run("submit", "--interpreter", "sh", *options, "-", text=program, status=status)


def test_cron_job_has_its_directory_and_no_limits(cluster, folder):
    options = ["--wait", "--soft-limits", "--timeout", "2w", "--label", f"host={socket.gethostname()},zone=east"]
    options += ["--env", f"HOME={folder}", "--directory", "~"]
    assert shell(cluster, "pwd; ls -A; ulimit -t; touch kept", *options).split() == [str(folder), "unlimited"]
    assert [path.name for path in folder.iterdir()] == ["kept"]
    assert "there is no directory" in shell(cluster, "", "--wait", "--directory", f"{folder}/none", status=127)


def test_grace_covers_a_process_that_outlives_its_shell(cluster, folder):
    # When a job has finished, its descendants normally get one second to exit. This child's SIGTERM handler takes
    # longer, so it completes only if the job's `--grace` period also applies to the child.
    child = 'trap "sleep 1.2; touch cleaned; exit" TERM; touch ready; while :; do sleep 0.1; done'
    job = shell(cluster, f"setsid sh -c '{child}' & wait", "--grace", "1m", "--directory", folder)
    until((folder / "ready").exists, "the job's start")
    cluster.run("cancel", job)
    until((folder / "cleaned").exists, "the job's cleanup")


@pytest.mark.parametrize("how", [signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "killed"])
def test_lost_worker_has_stopped_its_job(cluster, folder, how):
    program = f"""exec 9> lock; flock -n 9 || exit 1
        test -e {how.name} && echo alone && exit
        trap '' TERM; touch {how.name}; sleep 600"""
    job = shell(cluster, program, "--timeout", "1h", "--grace", "1s", "--directory", folder)
    until((folder / how.name).exists, "the job's start")
    worker = cluster.node(cluster.job(job)["worker"])
    kill(worker, how)
    assert outcome(cluster.wait(job, at=cluster.log)) == ("finished", "alone\n")
    if how == signal.SIGSTOP:
        kill(worker, signal.SIGCONT)
    cluster.settled()


@pytest.mark.extended
def test_job_survives_a_supervisor_that_is_behind(cluster, folder):
    program = "echo $PPID > draft; mv draft watcher; until [ -e done ]; do sleep 0.1; done; echo $ATTEMPT"
    job = shell(cluster, program, "--timeout", "1h", "--directory", folder)
    until((folder / "watcher").exists, "the job's start")
    supervisor = int(status_fields(int((folder / "watcher").read_text()))[1])
    # While the supervisor is stopped, lease renewals queue up in its socket. The oldest ones have expired by the time
    # that it reads them, but the newer ones must keep the job alive.
    os.kill(supervisor, signal.SIGSTOP)
    time.sleep(12)
    os.kill(supervisor, signal.SIGCONT)
    time.sleep(0.5)
    (folder / "done").touch()
    assert outcome(cluster.wait(job)) == ("finished", "1\n")


def secret_reaches_only_jobs_that_name_it(cluster, folder):
    assert "scheduler secrets set PASSWORD" in shell(cluster, "", "--secret", "PASSWORD", status=1)
    assert VALUE not in cluster.run("secrets", "set", "PASSWORD", VALUE, status=2)
    cluster.run("secrets", "set", "PASSWORD", text=VALUE + "\r\n")
    program = 'printf %s "$PASSWORD" > value; head -c 5 value; sleep 0.1; tail -c +6 value; cat value >&2'
    job = cluster.wait(shell(cluster, program, "--secret", "PASSWORD", "--directory", folder))
    assert (folder / "value").read_text() == VALUE
    assert job["result"]["stdout"] == job["result"]["stderr"] == "***", job
    assert shell(cluster, "echo ${PASSWORD-unset}", "--wait") == "unset"
    assert cluster.run("secrets", "list").split()[-1] == "PASSWORD"


def webhooks_receive_failures(cluster, authority):
    with receiver(authority.issue("receiver")) as (default_url, default), receiver() as (own_url, own):
        cluster.run("webhook", "set", text=default_url + "\n")
        for options, bodies in [([], default), (["--notify", own_url], own)]:
            job = shell(cluster, "exit 3", "--name", "<db>", *options)
            assert bodies.get(timeout=WAIT_SECONDS_MAX)["text"] == f"Job &lt;db&gt; ({job}) failed: exit status 3"
            assert TOKEN not in json.dumps(cluster.job(job))


def nothing_is_stored_or_logged_in_clear(cluster):
    stored = b"".join(path.read_bytes() for path in cluster.data.rglob("*") if path.is_file())
    assert b"PASSWORD" in stored, "the search should find the names"
    for text in (VALUE, TOKEN):
        assert text.encode() not in stored and text not in "".join(cluster.lines), text


def secret_needs_its_key_after_a_restart(cluster):
    cluster.start()
    assert shell(cluster, "echo ${#PASSWORD}", "--wait", "--secret", "PASSWORD") == str(len(VALUE))
    cluster.power_cut()
    (cluster.data / "cluster.key").unlink()
    cluster.start()
    assert "another cluster key" in shell(cluster, "", "--wait", "--secret", "PASSWORD", status=127)
    cluster.run("secrets", "remove", "PASSWORD")
    assert "PASSWORD" not in cluster.run("secrets", "list")


def test_secrets_and_webhooks_work_and_are_never_stored_in_clear(folder):
    authority = Authority()
    with Scheduler(*STABLE_LEASES, "--webhook-ca", authority.cert, workers=1) as cluster:
        secret_reaches_only_jobs_that_name_it(cluster, folder)
        webhooks_receive_failures(cluster, authority)
        cluster.power_cut()
        nothing_is_stored_or_logged_in_clear(cluster)
        secret_needs_its_key_after_a_restart(cluster)
