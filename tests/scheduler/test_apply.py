"""Tests `scheduler apply`, `import-crontab`, and the commands for schedules and runs."""

import json

import pytest
from support.timeouts import STABLE_LEASES

from scheduler.cluster import LEAP_DAY
from scheduler.server import Scheduler

pytestmark = pytest.mark.quick

PIPELINE = f"""
[job.extract]
file = "extract.py"
schedule = "{LEAP_DAY}"
outputs = ["orders.csv"]

[job.load]
command = "test -e FIXED && cat lib/header orders.csv"
after = ["extract"]
inputs = ["lib/"]

[job.report]
command = "true"
after = ["load"]
"""

CRONTAB = rf"""# Nightly work
GREETING = " two  words "
{LEAP_DAY} echo "[$GREETING][$LATER]" $SHELL 100\% "$PWD"
SHELL=/bin/bash
HOME=DIRECTORY
PATH=/bin:/nowhere
LATER='$HOME'
CRON_TZ=Europe/Berlin
{LEAP_DAY} printf '\%s ' {{1..2}} "$PWD" ~ $PATH "$LATER"; cat%first%second
@reboot expr 6 \* 7"""


@pytest.fixture
def scheduler():
    with Scheduler(*STABLE_LEASES, workers=1) as scheduler:
        scheduler.env["TZ"] = "Asia/Tokyo"
        yield scheduler


def reply(scheduler, *words):
    return json.loads(scheduler.output(*words, "--json"))


def outputs(scheduler, ended):
    return {job["name"]: scheduler.output("result", job["id"]) for job in ended["jobs"]}


def check_apply(scheduler, directory):
    file = directory / "nightly.toml"
    file.write_text(PIPELINE.replace("FIXED", str(directory / "fixed")))
    (directory / "extract.py").write_text("open('orders.csv', 'w').write('1,2')")
    (directory / "lib").mkdir()
    (directory / "lib/header").write_text("old\n")
    assert "4 to add" in scheduler.output("apply", "--dry-run", file)
    assert "4 added" in scheduler.output("apply", file)
    for options in [[], ["--dry-run"]]:
        assert scheduler.output("apply", file, *options) == "nightly: no changes\n"
    (directory / "lib/header").write_text("a,b\n")
    assert scheduler.output("apply", file).startswith("change job load (inputs)\n")
    for text, expected in [
        ("", "has no table"),
        ("[job.a]\ncommand = 'true'\nafter = 'a'", "(line 3): job.a.after: the dependencies form a cycle"),
        ("[job.a]\ncommand = 'true'\ninputs = 'absent'", "(line 3): job.a.inputs: "),
        ("job.a.command = 'true'\n[schedule.s]\ncron = '@daily'\nmissed-after = 0", "(line 2): schedule.s: "),
    ]:
        error = scheduler.output("apply", "--name", "nightly", "-", text=text, status=2)
        assert expected in error, error


def check_runs(scheduler, directory):
    done = scheduler.attempt("run", "--wait", "extract")
    failure = done.stdout + done.stderr
    assert done.returncode == 1 and "load failed" in failure and "skipped" in failure, done
    [failed] = reply(scheduler, "runs", "--state", "failed")["runs"]
    assert failed["id"] in scheduler.output("schedules", "history", "extract")
    assert "1 failed, 1 finished, 1 skipped" in scheduler.output("runs")
    (directory / "fixed").touch()
    assert outputs(scheduler, reply(scheduler, "runs", "retry", "--wait", failed["id"]))["load"] == "a,b\n1,2"

    scheduler.output("apply", "-", text="name = 'slow'\njob.nap.command = 'sleep 600'\njob.nap.outputs = ['out']")
    started = scheduler.output("run", "--key", "once", "nap")
    assert scheduler.output("run", "--key", "once", "nap") == started
    [nap] = reply(scheduler, "runs", "show", started.strip())["jobs"]
    assert "fetch --wait" in scheduler.output("fetch", nap["id"], status=1)
    assert "cancelled" in scheduler.output("runs", "cancel", "--wait", started.strip())


def check_unknown_names(scheduler):
    for mistake, listing in [
        ("result nosuch", "list"),
        ("logs nosuch", "list"),
        ("runs retry nosuch", "runs"),
        ("run nightly.toml", "definitions"),
        ("definitions delete nightly.toml", "definitions"),
        ("schedules pause nightly", "schedules"),
    ]:
        assert f"`scheduler {listing}`" in scheduler.output(*mistake.split(), status=1), mistake


def check_schedules(scheduler):
    scheduler.output("schedules", "pause", "extract")
    assert "paused" in scheduler.output("schedules")
    scheduler.output("schedules", "resume", "nightly:extract")
    assert "-02-29T12:00:00" in scheduler.output("schedules")
    scheduler.output("schedules", "pause", status=2)
    assert "4 to remove" in scheduler.output("definitions", "delete", "nightly", "--dry-run")
    assert "4 removed" in scheduler.output("definitions", "delete", "nightly")
    assert "nightly" not in scheduler.output("definitions")


def test_files_are_applied_and_run(scheduler, tmp_path):
    check_apply(scheduler, tmp_path)
    check_runs(scheduler, tmp_path)
    check_unknown_names(scheduler)
    check_schedules(scheduler)


def test_an_imported_crontab_runs_as_under_cron(scheduler, tmp_path):
    directory = tmp_path.resolve()
    crontab = CRONTAB.replace("DIRECTORY", str(directory))
    imported = scheduler.output("import-crontab", "-", text=crontab)
    from_windows = "\ufeff" + crontab.replace("\n", "\r\n").replace(" feb ", "\tfeb\t")
    assert scheduler.output("import-crontab", "-", text=from_windows) == imported
    assert "# Nightly work" in imported, imported
    scheduler.output("apply", "--name", "imported", "-", text=imported)
    zones = {each["name"]: each["timezone"] for each in reply(scheduler, "schedules")["schedules"]}
    assert zones == {"echo": "Asia/Tokyo", "printf": "Europe/Berlin", "expr": "Europe/Berlin"}, zones
    printed = outputs(scheduler, reply(scheduler, "run", "--wait", "imported"))
    assert printed == {
        "echo": f"[ two  words][] /bin/sh 100% {scheduler.home}\n",
        "printf": f"1 2 {directory} {directory} /bin:/nowhere $HOME first\nsecond\n",
        "expr": "42\n",
    }, printed
    for line, expected in [("@daily root sync", "sync"), ("@daily mail root", "mail root")]:
        assert f'command = "{expected}"' in scheduler.output("import-crontab", "-", text=line)
    assert scheduler.output("import-crontab", "-", text="\n0 25 * * * a", status=2).count("(line 2)") == 1
