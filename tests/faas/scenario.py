"""Kills services, workers and the store's leader while `map` runs, and checks that every task has exactly one result."""

import argparse
import concurrent.futures
import functools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

import ringwise
from support.programs import ROOT
from support.waiting import until

from faas.cluster import Cluster, connected_workers

# The limit for a wait whose length depends on the number of tasks.
STAGE_SECONDS_MAX = 120
GROUP = "scenario"
STAGE_TASKS_MIN = 500


def square(brakes, stage_tasks, number):
    """Returns the square, the attempt, and a random token that distinguishes this run from any other run of the task.

    The tasks are divided into stages: one for each kill, and a final stage. While the directory `brakes` contains a
    file named after a task's stage, the task waits for up to half a second. The file is deleted only when the cluster
    has recovered from the previous stage's kill. This keeps even a fast machine from finishing all tasks too early.
    """
    deadline = time.monotonic() + 0.5
    while os.path.exists(f"{brakes}/{number // stage_tasks}") and time.monotonic() < deadline:
        time.sleep(0.01)
    return number * number, int(os.environ["FAAS_ATTEMPT"]), os.urandom(8)


def choose_victim(cluster, kill):
    turn, kind = divmod(kill, 3)
    if kind == 0:
        return max(cluster.services, key=connected_workers)
    return cluster.workers[turn % 3] if kind == 1 else cluster.leader()


def kill_during_stage(cluster, kill, stage_tasks, mapping):
    victim = choose_victim(cluster, kill)

    def in_full_flow():
        assert not mapping.done(), f"map ended before kill {kill + 1}: {mapping.exception()!r}"
        tasks = cluster.tasks()
        return tasks["running"] > 0 and tasks["completed"] >= (kill + 0.25) * stage_tasks and tasks

    tasks = until(in_full_flow, "tasks to complete", STAGE_SECONDS_MAX)
    victim.kill()
    name = f"{victim.name} (leader)" if victim in cluster.nodes else victim.name
    print(f"{kill + 1:>4}  {name:<15} {tasks['completed']:>9,} {tasks['running']:>8,}")
    # The survivors must make progress without the victim.
    completed = cluster.tasks()["completed"]
    until(lambda: cluster.tasks()["completed"] > completed, f"progress without {victim.name}")
    victim.start()
    cluster.wait_until_whole()


def in_background(function):
    """Runs `function` in a thread and returns a future. Unlike an executor, this thread does not delay the exit."""
    future = concurrent.futures.Future()

    def run():
        try:
            future.set_result(function())
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def check(cluster, count, results):
    """Checks that each task has exactly one result, and that the result is correct.

    If a task had committed a second result, the store's `completed` counter would be too high, and the stored token
    would differ from the token that `map` returned.
    """
    assert [result[0] for result in results] == [number * number for number in range(count)], "a result is wrong"
    for service in cluster.services:
        with ringwise.Client(service.keys["http"]) as client:
            stored = list(client.group(GROUP).results(timeout=STAGE_SECONDS_MAX))
        assert stored == results, f"{service.name} has other results than map returned"
    tasks = cluster.tasks()
    expected = {"accepted": count, "completed": count, "failed": 0, "queued": 0, "running": 0}
    assert expected.items() <= tasks.items(), f"the store's counters are {tasks}"


def run_scenario(cluster, count, kills):
    stage_tasks = -(-count // (kills + 1))
    brakes = cluster.folder / "brakes"
    brakes.mkdir()
    brakes.chmod(0o755)
    for stage in range(1, kills + 1):
        (brakes / str(stage)).touch()
    print(f"The cluster's page is at http://{cluster.address}/ui/\nkill  process         completed  running")
    client = ringwise.Client(cluster.address)
    task = functools.partial(square, str(brakes), stage_tasks)
    began = time.monotonic()
    mapping = in_background(lambda: list(client.map(task, range(count), name=GROUP)))
    for kill in range(kills):
        kill_during_stage(cluster, kill, stage_tasks, mapping)
        (brakes / str(kill + 1)).unlink()
    results = mapping.result(STAGE_SECONDS_MAX + stage_tasks / 100)
    repeated = sum(attempt > 1 for _, attempt, _ in results)
    print(f"map took {time.monotonic() - began:.0f} s, and {repeated:,} tasks needed more than one attempt.")
    check(cluster, count, results)
    print(f"After {kills} kills, each of the {count:,} tasks has exactly one result.")


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/faas-cluster", description=__doc__)
    parser.add_argument("--tasks", type=int, default=100_000, help="number of tasks (default: %(default)s)")
    parser.add_argument("--kills", type=int, default=30, help="number of kills (default: %(default)s)")
    parser.add_argument("--programs", type=Path, help="directory with dht, faas and balancer (default: build them)")
    options = parser.parse_args()
    if options.kills < 0 or options.tasks < STAGE_TASKS_MIN * (options.kills + 1):
        parser.error(f"--kills must be from 0 to one less than --tasks divided by {STAGE_TASKS_MIN}")
    names = ("dht", "faas", "balancer")
    if not options.programs:
        build = ["cargo", "build", "--release", "--locked", *(f"--bin={name}" for name in names)]
        if not shutil.which("cargo") or subprocess.call(build, cwd=ROOT) != 0:
            parser.error("cargo cannot build the programs; see docs/install.md, or use --programs")
        options.programs = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release"
    if missing := [name for name in names if not (options.programs / name).is_file()]:
        parser.error(f"{options.programs} lacks {', '.join(missing)}")
    return options


def main():
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="faas-cluster-"))
    # If root runs the scenario, functions run as other users, who must be able to enter this directory.
    folder.chmod(0o711)
    status = 0
    try:
        with Cluster(options.programs.absolute(), folder) as cluster:
            cluster.start()
            run_scenario(cluster, options.tasks, options.kills)
    except KeyboardInterrupt:
        status = 130
    except Exception:  # noqa: BLE001
        print(f"{traceback.format_exc()}FAILED. The logs are in {folder}", file=sys.stderr)
        return 1
    shutil.rmtree(folder, ignore_errors=True)
    return status


if __name__ == "__main__":
    # Skip Python's exit handlers, in which an interrupted client would wait for the cluster that has been stopped.
    os._exit(main())
