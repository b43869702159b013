"""Tests the scheduler's job dependencies, pipeline runs, job arrays and `list` command with real processes.

    scheduler_pipelines.py SCHEDULER
    scheduler_pipelines.py SCHEDULER --measure [--full] [SIZE...]

`--measure` prints the time to accept arrays of 10,000 and 100,000 jobs with a program of 100 kB, and the memory of the
largest node. With `--full`, the jobs are also run. One node is paused in the meantime, so that it must catch up from a
snapshot afterwards.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from support.programs import SCHEDULER
from support.waiting import until

from scheduler.server import ENDS, PATIENCE_SECONDS, Scheduler, kill

LARGE_PROGRAM = "echo $ARRAY_INDEX; exit\n#" + "x" * 100_000


def command(cluster: Scheduler, words: str, program: str = "", status: int = 0) -> str:
    """Runs a command. Returns its standard output, followed by its standard error if it is expected to fail."""
    done = subprocess.run(
        [SCHEDULER, *words.split()],
        input=f"#!/bin/sh\n{program}",
        env={**os.environ, "RINGWISE_SERVER": "{}:{}".format(*cluster.client)},
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
        check=False,
    )
    assert done.returncode == status, done
    return (done.stdout + (done.stderr if status else "")).strip()


def listed(cluster: Scheduler, options: str, field: str) -> list[object]:
    return [job[field] for job in json.loads(command(cluster, f"list --json {options}"))["jobs"]]


def check_dependencies(cluster: Scheduler) -> None:
    fixed = Path(cluster.data, "fixed")
    first = command(cluster, "submit --name extract.sh -", f"test -e {fixed}")
    error = command(cluster, "submit --name load --after extract --wait -", "echo loaded", status=1)
    assert f"skipped: it depends on extract.sh ({first}), which failed" in error, error
    assert command(cluster, "submit --after-any load --wait -", "echo cleaned") == "cleaned"
    [load] = listed(cluster, "--state skipped --name lo* --since 1h", "id")
    assert "retry that job instead" in command(cluster, f"retry {load}", status=1)
    fixed.touch()
    command(cluster, f"retry {first}")
    assert command(cluster, f"result --wait {load}") == "loaded"
    assert '"missing"' in command(cluster, "submit --after missing -", status=1)
    assert command(cluster, "submit - --wait --name x --after y --array=1", 'echo "$@"') == "--after y --array=1"


def check_small_array(cluster: Scheduler) -> None:
    fixed = Path(cluster.data, "fixed-3")
    array = command(cluster, "submit --array 1-5:2%2 -", f"echo $ARRAY_INDEX; test $ARRAY_INDEX != 3 -o -e {fixed}")
    assert "1 of the array's 3 jobs" in command(cluster, f"result --wait {array}", status=1)
    assert listed(cluster, f"--array {array} --state failed", "index") == [3]
    fixed.touch()
    assert command(cluster, f"retry --wait {array}").split() == ["1", "3", "5"]
    assert command(cluster, f"result {array}.5") == "5"
    assert "not of the form" in command(cluster, "submit --array 5-1 -", status=1)


def check_large_array(cluster: Scheduler) -> None:
    array = command(cluster, "submit --array 1-100000 -", LARGE_PROGRAM)
    dependent = command(cluster, f"submit --after {array} -")
    assert array in cluster.job(dependent)["waits"]
    assert command(cluster, "submit --wait -", "echo other") == "other"
    assert "its turn" in cluster.job(f"{array}.100000")["waits"]
    command(cluster, f"cancel {array}")
    assert [cluster.job(job)["state"] for job in (f"{array}.100000", dependent)] == ["cancelled", "skipped"]
    assert listed(cluster, f"--array {array} --limit 2001", "index") == list(range(1, 2002))


def check_paging(cluster: Scheduler) -> None:
    everything = listed(cluster, "--all", "id")
    cursor = json.loads(command(cluster, "list --json --limit 2"))["next"]
    command(cluster, "submit -")
    assert listed(cluster, f"--cursor {cursor}", "id") == everything[2:]
    assert "cursor=x" in command(cluster, "list --cursor x", status=1)


def test_commands_handle_dependencies_arrays_and_pages() -> None:
    with Scheduler(workers=1) as cluster:
        for check in (check_dependencies, check_small_array, check_large_array, check_paging):
            check(cluster)


def test_a_failed_run_resumes_after_a_power_cut() -> None:
    with Scheduler("--snapshot-every", "5", workers=1) as cluster:
        fixed = Path(cluster.data, "fixed")
        jobs = {
            "extract": {"program": "#!/bin/sh", "array": "1-3"},
            "load": {"program": f"#!/bin/sh\ntest -e {fixed}", "after": ["extract"]},
            "report": {"program": "#!/bin/sh", "after": ["load"]},
        }
        assert cluster.json("PUT", "/api/v1/definitions/nightly", {"jobs": jobs})[0] == 200
        started = cluster.json("POST", "/api/v1/run/nightly")[1]["run"]
        path = f"/api/v1/runs/{started}"
        until(lambda: cluster.json("GET", path)[1].get("state") == "failed", "the run to fail")
        before = cluster.json("GET", path)[1]["jobs"]
        assert [job["after"] for job in before] == [[], [before[0]["id"]], [before[1]["id"]]]
        cluster.power_cut()
        cluster.start()
        until(lambda: cluster.json("GET", "/api/v1/runs?state=failed&name=night*")[1].get("runs"), "the stored run")
        assert listed(cluster, f"--run {started}", "state") == ["finished", "failed", "skipped"]
        fixed.touch()
        assert cluster.json("POST", f"{path}/retry")[0] == 200
        until(lambda: cluster.json("GET", path)[1].get("state") == "finished", "the run to finish")
        assert cluster.json("GET", path)[1]["jobs"][0] == before[0]
        assert cluster.json("POST", f"{path}/cancel")[0] == 409


def resident_mib(cluster: Scheduler) -> float:
    pages = max(int(Path(f"/proc/{node['pid']}/statm").read_text().split()[1]) for node in cluster.all_nodes())
    return pages * os.sysconf("SC_PAGESIZE") / 2**20


def measure(size: int) -> None:
    with Scheduler() as cluster:
        cluster.settled()
        term = cluster.json("GET", "/api/v1/nodes")[1]["term"]
        print(f"{size} jobs\n  before: {resident_mib(cluster):.1f} MiB")
        start = time.monotonic()
        array = cluster.send(LARGE_PROGRAM, interpreter="sh", array=f"1-{size}")
        print(f"  accepted in {(time.monotonic() - start) * 1000:.0f} ms: {resident_mib(cluster):.1f} MiB", flush=True)
        if "--full" in sys.argv:
            [log] = [node for node in cluster.all_nodes() if node["role"] == "log"]
            kill(log, signal.SIGSTOP)
            while cluster.job(array)["state"] not in ENDS:
                time.sleep(1)
            print(f"  ended in {time.monotonic() - start:.0f} s: {resident_mib(cluster):.1f} MiB", flush=True)
            kill(log, signal.SIGCONT)
            until(lambda: len({node["applied"] for node in cluster.all_nodes()}) == 1, "the paused node to catch up")
            assert command(cluster, f"result {array}").split() == [str(index + 1) for index in range(size)]
        else:
            command(cluster, f"cancel {array}")
        print(f"  elections: {cluster.json('GET', '/api/v1/nodes')[1]['term'] - term}")


if "--measure" in sys.argv:
    for each in [int(word) for word in sys.argv[2:] if word.isdigit()] or [10_000, 100_000]:
        measure(each)
else:
    run(sys.modules[__name__])
