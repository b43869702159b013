"""Tests retries by exception type and rate limits with real workers. tests/faas/compare checks that the stores agree."""

import json
import os
import subprocess
import sys
import time

import pytest
from dht.server import Server
from ringwise import Client
from support.clock import Clock
from support.installs import TESTS, python_with
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.deployment import check_works
from faas.package import SOURCE
from faas.server import Faas, pickled

STORES = ["log", "redis"]
WORKERS = ("--workers", 2, "--python", sys.executable)


def run(python, *words):
    env = {**os.environ, "PYTHONPATH": str(SOURCE / "src")}
    return json.loads(subprocess.check_output([python, "-P", *words], env=env, timeout=WAIT_SECONDS_MAX))


def register(faas, function, name, **settings):
    return faas.post("/register_function", json={"name": name, "payload": pickled(function), **settings})


def submit(faas, registration, *args, **options):
    call = {"function_id": registration.json()["function_id"], "payload": pickled((args, {})), **options}
    return faas.post("/execute_function", json=call).json()["task_id"]


def check_waits(faas, task, reason):
    until(lambda: reason in faas.get(f"/status/{task}").json().get("missing", ""), f"the reason {reason!r}")
    check_works(faas)
    assert faas.get(f"/status/{task}").json()["attempts"] == 0


@pytest.fixture(scope="module")
def faas(stores):
    with Faas(*WORKERS, mode="local", store=stores.new()) as faas:
        yield faas


@pytest.fixture(scope="module")
def attempts_of_celery():
    return run(python_with(TESTS / "frameworks/requirements.txt"), TESTS / "faas/retry_cases.py")


def test_exceptions_are_retried_as_by_celery(faas, attempts_of_celery):
    assert run(sys.executable, TESTS / "faas/retry_cases.py", faas.base) == attempts_of_celery


@pytest.mark.parametrize(("field", "attempts"), [("retry_on", 2), ("dont_retry_on", 1)])
def test_a_timeout_counts_as_timeout_error(faas, field, attempts):
    task = submit(faas, register(faas, time.sleep, "f", **{field: ["TimeoutError"]}), 600, retries=1, timeout_s=0.05)
    assert isinstance(faas.result(task)[1], TimeoutError)
    assert faas.get(f"/status/{task}").json()["attempts"] == attempts


def test_chunks_of_a_nested_map_do_not_escape_the_rate_limit(faas):
    script = f"""
import ringwise, time
client = ringwise.Client({faas.base!r})
@client.function(rate_limit="20/s", retry_on=OSError)
def stamp(_): return time.time()
def parent(): return -time.time() + max(stamp.map(range(7), chunksize=7))
print(client.submit(parent).result())
"""
    # A slow machine can only lengthen the six intervals.
    assert run(sys.executable, "-c", script) >= 6 / 20
    assert faas.get("/tasks?function=stamp").json()["count"] == 7


def test_invalid_settings_are_refused(faas):
    classes = ["OSError", [1], [""], ["A, B"], ["A\nB"], ["A"] * 101, ["A" * 256]]
    invalid = {"rate_limit": [0, "", "10/d", "-1/s", True, [1]], "retry_on": [[], *classes], "dont_retry_on": classes}
    for field, values in invalid.items():
        for value in values:
            answer = register(faas, abs, "f", **{field: value})
            assert (answer.status_code, answer.json()["detail"][0]["loc"]) == (422, ["body", field]), value


@pytest.mark.parametrize("classes", ["", [None], int, OSError()])
def test_client_refuses_a_filter_without_exception_classes(faas, classes):
    with Client(faas.base) as client, pytest.raises(TypeError, match="take an exception class"):
        client.function(abs, retry_on=classes).submit(1)


def test_services_share_a_rate_limit_that_outlasts_them_and_clock_steps(site, tmp_path):
    clock = Clock(tmp_path)
    with Server("--busy-reply-threshold", 0, under=clock.under) as store:
        first, second = (site.serve("--store", f"redis://{store.keys['resp']}", *WORKERS) for _ in range(2))
        hourly, frequent = (register(first, abs, rate, rate_limit=rate) for rate in ("1/h", "10/s"))
        tasks = [submit(service, hourly, -1) for service in (first, second, first)]
        assert second.result(tasks[0]) == ("COMPLETED", 1)
        first.stop()
        for offset in ("+0", "-1d", "+0"):
            clock.set(offset)
            assert second.result(submit(second, frequent, -2)) == ("COMPLETED", 2)
            check_waits(second, tasks[1], "rate limit of 1/h")
        clock.set("+400d")
        assert second.result(tasks[1]) == ("COMPLETED", 1)
        check_waits(second, tasks[2], "rate limit of 1/h")
