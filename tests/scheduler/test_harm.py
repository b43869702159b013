"""Tests that hung jobs, restarts and full disks neither stop nor repeat other work, and that each is reported."""

import os
import signal
import subprocess
import time

import pytest
from dht.disks import memory_disk
from support.process_tree import children
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import FOUNDERS, LEAP_DAY, Cluster
from scheduler.single import Single
from scheduler.webhooks import receiver

HANG = "echo $SCHEDULED_TIME. >> $HOME/marks; sleep 600"


def end(node, is_killed):
    if is_killed:
        node.kill(1)
    else:
        stop(node.processes[1])


def marks(node, name="marks"):
    return (node.home / name).read_text().split()


def imported(node, crontab):
    return node.run("import-crontab", "-", text=crontab)


def mail_about(node, text):
    until(lambda: text in str(node.take_mail()), f"a mail with {text!r}")


def fill(disk, node, **how):
    """Fills the disk, and also the space that the log has reserved. The log frees some of that after its first refusals."""

    def is_refused():
        subprocess.run(f"cat /dev/zero >> {disk}/filler", shell=True, check=False, capture_output=True)
        if not node.attempt(*big, text="pass", **how).returncode:
            return False
        time.sleep(0.5)
        return True

    (node.home / "big").write_text("x" * 250_000)
    big = ["submit", "--stdin", node.home / "big", "--label", "zone=none", "-"]
    until(lambda: all(is_refused() for _ in range(3)), "lasting refusals")


def poll(keys):
    return f"job.poll = {{ command = '{HANG}', timeout = '1d', notify = 'mailto:ann', {keys} }}"


def wait_for_hang(node):
    until(lambda: "mine:poll seems to hang" in node.attempt("status", "--check").stdout, "the problem")


def test_other_jobs_borrow_the_cpus_of_a_hung_job():
    with Single("--cpu=4") as node:
        node.serve().apply(poll("schedule = '* * * * * *', overlap = 'allow', cpu = 1"))
        until(lambda: len(marks(node)) == 4, "a full node")
        node.submit("true", "--cpu=3", "--timeout=2d", "--wait")
        assert len(marks(node)) == 4
        mail_about(node, "seems to hang")
        wait_for_hang(node)


def test_a_slow_job_keeps_its_reservation_and_jobs_that_wait_for_it_block_nobody():
    with Single("--cpu=4", "--memory-mb=10000") as node:
        node.serve().apply(poll("schedule = '* * * * * *', cpu = 3, memory-mb = 9000"))
        until(lambda: marks(node), "the slow run")
        rivals = [node.submit("true", size) for size in ("--cpu=3", "--memory-mb=2000", "--memory-mb=10000")]
        wait_for_hang(node)
        for _ in range(3):
            node.submit("sleep 0.5", "--timeout=2d", "--wait")
        assert [node.query(f"jobs/{job}")["state"] for job in rivals] == ["accepted"] * 3


def test_further_runs_of_a_hung_job_leave_memory_for_others():
    with Single("--cpu=4", "--memory-mb=10000") as node:
        node.serve().apply(poll(f"schedule = '{LEAP_DAY}', memory-mb = 5000, overlap = 'allow', warn-after = 1"))
        node.run("run", "poll")
        until(lambda: "takes too long" in node.attempt("status", "--check").stdout, "the problem")
        node.submit("sleep 1", "--wait")
        second = node.run("run", "poll")
        node.submit("true", "--memory-mb=5000", "--wait")
        assert "its share" in node.run("show", second)


def test_an_imported_job_stays_scheduled_after_a_hundred_hung_runs():
    with Single("--drain-timeout=1s") as node:
        jobs = imported(node.serve(), f"{LEAP_DAY} {HANG}")
        node.apply(jobs)
        for _ in range(100):
            node.run("run", "echo")
        node.apply(jobs.replace(f'"{LEAP_DAY}"', '"* * * * * *"'))
        until(lambda: len(marks(node)) > 102, "further runs")


def test_hung_imported_runs_and_a_hung_mailer_leave_descriptors_for_others():
    with Single() as node:
        (node.home / "sendmail").write_text("#!/bin/sh\nexec sleep 600\n")
        node.serve("prlimit", "--nofile=160:160")
        node.apply(imported(node, f"MAILTO=ann\n{LEAP_DAY} tail -f /dev/null\n{LEAP_DAY} echo done"))
        assert node.run("status", "--check") == "Nothing is wrong."
        runs = [node.run("run", "tail") for _ in range(70)]
        for _ in range(3):
            node.run("run", "--wait", "echo")
        node.submit("true", "--cpu=4", "--wait")
        assert "its share" in node.run("show", runs[-1])
        until(lambda: "70 unfinished runs" in node.attempt("status", "--check").stdout, "the problem")
        assert "found 1 problem" in node.run("status", "--check", status=1)
        until(lambda: node.query("webhook")["pending"] == 1, "one report; the runners hold the outputs")


