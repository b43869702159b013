"""Tests that the scheduler's defaults lose no work. `test_like_cron.py` compares them with cron's."""

import json
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.process_tree import alive
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import FOUNDERS, LEAP_DAY, Cluster, number
from scheduler.single import Single
from scheduler.webhooks import receiver

AWAIT_GATE = "until test -e $HOME/gate -o ! -e $HOME/key; do sleep 0.1; done"
GATED = f"echo start >> $HOME/marks; {AWAIT_GATE}; echo end >> $HOME/marks"


@pytest.fixture
def node():
    with Single("--cpu=2", "--drain-timeout=1s") as single:
        yield single.serve()


def marks(node):
    path = node.home / "marks"
    return path.read_text().split() if path.exists() else []


def test_only_jobs_that_need_it_get_a_private_directory(node):
    where = "echo $PWD $TMPDIR"
    # The node's HOME and TMPDIR are the same directory.
    (node.home / "input").touch()
    producer = node.submit("touch made", "--output=made")
    for options in [[], ["--keep-output"], ["--timeout=1h", "--memory-mb=64", "--cpu=1"]]:
        assert node.submit(where, "--wait", *options) == f"{node.home} {node.home}"
    failed = node.submit("false", "--output=made")
    prerequisites = [f"--after={producer}", f"--after-any={failed}"]
    for option in ["--private-directory", "--array=1", "--input=input", "--output=made", *prerequisites]:
        directory, temporary = node.submit(f"{where}; touch made", "--wait", option).split()
        assert directory == temporary != str(node.home), option


@pytest.mark.parametrize("limit", ["", "memory-mb = 64"])
def test_a_job_with_like_cron_and_no_directory_keeps_its_file(node, limit):
    node.apply(f"[job.a]\ncommand = 'seq 3 > orders.sql'\nlike-cron = true\n{limit}")
    node.run("run", "--wait", "a")
    assert (node.home / "orders.sql").read_text() == "1\n2\n3\n"


@pytest.mark.parametrize("home", ["data", "missing"])
def test_a_job_never_runs_in_the_data_directory(home):
    with Single() as node:
        node.env["HOME"] = str(node.home / home)
        node.serve().submit("seq 3 > orders.sql", "--wait")
        assert (node.home / "data-jobs/orders.sql").read_text() == "1\n2\n3\n"


@pytest.mark.root
def test_a_user_without_a_home_can_run_a_job(node):
    node.home.chmod(0o711)
    node.apply("job.a = { command = 'echo $PWD $LOGNAME', user = 'nobody' }")
    node.run("run", "--wait", "a")
    assert node.run("logs", "a") == "/ nobody"


def test_a_stop_kills_running_jobs_but_not_what_finished_jobs_have_left(node):
    daemon = f"({AWAIT_GATE}) > /dev/null 2>&1 & echo $!"
    kept, private = (int(node.submit(daemon, "--wait", *options)) for options in [[], ["--private-directory"]])
    node.submit(f"{daemon} > draft; mv draft unfinished; wait")
    unfinished = int(until((node.home / "unfinished").read_text, "the job"))
    assert alive([kept, unfinished]) and not alive([private])
    stop(node.processes[1])
    until(lambda: not alive([unfinished]), "the end of the running job")
    assert alive([kept])


def test_hung_jobs_block_no_schedule_and_an_array_is_bounded_by_the_cpus(node):
    array = node.submit(GATED, "--array=1-6")
    until(lambda: len(marks(node)) == 2, "a full node")
    node.submit("true", "--cpu=2")
    hung = "".join(f"job.hung{each}.command = '{AWAIT_GATE}'\n" for each in range(5))
    node.apply(f"{hung}job.plain.command = 'true'\njob.sized = {{ command = 'true', cpu = 1, memory-mb = 64 }}")
    for each in range(5):
        node.run("run", f"hung{each}")
    for name in ["plain", "sized"]:
        node.run("run", "--wait", name)
    assert marks(node) == ["start"] * 2
    (node.home / "gate").touch()
    node.run("result", "--wait", array)


