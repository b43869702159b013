"""Tests fair dispatch with real workers: priorities, tasks that are taken back, and the count of running tasks."""

import concurrent.futures
import contextlib
import os
import pickle
import queue
import subprocess
import sys
import time
import uuid

import pytest
from ringwise import Client
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.pickling import by_value
from faas.pythons import environment
from faas.server import Faas

STORES = ["log", "redis"]
FOREVER = 10 * WAIT_SECONDS_MAX


@by_value
def work(seconds):
    """Returns a name for the process, the number of calls that the process has run, and the attempt."""
    if seconds:
        time.sleep(seconds)
    if not hasattr(sys, "calls"):
        sys.process, sys.calls = os.urandom(8), 0
    sys.calls += 1
    return sys.process, sys.calls, os.environ["FAAS_ATTEMPT"]


@contextlib.contextmanager
def connected(stores, mode, slots):
    """Yields a service and its client. `slots` has the number of slots of each worker."""
    options = ["--workers", str(sum(slots))] if mode == "local" else ["--dispatch-port", "0"]
    with Faas(*options, mode=mode, store=stores.new()) as faas, contextlib.ExitStack() as stack:
        for count in slots if mode != "local" else []:
            command = [FAAS, "worker", f"--{mode}", str(count), "tcp://{}:{}".format(*faas.dispatch)]
            command += ["--python", sys.executable]
            worker = stack.enter_context(subprocess.Popen(command, env=environment(), stdout=subprocess.DEVNULL))
            stack.callback(worker.terminate)
        until(lambda: faas.get("/").json()["slots"] == sum(slots))
        client = stack.enter_context(Client(faas.base))
        stack.callback(client.cancel_all)
        yield faas, client


def results(futures):
    assert not concurrent.futures.wait(futures, WAIT_SECONDS_MAX).not_done
    return [future.result() for future in futures]


@pytest.mark.parametrize(("mode", "slots"), [("local", [2]), ("pull", [1, 1]), ("push", [2])])
def test_short_tasks_do_not_wait_behind_a_long_one(stores, mode, slots):
    with connected(stores, mode, slots) as (faas, client):
        results([client.submit(work, 0) for _ in range(100)])
        futures = [client.submit(work, seconds) for seconds in [0] * 100 + [FOREVER] + [0] * 200]
        long = futures.pop(100)
        assert {attempt for _, _, attempt in results(futures)} == {"1"}
        until(long.running)
        tasks = faas.get("/").json()["tasks"]
        assert (tasks["running"], tasks["queued"]) == (1, 0)


def test_recalled_tasks_run_once_and_their_slots_survive(stores):
    with connected(stores, "push", [2]) as (_, client):
        # The slow calls end at about the time at which the worker recalls the tasks behind them.
        slow = [0.018 + 0.0005 * step for step in range(16)]
        seconds = [each for last in slow for each in [*[0] * 40, last]]
        calls = {}
        for process, count, _ in results([client.submit(work, each) for each in seconds]):
            calls.setdefault(process, []).append(count)
        assert len(calls) <= 2
        for counts in calls.values():
            assert sorted(counts) == list(range(1, len(counts) + 1))


def test_prefetched_task_is_queued_until_it_starts_and_can_be_cancelled(stores):
    with Faas(store=stores.new()) as faas, Client(faas.base) as client, contextlib.ExitStack() as stack:
        stack.callback(client.cancel_all)
        held = queue.Queue()
        worker = faas.worker(window=16, run=lambda _, task, attempt, *__: held.put((task, attempt)))

        def finish_next():
            worker.report(*held.get(timeout=WAIT_SECONDS_MAX), result=pickle.dumps(1))

        def counts():
            tasks = faas.get("/").json()["tasks"]
            return tasks["completed"], tasks["running"], tasks["queued"]

        first = client.submit(abs, -1)
        finish_next()
        results([first])
        futures = [client.submit(abs, -1) for _ in range(5)]
        client.flush()
        for done in (1, 2):
            until(lambda done=done: held.qsize() == 6 - done and counts() == (done, 1, 5 - done))
            assert sum(future.running() for future in futures) == 1
            finish_next()
        assert faas.post("/cancel", json={"task_ids": [str(uuid.UUID(bytes=held.queue[-1][0]))]}).json()["cancelled"]
        until(lambda: worker.cancelled)
        for _ in range(3):
            finish_next()
        until(lambda: counts() == (5, 0, 0))


def prefetch(faas):
    """Returns five tasks of the group `g` that a worker holds. Only the first is running."""
    held = queue.Queue()
    worker = faas.worker(window=16, run=lambda _, task, attempt, *__: held.put((task, attempt)))
    call = {"function_id": faas.register(abs), "payload": "AA=="}
    first = faas.post("/execute_function", json=call).json()["task_id"]
    worker.report(*held.get(timeout=WAIT_SECONDS_MAX), result=pickle.dumps(1))
    faas.result(first)
    tasks = faas.post("/execute_functions", json={"tasks": [call | {"group": "g"}] * 5}).json()["task_ids"]
    until(lambda: held.qsize() == 5 and faas.get("/").json()["tasks"]["running"] == 1)
    return tasks


def test_every_view_shows_a_prefetched_task_as_queued(stores):
    with Faas(store=stores.new()) as faas:
        running, *waiting = prefetch(faas)
        for scope in ("", "&group=g", "&function=f", "&group=g&function=f"):
            for state, expected in (("RUNNING", [running]), ("QUEUED", waiting)):
                listing = faas.get(f"/tasks?state={state}{scope}").json()
                assert listing["count"] == len(expected)
                assert {row["task_id"] for row in listing["tasks"]} == set(expected)
        counts = faas.get("/groups/g").json()["counts"]
        assert (counts["running"], counts["queued"]) == (1, 4)
        for route in ("status", "result", "output"):
            assert faas.get(f"/{route}/{waiting[0]}").json()["status"] == "QUEUED"
        faas.post("/cancel", json={"task_ids": [running, *waiting]})


def test_prefetched_tasks_are_stored_as_running(site):
    server = site.redis()
    faas = site.serve("--store", f"redis://{server.at}", "-m", "push")
    tasks = prefetch(faas)
    # Services of release 0.1.6 on the same store expect the state `running`.
    assert {id.decode() for id in server.ask("ZRANGE", "{faas}:state:running", 0, -1)} == set(tasks)
    # Release 0.1.2 left a task in the indexes of prefetched tasks when it ended the lease. The audit removes it.
    for index in ("{faas}:prefetched:f", "{faas}:prefetched:g"):
        server.ask("ZADD", index, server.ask("ZSCORE", index, tasks[1]), str(uuid.uuid4()))
    assert server.ask("HDEL", "{faas}:totals", "audited") == 1
    until(lambda: faas.get("/").json()["tasks"]["running"] == 1 == faas.get("/groups/g").json()["counts"]["running"])
    faas.post("/cancel", json={"task_ids": tasks})
    assert not server.ask("KEYS", "*:prefetched:*")


def test_tasks_start_in_order_of_priority(stores):
    with connected(stores, "local", [2]) as (_, client):
        # Each core has one slot. One of the slots stays busy, so the other must run the tasks of both cores.
        blockers = [client.submit(work, FOREVER) for _ in range(2)]
        until(lambda: all(blocker.running() for blocker in blockers))
        priorities = [-3, 0, 7] * 8
        futures = [client.function(work, priority=priority).submit(0.03) for priority in priorities]
        client.flush()
        blockers[0].cancel()
        started = sorted(zip(results(futures), priorities, strict=True))
        assert [priority for _, priority in started] == sorted(priorities, reverse=True)
