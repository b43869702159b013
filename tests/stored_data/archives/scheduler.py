"""The data of a scheduler cluster and of a single node, a backup, and the volume of `scheduler cron`."""

import contextlib
import pathlib
import shutil
import tempfile
from functools import partial

from support.programs import SCHEDULER
from support.waiting import until

from stored_data.programs import ask, request, run, serving

# A run of `second` succeeds only if its jobs get the recorded input file, secret and environment.
JOB_FILE = """
[job.first]
schedule = "30 2 1 1 *"
command = 'mkdir out && cp input.txt out && echo "$PASSWORD $GREETING" > out/variables.txt'
inputs = ["input.txt"]
outputs = ["out"]
secrets = ["PASSWORD"]
env = { GREETING = "hello" }

[job.second]
after = ["first"]
command = 'test "$(cat out/input.txt out/variables.txt)" = "$(printf "the input\\\\nhunter2 hello")"'
"""
HISTORY_FILE = """
job.greets.command = "echo hello"
job.fails.command = "exit 3"
"""
# The sixth field is a year, so the history does not depend on the date.
CRONTAB = """
30 2 1 1 * 2099 echo hello
30 3 1 1 * 2099 false
"""


def command(at, *words, **options):
    return run(SCHEDULER, *words, "--server", at, **options)


def apply_pipeline(at):
    """Applies `JOB_FILE` with its input file and its secret."""
    # The scheduler stores the directory of the file, which must therefore be one that every machine has.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as home:
        pathlib.Path(home, "nightly.toml").write_text(JOB_FILE)
        pathlib.Path(home, "input.txt").write_text("the input\n")
        command(at, "secrets", "set", "PASSWORD", stdin="hunter2")
        command(at, "apply", "nightly.toml", cwd=home)


def write_cluster(folder):
    with serving(SCHEDULER, "up", "--port", "0", "--data", folder) as ready:
        at = ready["client"]
        jobs = {}
        for n in range(10):
            job = ask(at, "/api/v1/jobs", {"program": f"print({n} * 7)"}, {"Idempotency-Key": f"k{n}"})["id"]
            until(lambda job=job: ask(at, f"/api/v1/jobs/{job}")["state"] == "finished", "a job")
            jobs[job] = ask(at, f"/api/v1/jobs/{job}")["result"]["stdout"]
        apply_pipeline(at)
        command(at, "run", "--wait", "second")
        job = next(job["id"] for job in ask(at, "/api/v1/jobs")["jobs"] if "first" in (job["name"] or ""))
        paths = [f"/api/v1/jobs/{job}/files/out/{name}" for name in ("input.txt", "variables.txt")]
        files = {path: request(at, "GET", path).text for path in paths}
        assert list(files.values()) == ["the input\n", "hunter2 hello\n"], files
    return {"jobs": jobs, "files": files, "defined": "second"}


def read_cluster(where, facts):
    with serving(SCHEDULER, "up", "--port", "0", "--data", where) as ready:
        at = ready["client"]
        until(lambda: ask(at, "/api/v1/jobs"), "a leader")
        wrong = [job for job, out in facts["jobs"].items() if ask(at, f"/api/v1/jobs/{job}")["result"]["stdout"] != out]
        wrong += [path for path, text in facts.get("files", {}).items() if request(at, "GET", path).text != text]
        if "defined" in facts:
            command(at, "run", "--wait", facts["defined"])
        return wrong


@contextlib.contextmanager
def single_node(folder, *options):
    """Runs `scheduler serve`, and yields its address once it leads."""
    with serving(SCHEDULER, "serve", "--port", "0", "--data", folder, *options) as ready:
        until(lambda: ask(ready["node-1"], "/api/v1/jobs"), "a leader")
        yield ready["node-1"]


def history(at):
    """Returns the schedule and the latest results of each defined job."""
    jobs = ask(at, "/api/v1/status")["jobs"]
    return {job["id"]: {key: job[key] for key in ("cron", "paused", "recent")} for job in jobs}


def write_history(at):
    """Defines jobs, and runs each of them. The schedule is paused, so that the history does not depend on the date."""
    apply_pipeline(at)
    command(at, "schedules", "pause", "first")
    command(at, "apply", "--name", "plain", "-", stdin=HISTORY_FILE)
    command(at, "run", "fails")
    until(lambda: history(at)["plain:fails"]["recent"], "the failure")
    for name in ("second", "greets", "greets"):
        command(at, "run", "--wait", name)


def contains(found, recorded):
    """Returns whether two JSON values are equal, apart from fields that only `found` has."""
    if isinstance(recorded, dict):
        return all(key in found and contains(found[key], value) for key, value in recorded.items())
    if isinstance(recorded, list):
        return len(found) == len(recorded) and all(map(contains, found, recorded))
    return found == recorded


def read_history(at, facts):
    found = history(at)
    wrong = [name for name, job in facts["history"].items() if not contains(found.get(name, {}), job)]
    command(at, "run", "--wait", facts["defined"])
    return wrong


def write_single(folder):
    """Leaves a history that begins in a snapshot and continues in the log."""
    with single_node(folder, "--snapshot-every", "100") as at:
        write_history(at)
        for _ in range(100):
            request(at, "PUT", "/api/v1/secrets/FILLER", {"value": "one more log entry"})
        until(lambda: any(folder.glob("*.snapshot")), "a snapshot")
    with single_node(folder) as at:
        command(at, "run", "--wait", "greets")
        return {"history": history(at), "output": {"greets": command(at, "logs", "greets")}, "defined": "second"}


def read_node(where, facts, start):
    with start(where) as at:
        wrong = [f"output of {name}" for name, text in facts["output"].items() if command(at, "logs", name) != text]
        return wrong + read_history(at, facts)


def write_backup(folder):
    with tempfile.TemporaryDirectory() as data, single_node(data) as at:
        write_history(at)
        command(at, "backup", folder / "backup")
        shutil.copy(f"{data}/cluster.key", folder)
        return {"history": history(at), "defined": "second"}


def read_backup(where, facts):
    with single_node(where / "data", "--key-file", where / "cluster.key") as at:
        command(at, "restore", where / "backup")
        return read_history(at, facts)


@contextlib.contextmanager
def cron(folder):
    """Runs `scheduler cron` with the crontab and the volume in `folder`, and yields its address."""
    with serving(SCHEDULER, "cron", "crontab", "--port", "0", "--data", "data", cwd=folder) as ready:
        yield ready["node-1"]


def write_cron(folder):
    """Adds a line in front of another with the same program, so that only the volume knows which one is `echo`."""
    (folder / "crontab").write_text(CRONTAB)
    with cron(folder) as at:
        command(at, "run", "false")
        until(lambda: history(at)["crontab:false"]["recent"], "the failure")
        command(at, "run", "--wait", "echo")
    (folder / "crontab").write_text(f"30 1 1 1 * 2099 echo added{CRONTAB}")
    with cron(folder) as at:
        command(at, "run", "--wait", "crontab:echo")
        output = {"crontab:echo": command(at, "logs", "crontab:echo")}
        return {"history": history(at), "output": output, "defined": "crontab:echo"}


ARCHIVES = {
    "scheduler": (write_cluster, read_cluster),
    "scheduler-single": (write_single, partial(read_node, start=single_node)),
    "scheduler-cron": (write_cron, partial(read_node, start=cron)),
    "scheduler-backup": (write_backup, read_backup),
}