@pytest.mark.root
def test_a_dead_mount_holds_up_only_its_own_jobs():
    # Nothing answers the requests of this FUSE mount, and only the node sees it.
    mount = 'exec 9<>/dev/fuse; mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 dead dead && exec "$@"'
    with Single() as node:
        (node.home / "dead").mkdir()
        node.serve("unshare", "--mount", "sh", "-c", mount, "sh")
        node.apply(imported(node, f"HOME={node.home}/dead\n{LEAP_DAY} true"))
        node.run("run", "mine")
        node.run("submit", f"--interpreter={node.home}/dead/python", "-", text="pass")
        node.submit("true", f"--env=PATH={node.home}/dead:/bin")
        stuck = node.submit("true", "--directory", "~/dead")
        until(lambda: node.query(f"jobs/{stuck}")["state"] == "assigned", "the assignment")
        assert node.submit("pwd", "--directory", "/usr", "--wait") == "/usr"
        assert node.query(f"jobs/{stuck}")["state"] == "assigned"


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_restart_repeats_only_jobs_that_were_not_imported(is_killed):
    with Single("--drain-timeout=1s") as node:
        node.serve().apply(imported(node, f"MAILTO=ann\n{LEAP_DAY} {HANG}"))
        run = node.run("run", "mine")
        node.submit("echo . >> $HOME/other; sleep 600")
        until(lambda: marks(node) and marks(node, "other"), "both jobs")
        end(node, is_killed)
        mail_about(node.serve(), "was interrupted")
        until(lambda: len(marks(node, "other")) == 2, "the second attempt")
        assert "not repeated" in node.attempt("status", "--check").stdout
        assert len(marks(node)) == 1
        node.run("retry", run)
        until(lambda: len(marks(node)) == 2, "the retry")


def start_confined_job(node, keys="soft-limits = false"):
    """Returns a function that waits until the job has the given state and attempt."""

    def expect(*expected):
        # A new job runs only after the node has registered, which is when it repeats jobs.
        node.attempt("submit", "--interpreter=sh", "--wait", "-", text="true")
        until(lambda: tuple(map(node.query(f"jobs/{job['id']}").get, ["state", "attempt"])) == expected, str(expected))

    node.serve().apply(imported(node, f"HOME=/\nMAILTO=ann\n{LEAP_DAY} sleep 600") + "\n" + keys)
    node.run("run", "mine")
    [job] = node.query("jobs")["jobs"]
    expect("running", 1)
    return expect


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("keys", ["soft-limits = false", 'outputs = ["a"]'])
def test_an_imported_job_that_a_restart_kills_is_repeated_once(keys, is_killed):
    with Single("--drain-timeout=1s") as node:
        expect = start_confined_job(node, keys)
        for state in ["running", "lost"]:
            end(node, is_killed)
            node.serve()
            expect(state, 2)


@pytest.mark.root
@pytest.mark.parametrize("is_killed", [False, True])
def test_an_isolated_imported_job_is_repeated_after_a_restart(is_killed):
    with Single("--drain-timeout=1s").with_tokens("0123456789abcdef0123") as node:
        node.serve().apply(imported(node, f"HOME=/\n{LEAP_DAY} test $ATTEMPT = 2 && echo again || sleep 600"))
        node.run("run", "mine")
        until(lambda: "running" in node.run("list"), "the job")
        end(node, is_killed)
        node.serve()
        until(lambda: node.take_mail().get_content() == "again\n", "the output")


@pytest.mark.root
@pytest.mark.parametrize("is_killed", [False, True])
def test_an_imported_job_that_a_reboot_kills_is_not_repeated(is_killed):
    with Single("--drain-timeout=1s") as node:
        expect = start_confined_job(node)
        (node.home / "boot").write_text("another")
        script = 'mount --bind boot /proc/sys/kernel/random/boot_id && exec "$@"'
        for _ in range(2):
            end(node, is_killed)
            node.serve("unshare", "--mount", "sh", "-c", script, "sh")
            expect("lost", 1)


@pytest.mark.root
def test_a_killed_imported_job_is_not_repeated_on_a_full_disk():
    with memory_disk("40m") as disk, Single("--drain-timeout=1s", data=disk / "data") as node:
        expect = start_confined_job(node)
        fill(disk, node)
        stop(node.processes[1])
        (disk / "filler").unlink()
        node.serve()
        expect("lost", 1)


@pytest.mark.root
def test_an_imported_job_that_has_finished_on_a_full_disk_is_not_repeated_after_a_crash():
    with memory_disk("40m") as disk, Single(data=disk / "data") as node:
        line = "until test -e go; do sleep 0.1; done; echo . >> marks"
        node.serve().apply(imported(node, f"{LEAP_DAY} {line}") + "\nsoft-limits = false")
        run = node.run("run", "mine")
        until(lambda: "running" in node.run("list"), "the job")
        fill(disk, node)
        (node.home / "go").touch()
        until(lambda: marks(node), "the end of the job")
        node.kill(1)
        (disk / "filler").unlink()
        node.serve().submit("true", "--wait")
        until(lambda: "lost" in node.run("show", run), "the loss")
        assert (len(marks(node)), [job["attempt"] for job in node.query("jobs")["jobs"] if job["state"] == "lost"]) == (
            1,
            [1],
        )


