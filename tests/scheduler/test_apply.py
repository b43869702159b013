"""Tests `scheduler apply`, `import-crontab`, and the commands for schedules and runs."""

import json
import os
import pathlib
import subprocess
import tempfile

from support.programs import SCHEDULER

from scheduler.server import PATIENCE_SECONDS, Scheduler

# This cron expression matches only a 29th of February that is a Sunday, so the schedule never fires during a test.
LEAP_DAY = "0 12 29 feb */7"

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
@reboot (sleep 1.5; expr 6 \* 7) &"""


def command(scheduler, *words, text="", status=0):
    """Runs a command. Returns its standard output, followed by its standard error if it is expected to fail."""
    env = {**os.environ, "RINGWISE_SERVER": "{}:{}".format(*scheduler.client), "TZ": "Asia/Tokyo"}
    done = subprocess.run(
        [SCHEDULER, *words],
        input=text,
        env=env,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
        check=False,
    )
    assert done.returncode == status, done
    return done.stdout + (done.stderr if status else "")


def reply(scheduler, *words):
    return json.loads(command(scheduler, *words, "--json"))


def outputs(scheduler, ended):
    return {job["name"]: command(scheduler, "result", job["id"]) for job in ended["jobs"]}


def check_apply(scheduler, directory):
    file = directory / "nightly.toml"
    file.write_text(PIPELINE.replace("FIXED", str(directory / "fixed")))
    (directory / "extract.py").write_text("open('orders.csv', 'w').write('1,2')")
    (directory / "lib").mkdir()
    (directory / "lib/header").write_text("old\n")
    assert "4 to add" in command(scheduler, "apply", "--dry-run", file)
    assert "4 added" in command(scheduler, "apply", file)
    for options in [[], ["--dry-run"]]:
        assert command(scheduler, "apply", file, *options) == "nightly: no changes\n"
    (directory / "lib/header").write_text("a,b\n")
    assert command(scheduler, "apply", file).startswith("change job load (inputs)\n")
    for text, expected in [
        ("", "has no table"),
        ("[job.a]\ncommand = 'true'\nafter = 'a'", "(line 3): job.a.after: the dependencies form a cycle"),
        ("[job.a]\ncommand = 'true'\ninputs = 'absent'", "(line 3): job.a.inputs: "),
        ("job.a.command = 'true'\n[schedule.s]\ncron = '@daily'\nmissed-after = 0", "(line 2): schedule.s: "),
    ]:
        error = command(scheduler, "apply", "--name", "nightly", "-", text=text, status=2)
        assert expected in error, error


def check_runs(scheduler, directory):
    failure = command(scheduler, "run", "--wait", "extract", status=1)
    assert "load failed" in failure and "skipped" in failure, failure
    [failed] = reply(scheduler, "runs", "--state", "failed")["runs"]
    assert failed["id"] in command(scheduler, "schedules", "history", "extract")
    assert "1 failed, 1 finished, 1 skipped" in command(scheduler, "runs")
    (directory / "fixed").touch()
    assert outputs(scheduler, reply(scheduler, "runs", "retry", "--wait", failed["id"]))["load"] == "a,b\n1,2"

    command(scheduler, "apply", "-", text="name = 'slow'\njob.nap.command = 'sleep 600'\njob.nap.outputs = ['out']")
    started = command(scheduler, "run", "--key", "once", "nap")
    assert command(scheduler, "run", "--key", "once", "nap") == started
    [nap] = reply(scheduler, "runs", "show", started.strip())["jobs"]
    assert "fetch --wait" in command(scheduler, "fetch", nap["id"], status=1)
    assert "cancelled" in command(scheduler, "runs", "cancel", "--wait", started.strip())


def check_unknown_names(scheduler):
    for mistake, listing in [
        ("result load", "list"),
        ("logs load", "list"),
        ("runs retry nightly", "runs"),
        ("run nightly.toml", "definitions"),
        ("definitions delete nightly.toml", "definitions"),
        ("schedules pause nightly", "schedules"),
    ]:
        assert f"`scheduler {listing}`" in command(scheduler, *mistake.split(), status=1), mistake


def check_schedules(scheduler):
    command(scheduler, "schedules", "pause", "extract")
    assert "paused" in command(scheduler, "schedules")
    command(scheduler, "schedules", "resume", "nightly:extract")
    assert "-02-29T12:00:00" in command(scheduler, "schedules")
    command(scheduler, "schedules", "pause", status=2)
    assert "4 to remove" in command(scheduler, "definitions", "delete", "nightly", "--dry-run")
    assert "4 removed" in command(scheduler, "definitions", "delete", "nightly")
    assert "nightly" not in command(scheduler, "definitions")


def check_crontab(scheduler, directory):
    crontab = CRONTAB.replace("DIRECTORY", str(directory))
    imported = command(scheduler, "import-crontab", "-", text=crontab)
    from_windows = "\ufeff" + crontab.replace("\n", "\r\n").replace(" feb ", "\tfeb\t")
    assert command(scheduler, "import-crontab", "-", text=from_windows) == imported
    assert "# Nightly work" in imported and "@reboot is not supported" in imported, imported
    command(scheduler, "apply", "--name", "imported", "-", text=imported)
    zones = {each["name"]: each["timezone"] for each in reply(scheduler, "schedules")["schedules"]}
    assert zones == {"echo": "Asia/Tokyo", "printf": "Europe/Berlin"}, zones
    printed = outputs(scheduler, reply(scheduler, "run", "--wait", "imported"))
    assert printed == {
        "echo": f"[ two  words ][] /bin/sh 100% {pathlib.Path.home().resolve()}\n",
        "printf": f"1 2 {directory} {directory} /bin:/nowhere $HOME first\nsecond\n",
        "expr": "42\n",
    }, printed
    for line, expected in [("@daily root sync", "sync"), ("@daily mail root", "mail root")]:
        assert f'command = "{expected}"' in command(scheduler, "import-crontab", "-", text=line)
    assert command(scheduler, "import-crontab", "-", text="\n0 25 * * * a", status=2).count("(line 2)") == 1


def test_files_are_applied_and_run():
    with Scheduler(workers=1) as scheduler, tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name).resolve()
        check_apply(scheduler, directory)
        check_runs(scheduler, directory)
        check_unknown_names(scheduler)
        check_schedules(scheduler)
        check_crontab(scheduler, directory)
