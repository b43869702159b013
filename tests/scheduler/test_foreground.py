"""Tests `scheduler cron`, the main program of a container."""

import json
import os
import re
import signal
import time
from pathlib import Path

import pytest
from support.processes import Process, stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import PAGE
from scheduler.single import Single

EVERY_SECOND = "* * * * * * *"
AWAIT_GATE = "until test -e gate -o ! -e key; do sleep 0.1; done"


@pytest.fixture
def node():
    with Single() as single:
        yield single


def start(node, *options, prefix=()):
    command = [*prefix, *node.program, "cron", "crontab", "--port=0", *options]
    return node.enter_context(Process(command, cwd=node.home, env=node.env))


def logged(process, pattern):
    return until(lambda: re.search(pattern, process.logged()), pattern)


def connect(node, process):
    node.addresses[PAGE] = logged(process, r"READY scheduler node-1=(\S+) ")[1]
    return process


def cron(node, crontab, *options, prefix=()):
    (node.home / "crontab").write_text(crontab)
    return connect(node, start(node, *options, prefix=prefix))


def container(setup):
    return ["unshare", "--uts", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", f'{setup}; exec "$@"', "sh"]


def test_jobs_inherit_the_environment_which_stays_off_the_volume(node):
    node.env.update(TOKEN="correct-horse", SCHEDULE="mine", A="outer", RINGWISE_LISTEN="0.0.0.0")
    crontab = 'A=inner\n@reboot printf "%s " ${#TOKEN} $SCHEDULE $A $PWD >&2; exit 3\n@reboot seq 20000 &\n'
    process = cron(node, crontab, "--data=data")
    logged(process, r"warn  job crontab:printf \S+ failed: exit status 3")
    logged(process, r"job crontab:seq \S+ succeeded")
    stop(process)
    assert node.address(PAGE).startswith("127.0.0.1:")
    assert f"[printf] 13 mine inner {node.home} \n" in process.logged()
    assert re.findall(r"(?m)^\[seq\] (.*)", process.logged()) == [str(n + 1) for n in range(20000)]
    stored = b"".join(path.read_bytes() for path in node.data.rglob("*") if path.is_file())
    assert b"inner" in stored and b"correct-horse" not in stored


def test_a_swapped_link_is_followed_and_a_broken_edit_changes_nothing(node):
    def publish(version, text):
        (node.home / version).mkdir()
        (node.home / version / "crontab").write_text(text)
        (node.home / "new").symlink_to(version)
        (node.home / "new").rename(node.home / "..data")

    (node.home / "crontab").symlink_to("..data/crontab")
    publish("1", f"{EVERY_SECOND} echo one")
    node.env["TZ"] = "Asia/Tokyo"
    process = connect(node, start(node))
    assert node.status()["jobs"][0]["next"].endswith("+09:00")
    publish("2", "61 * * * * echo two")
    logged(process, r"(?s)crontab \(line 1\).*\[echo\] one")
    assert "line 1" in node.run("cron", "--test", "crontab", status=2)
    publish("3", f"CRON_TZ=Asia/Kolkata\n{EVERY_SECOND} printf $SCHEDULED_TIME")
    process.send_signal(signal.SIGUSR2)
    logged(process, r"\[printf\] .*\+05:30")
    assert [job["id"] for job in node.status()["jobs"]] == ["crontab:printf"]
    assert process.logged().count("(line 1)") == 1


def replace(node, crontab):
    (node.home / "new").write_text(crontab)
    (node.home / "new").rename(node.home / "crontab")


def names(node):
    return [job["id"].removeprefix("crontab:") for job in node.status()["jobs"]]


def test_a_running_job_keeps_its_name_through_edits_and_an_empty_file(node):
    line = f"{EVERY_SECOND} echo began; {AWAIT_GATE}"
    process = cron(node, line)
    logged(process, r"\[echo\] began")
    replace(node, f"@yearly echo other\n{line}")
    logged(process, "jobs: 2")
    both = names(node)
    assert both[0] == "echo"
    for text, problem in [("", "crontab is empty"), ("61 * * * * echo", "line 1")]:
        replace(node, text)
        logged(process, problem)
        assert problem in str(node.status()["problems"]) and names(node) == both
        node.run("status", "--check", status=1)
    replace(node, f"@yearly echo other\n{line} # edited\n@yearly true")
    logged(process, r"(?s)jobs: 3.*crontab:echo skipped")
    assert names(node) == [*both, "true"] and process.logged().count("] began") == 1
    assert "previous jobs" not in str(node.status()["problems"])
    replace(node, "# No jobs.")
    logged(process, "jobs: 0")
    assert names(node) == []
    replace(node, "\n")
    assert "is empty" in node.run("cron", "crontab", status=2)


def test_occurrences_during_a_restart_survive_a_second_line_for_the_program(node):
    line = f"{EVERY_SECOND} echo at $SCHEDULED_TIME"
    process = cron(node, line, "--data=data")
    first_job = logged(process, r"crontab:echo \((\w+)\) succeeded")[1]
    stop(process)
    stopped = time.time()
    until(lambda: time.time() > stopped + 4, "four occurrences")
    process = cron(node, f"@yearly echo other\n{line}", "--data=data", "--drain-timeout=5m")
    # One of the overdue occurrences starts, and the others share a line of the log.
    assert int(logged(process, r"crontab:echo skipped (\d+) run")[1]) >= 3
    assert first_job in [record["job"] for record in node.status("echo")["jobs"][0]["recent"]]
    assert json.loads(node.run("definitions", "show", "crontab"))["schedules"]["echo"]["missed_after_s"] == 360


def test_a_missed_run_is_logged_as_missed(node):
    process = node.serve().processes[1]
    node.apply('[job.a]\ncommand = "true"\nschedule = "* * * * * *"\nmissed = "skip"\nmissed-after = 1')
    process.send_signal(signal.SIGSTOP)
    stopped = time.time()
    until(lambda: time.time() > stopped + 3, "three occurrences")
    process.send_signal(signal.SIGCONT)
    logged(process, r"mine:a missed \d+ runs?: the scheduler was unavailable")


def test_a_lost_run_is_not_announced_to_start_again(node):
    process = cron(node, f"@reboot echo began; {AWAIT_GATE}", "--drain-timeout=2s")
    logged(process, "began")
    process.terminate()
    assert "start again" not in logged(process, "failed: it was interrupted.*\n")[0]


def test_a_single_command_that_handles_sigterm_has_its_own_result(node):
    (node.home / "graceful").write_text(f"trap 'exit $1' TERM; echo began; {AWAIT_GATE}")
    lines = ["cd . && sh graceful 0 2>&1", "sh graceful 3", "sh graceful 0 && true"]
    process = cron(node, "".join(f"@reboot {line}\n" for line in lines), "--signal-jobs")
    logged(process, r"(?s)began.*began.*began")
    stop(process)
    results = re.findall(r"\) (succeeded|failed: exit status \d+|failed: it was killed)", process.logged())
    assert sorted(results) == ["failed: exit status 3", "failed: it was killed", "succeeded"]


def test_a_command_that_exits_before_its_shell_gets_the_cpu_has_its_own_result(node):
    jobs = 20
    (node.home / "graceful").write_text(f"trap 'exit 0' TERM; chrt --idle -p 0 $PPID; echo began; {AWAIT_GATE}")
    crontab = "".join(f"@reboot cd . && sh graceful {job}\n" for job in range(jobs))
    process = cron(node, crontab, "--signal-jobs", prefix=["taskset", "-c", str(min(os.sched_getaffinity(0)))])
    until(lambda: process.logged().count("began") == jobs, "the start of all jobs")
    stop(process)
    assert re.findall(r"\) (succeeded|failed)", process.logged()) == ["succeeded"] * jobs


def test_sigterm_is_forwarded_and_the_job_is_awaited(node):
    line = f"{EVERY_SECOND} trap 'echo signalled' TERM; echo began; {AWAIT_GATE}; echo ended"
    process = cron(node, line, "--signal-jobs", "--drain-timeout=1h", "--log-format=json")
    logged(process, r"(?s)began.*the previous run had not ended")
    process.terminate()
    logged(process, "signalled")
    (node.home / "gate").touch()
    assert process.wait(WAIT_SECONDS_MAX) == 0
    lines = [json.loads(line) for line in process.logged().splitlines() if not line.startswith("READY")]
    printed = [line["message"] for line in lines if line.get("job") == "trap" and line["message"] != "Terminated"]
    assert printed == ["began", "signalled", "ended"] and "succeeded" in process.logged()


@pytest.mark.parametrize("options", [[], ["--finish-jobs"]], ids=["default", "finish-jobs"])
def test_a_stop_waits_for_the_running_job(node, options):
    process = cron(node, f"@reboot echo began; {AWAIT_GATE}; echo ended", *options, "--passthrough-logs")
    logged(process, "began")
    process.terminate()
    logged(process, "waiting up to")
    (node.home / "gate").touch()
    assert process.wait(WAIT_SECONDS_MAX) == 0 and "\nended\n" in process.logged()


def test_an_earlier_import_on_the_volume_is_paused(node):
    node.serve().apply(node.run("import-crontab", "-", text="@daily true"))
    stop(node.processes[1])
    cron(node, "@daily true", "--data=data")
    assert {job["id"]: job["paused"] for job in node.status()["jobs"]} == {"crontab:true": False, "mine:true": True}


@pytest.mark.root
def test_a_stranger_needs_no_account_volume_or_writable_root(node):
    node.program = node.unprivileged_program()
    node.env = {"PATH": os.defpath + ":/usr/sbin"}
    setup = "mount -t tmpfs shm /dev/shm; mount --bind /tmp /tmp; mount -o remount,bind,ro /tmp"
    # A zombie keeps its entry in /proc.
    line = "@reboot echo ${HOME-none}; orphan=$(true & echo $!); while test -e /proc/$orphan; do sleep 0.1; done"
    process = cron(node, line, prefix=container(f"{setup}; mount -o remount,bind,ro /"))
    logged(process, r"(?s)\[echo\] none.*succeeded")


@pytest.mark.root
def test_replaced_containers_run_no_occurrence_twice(node, full):
    """Each container starts before its predecessor ends, by SIGTERM or SIGKILL and in the middle of a job."""
    crontab = f"{EVERY_SECOND} echo $SCHEDULED_TIME >> short; echo ran\n"
    crontab += f"{EVERY_SECOND} printenv SCHEDULED_TIME >> long; echo ran; sleep 600"
    process = cron(node, crontab, "--data=data", "--signal-jobs", prefix=container("hostname first"))
    first_job = logged(process, r"crontab:echo \((\w+)\) succeeded")[1]
    replacements = 10 if full else 2
    for number in range(replacements):
        logged(process, r"\[printenv\]")
        successor = start(node, "--data=data", "--signal-jobs", prefix=container(f"hostname host{number}"))
        logged(successor, "waiting for the other")
        init = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        os.kill(init, signal.SIGKILL if number % 2 else signal.SIGTERM)
        assert process.wait(WAIT_SECONDS_MAX) == 0 or number % 2
        process = connect(node, successor)
        logged(process, r"\[echo\]")
    logged(process, r"\[printenv\]")
    for name in ["short", "long"]:
        times = (node.home / name).read_text().split()
        assert len(times) == len(set(times)) > replacements
    assert first_job in [record["job"] for record in node.status("echo")["jobs"][0]["recent"]]


@pytest.mark.parametrize("is_init", [False, True], ids=["plain", "PID 1"])
def test_sigquit_stops_it_as_it_stops_supercronic(node, is_init):
    job = f"trap 'echo stopping; exit 0' TERM; grep SigBlk /proc/self/status; {AWAIT_GATE}"
    process = cron(node, f"@reboot {job}", "--signal-jobs", prefix=container("true") if is_init else ())
    assert int(logged(process, r"SigBlk:\s+(\w+)")[1], 16) == 0
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    os.kill(int(children.read_text()) if is_init else process.pid, signal.SIGQUIT)
    assert process.wait(WAIT_SECONDS_MAX) == 0 and "] stopping" in process.logged()


@pytest.mark.parametrize(
    "setup",
    [
        "cp zone /etc/localtime",
        "cp zone /etc/localtime; echo Etc/UTC > /etc/timezone",
        "ln -s /usr/share/zoneinfo/Etc/UTC /etc/localtime; mount --bind zone /etc/localtime",
        "ln -s /usr/share/zoneinfo/Europe/Berlin /etc/localtime; mount --bind zone /etc/localtime",
        "echo Etc/UTC > /etc/timezone; export TZ=JST-9",
    ],
    ids=["copy", "outdated name", "mount onto UTC", "mount onto a city", "TZ without a name"],
)
def test_schedules_have_the_zone_that_date_shows(node, setup):
    (node.home / "zone").write_bytes(Path("/usr/share/zoneinfo/Asia/Tokyo").read_bytes())
    prefix = container(f"mount -t tmpfs none /etc; unset TZ; {setup}")
    process = cron(node, f"{EVERY_SECOND} echo $(date +%:z) $SCHEDULED_TIME", prefix=prefix)
    assert logged(process, r"\[echo\] (\S+) \S+(\S{6})\n").groups() == ("+09:00", "+09:00")