@pytest.mark.root
def test_a_full_disk_is_reported_and_a_restart_repeats_no_imported_job():
    def more_runs():
        since = time.strftime("%FT%T", time.gmtime(time.time() + 1))
        until(lambda: max(marks(node), default="") > since, "a new run")

    with memory_disk("40m") as disk, Single("--drain-timeout=1s", data=disk / "data") as node:
        jobs = imported(node.serve(), f"MAILTO=ann\nCRON_TZ=UTC\n{LEAP_DAY} {HANG}")
        node.apply(jobs.replace(f'"{LEAP_DAY}"', '"* * * * * *"'))
        fill(disk, node)
        mail_about(node, "has a full disk")
        assert node.run("status").count("is full") == 1
        more_runs()
        stop(node.processes[1])
        node.start(1)
        more_runs()
        assert "restarted with a full disk" in node.run("status", "echo")
        mail_about(node, "interrupted")
        node.kill(1)
        (disk / "filler").unlink()
        node.serve()
        more_runs()
        assert len(marks(node)) == len(set(marks(node)))
        mail_about(node, "has disk space again")


@pytest.mark.root
def test_a_restarted_node_reports_the_recovery_of_a_disk_that_filled_between_two_samples():
    with memory_disk("40m") as disk, Single(data=disk / "data") as node:
        node.apply(imported(node.serve(), f"MAILTO=ann\n{LEAP_DAY} true"))
        [sensor] = [pid for pid, command in children(node.processes[1].pid) if " sense " in command]
        os.kill(sensor, signal.SIGKILL)
        fill(disk, node)
        mail_about(node, "has a full disk")
        until((node.data / "disk-full").exists, "the marker")
        node.kill(1)
        for path in [disk / "filler", *node.home.glob("sendmail.mail.*")]:
            path.unlink()
        mail_about(node.serve(), "has disk space again")
        until(lambda: not (node.data / "disk-full").exists(), "the removal of the marker")


@pytest.mark.root
def test_runs_that_a_full_disk_has_left_unlogged_are_not_reported_as_an_outage():
    with memory_disk("40m") as disk, Single(data=disk / "data") as node:
        jobs = imported(node.serve(), f"{LEAP_DAY} echo . >> marks")
        node.apply(jobs.replace(f'"{LEAP_DAY}"', '"* * * * * *"\nmissed-after = "4s"'))
        until(lambda: marks(node), "a run")
        fill(disk, node)
        count = len(marks(node))
        until(lambda: len(marks(node)) > count + 6, "unlogged runs")
        node.kill(1)
        (disk / "filler").unlink()
        node.serve()
        until(lambda: "may have started" in node.run("status", "echo"), "the report")


@pytest.mark.root
def test_schedules_outlast_the_buffer_for_a_full_disk_and_their_results_are_stored_later():
    # The option also limits the number of buffered records.
    with memory_disk("60m") as disk, Single("--snapshot-every=100", data=disk / "data") as node:
        # With `cpu`, the jobs start a few at a time, so that their records are not batched into fewer than 100.
        job = "command = 'echo $SCHEDULE$SCHEDULED_TIME >> marks', cpu = 1, schedule = '* * * * * *'"
        node.serve().apply("\n".join(f"job.j{number} = {{ {job} }}" for number in range(10)))
        until(lambda: marks(node), "a run")
        fill(disk, node)
        count = len(marks(node))
        until(lambda: len(marks(node)) > count + 120, "runs on the full disk")
        # This is enough space for the log, but not for the snapshot that must precede further records.
        os.truncate(disk / "filler", (disk / "filler").stat().st_size - 600_000)
        until(lambda: len(marks(node)) > count + 150, "further runs")
        assert "is full" in node.attempt("definitions", "delete", "mine").stderr
        (disk / "filler").unlink()
        until(lambda: node.attempt("definitions", "delete", "mine").returncode == 0, "a change")
        last = node.submit("true")
        runs = node.query("runs")["count"]
        node.kill(1)
        assert node.serve().query(f"jobs/{last}")
        assert node.query("runs")["count"] == runs > count + 120


@pytest.mark.root
def test_a_cluster_that_cannot_commit_reports_its_disks():
    def check(event):
        received = [bodies.get(timeout=WAIT_SECONDS_MAX) for _ in FOUNDERS]
        assert {(body["event"], body["node"]) for body in received} == {(event, f"node-{n}") for n in FOUNDERS}

    with memory_disk("60m") as disk, Cluster("--key-file=key") as cluster, receiver() as (url, bodies):
        for node in FOUNDERS:
            cluster.start(node, *cluster.founder_words(node, FOUNDERS, disk / str(node)))
        cluster.wait_for_members(*FOUNDERS, at=1)
        cluster.run("webhook", "set", url, at=1)
        fill(disk, cluster, at=1)
        check("disk_full")
        assert "is full" in cluster.attempt("status", "--check", at=1).stdout
        (disk / "filler").unlink()
        check("disk_recovered")
        until(lambda: cluster.attempt("status", "--check", at=1).returncode == 0, "a healthy cluster")