@pytest.mark.parametrize(("overlap", "event"), [("skip", "missed"), ("queue", "slow")])
def test_a_run_that_blocks_later_occurrences_raises_an_alert(node, overlap, event):
    with receiver() as (url, bodies):
        node.run("webhook", "set", url)
        node.apply(f"job.a = {{ command = '{GATED}', schedule = '* * * * * *', overlap = '{overlap}' }}")
        assert bodies.get(timeout=WAIT_SECONDS_MAX)["event"] == event
        until(lambda: "holds up its schedule" in node.attempt("status", "--check").stdout, "the problem")


def start_scheduled_run(node, overlap):
    node.apply(f"job.work.command = '{GATED}'\nschedule.night = {{ cron = '{LEAP_DAY}', overlap = '{overlap}' }}")
    run = node.run("run", "--key=first", "night")
    until(lambda: marks(node), "the first run")
    return run


def test_a_manual_run_is_refused_while_an_occurrence_would_be_skipped(node):
    first = start_scheduled_run(node, "skip")
    for name in ["night", "work", "mine"]:
        assert f"the run {first} of mine:night has not ended" in node.run("run", name, status=1)
    assert node.run("run", "--key=first", "night") == first


@pytest.mark.parametrize("name", ["night", "work"])
def test_a_manual_run_with_wait_starts_after_the_earlier_run(node, name):
    start_scheduled_run(node, "skip")
    with ThreadPoolExecutor() as pool:
        second = pool.submit(node.run, "run", "--wait", name)
        try:
            until(lambda: len(json.loads(node.run("runs", "--json"))["runs"]) == 2, "the second run")
            node.submit("true", "--wait")
        finally:
            (node.home / "gate").touch()
        second.result()
    assert marks(node) == ["start", "end"] * 2


@pytest.mark.parametrize("name", ["night", "work"])
def test_a_manual_run_queues(node, name):
    start_scheduled_run(node, "queue")
    second = node.run("run", name)
    node.submit("true", "--wait")
    assert "allows no overlap" in node.run("show", second)
    (node.home / "gate").touch()
    node.run("runs", "show", "--wait", second)
    assert marks(node) == ["start", "end"] * 2


@pytest.mark.parametrize(("overlap", "state"), [("allow", "running"), ("replace", "cancelled")])
def test_a_manual_run_joins_or_replaces_the_earlier_one(node, overlap, state):
    first = start_scheduled_run(node, overlap)
    node.run("run", "night")
    until(lambda: marks(node) == ["start"] * 2, "the second run")
    assert node.query(f"runs/{first}")["state"] == state


def test_a_retry_waits_for_the_running_run(node):
    first = start_scheduled_run(node, "skip")
    node.run("runs", "cancel", first)
    node.run("run", "night")
    until(lambda: len(marks(node)) == 2, "the second run")
    node.run("runs", "retry", first)
    node.submit("true", "--wait")
    (node.home / "gate").touch()
    node.run("runs", "show", "--wait", first)
    assert marks(node) == ["start", "start", "end", "start", "end"]


def test_a_new_schedule_gets_the_zone_of_the_machine_and_keeps_it(node):
    def apply(zone, names, top=""):
        node.env["TZ"] = zone
        node.apply(top + "".join(f"job.{name} = {{ command = 'true', schedule = '{LEAP_DAY}' }}\n" for name in names))
        return [each["timezone"] for each in node.query("schedules")["schedules"]]

    assert apply("Asia/Tokyo", "a") == ["Asia/Tokyo"]
    assert apply("Etc/UTC", "ab") == ["Asia/Tokyo", "UTC"]
    assert apply("Europe/London", "ab") == ["Asia/Tokyo", "UTC"]
    assert apply("Europe/London", "ab", "timezone = 'Asia/Kolkata'\n") == ["Asia/Kolkata"] * 2


