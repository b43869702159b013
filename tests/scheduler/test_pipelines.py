"""Tests the scheduler's job dependencies, pipeline runs, job arrays and `list` command with real processes."""

import json

import pytest
from support.timeouts import STABLE_LEASES
from support.waiting import until

from scheduler.server import Scheduler

LARGE_PROGRAM = "echo $ARRAY_INDEX; exit\n#" + "x" * 100_000


@pytest.fixture(scope="module")
def cluster():
    with Scheduler(*STABLE_LEASES, workers=1) as cluster:
        yield cluster


def command(cluster: Scheduler, words: str, program: str = "", status: int = 0) -> str:
    return cluster.run(*words.split(), text=f"#!/bin/sh\n{program}", status=status)


def listed(cluster: Scheduler, options: str, field: str) -> list[object]:
    return [job[field] for job in json.loads(command(cluster, f"list --json {options}"))["jobs"]]


def test_dependents_are_skipped_and_run_after_a_retry(cluster: Scheduler) -> None:
    fixed = cluster.home / "fixed"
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


def test_an_array_retries_its_failed_jobs(cluster: Scheduler) -> None:
    fixed = cluster.home / "fixed-3"
    array = command(cluster, "submit --array 1-5:2%2 -", f"echo $ARRAY_INDEX; test $ARRAY_INDEX != 3 -o -e {fixed}")
    assert "1 of the array's 3 jobs" in command(cluster, f"result --wait {array}", status=1)
    assert listed(cluster, f"--array {array} --state failed", "index") == [3]
    fixed.touch()
    assert command(cluster, f"retry --wait {array}").split() == ["1", "3", "5"]
    assert command(cluster, f"result {array}.5") == "5"
    assert "not of the form" in command(cluster, "submit --array 5-1 -", status=1)


def test_a_large_array_lets_other_jobs_run_and_can_be_cancelled(cluster: Scheduler) -> None:
    array = command(cluster, "submit --array 1-100000 -", LARGE_PROGRAM)
    dependent = command(cluster, f"submit --after {array} -")
    assert array in cluster.job(dependent)["waits"]
    assert command(cluster, "submit --wait -", "echo other") == "other"
    assert "its turn" in cluster.job(f"{array}.100000")["waits"]
    command(cluster, f"cancel {array}")
    assert [cluster.job(job)["state"] for job in (f"{array}.100000", dependent)] == ["cancelled", "skipped"]
    assert listed(cluster, f"--array {array} --limit 2001", "index") == list(range(1, 2002))


def test_a_cursor_continues_the_list_despite_new_jobs(cluster: Scheduler) -> None:
    for _ in range(4):
        cluster.send("", interpreter="sh")
    everything = listed(cluster, "--all", "id")
    cursor = json.loads(command(cluster, "list --json --limit 2"))["next"]
    command(cluster, "submit -")
    assert listed(cluster, f"--cursor {cursor}", "id") == everything[2:]
    assert "cursor=x" in command(cluster, "list --cursor x", status=1)


def test_a_failed_run_resumes_after_a_power_cut() -> None:
    with Scheduler("--snapshot-every", "5", *STABLE_LEASES, workers=1) as cluster:
        fixed = cluster.home / "fixed"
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