def test_a_file_from_another_directory_removes_no_job_unless_it_has_a_name(node):
    def apply(directory, jobs, *options, top="", status=0):
        file = node.home / directory / "jobs.toml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(top + "".join(f"job.{job}.command = 'true'\n" for job in jobs))
        return node.run("apply", file, *options, status=status)

    apply("shop", ["shared", "orders"])
    apply("shop", ["shared", "invoices"])
    stop(node.processes[1])
    node.serve()
    for options in [["--dry-run"], []]:
        refusal = apply("blog", ["shared", "feed"], *options, status=2)
        assert f"{node.home}/shop, and this file would remove its jobs invoices." in refusal
    assert "1 added, 0 changed, 0 removed" in apply("release-2", ["shared", "invoices", "more"])
    assert "1 removed" in apply("release-3", ["shared", "invoices"], top="name = 'jobs'\n")
    assert "1 removed" in apply("release-4", ["shared"], "--name=jobs")


def test_a_renamed_file_does_not_run_its_jobs_twice(node):
    text = "job.invoices.command = 'true'\nschedule.daily = { cron = '@daily' }\n"
    for name in ["jobs.toml", "staging.toml"]:
        (node.home / name).write_text(text)
        node.run("apply", node.home / name)
    renamed = (node.home / "jobs.toml").rename(node.home / "shop.toml")
    assert 'renamed from "jobs"' in node.run("apply", renamed, status=2)
    assert "no changes" in node.run("apply", renamed, "--name=jobs")
    node.run("definitions", "delete", "jobs")
    assert "0 removed" in node.run("apply", renamed)


@pytest.mark.parametrize(
    "text",
    [
        "timezon = 'UTC'\njob.a.command = 'true'",
        "job.a = { command = 'true', timezon = 'UTC' }",
        "job.a.command = 'true'\nschedule.s = { cron = '@daily', timezon = 'UTC' }",
        "job.a.command = 'true'\n[timezon.s]",
    ],
)
def test_a_misspelt_key_of_a_job_file_is_an_error(text):
    with Single() as node:
        assert "timezon: there is no such key" in node.apply(text, status=2)


def test_a_misspelt_key_of_the_configuration_is_an_error():
    with Single() as node:
        (node.home / "node.toml").write_text("worker-timout = '1m'")
        assert "worker-timout" in node.run("serve", "--port=0", "--config=node.toml", status=2)


def test_a_backup_of_release_0_1_6_keeps_its_limits_until_the_file_is_applied(node):
    def settings():
        node.run("run", "--wait", "a")
        job = json.loads(node.run("show", "a"))
        return [job[field] for field in ["timeout_s", "memory_mb", "cpu", "private_directory"]]

    (node.home / "saved").mkdir()
    definitions = {"mine": {"jobs": {"a": {"program": "true", "interpreter": "/bin/sh"}}, "schedules": {}}}
    (node.home / "saved/backup.json").write_text(json.dumps({"format": 1, "definitions": definitions}))
    node.run("restore", "saved")
    assert settings() == [60, 128, 1, True]
    assert "change job a (cpu" in node.apply("job.a.command = 'true'")
    node.run("backup", "again")
    node.run("restore", "--yes", "again")
    assert settings() == [None, None, None, False]


def test_a_stalled_worker_keeps_its_job_and_a_dead_one_loses_it():
    with Cluster("--key-file=key") as cluster:
        cluster.form()

        def worker_of(job):
            until(lambda: cluster.query(f"jobs/{job}")["state"] == "running", "the job")
            return number(cluster.query(f"jobs/{job}")["worker"])

        job = cluster.submit(GATED)
        worker = worker_of(job)
        os.kill(cluster.processes[worker].pid, signal.SIGSTOP)
        time.sleep(3)
        os.kill(cluster.processes[worker].pid, signal.SIGCONT)
        cluster.wait_for_members(*FOUNDERS)
        assert (cluster.query(f"jobs/{job}")["attempt"], marks(cluster)) == (1, ["start"])
        cluster.kill(worker)
        until(lambda: marks(cluster) == ["start"] * 2, "the second attempt")
