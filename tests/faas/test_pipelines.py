"""Tests client-chosen task IDs, groups, pipelines, function settings and list filters through the REST API of faas.

The tests use real workers. With --full, the long chain and the wide fan-in have 100,000 tasks.
"""

import concurrent.futures
import itertools
import os
import urllib.parse
import uuid
from collections.abc import Callable, Iterator

import pytest
from support.waiting import until

from faas.calls import Call, Json, post, result, submit, value, worker
from faas.server import Faas, pickled, unpickled
from faas.stores import Stores

STORES = ("memory", "redis")
HOUR = 3600


@pytest.fixture(autouse=True)
def two_cores() -> Iterator[None]:
    """With its built-in store, faas divides limits such as --tasks-max among its cores. The tests assume at most two."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:2])
    yield
    os.sched_setaffinity(0, cores)


def register(faas: Faas, function: Callable[..., object], **settings: object) -> str:
    body = {"name": function.__name__, "payload": pickled(function), **settings}
    response = faas.post("/register_function", json=body, headers={"Idempotency-Key": "k"})
    assert response.status_code == 201, response.text
    return str(response.json()["function_id"])


def status(faas: Faas, call: Call) -> Json:
    return dict(faas.get(f"/status/{call.id}").json())


def is_evicted(faas: Faas, call: Call) -> bool:
    return bool(faas.get(f"/status/{call.id}").status_code == 404)


def add(*numbers: int) -> int:
    return sum(numbers)


def echo(anything: object) -> object:
    return anything


def fails() -> None:
    raise ValueError("no such {colour}\nat all")


def interval() -> tuple[float, float]:
    import time

    start = time.monotonic()
    time.sleep(0.02)
    return start, time.monotonic()


def test_a_call_with_a_known_id_changes_nothing(stores: Stores) -> None:
    with Faas(store=stores.new()) as faas, worker(faas):
        assert {"task_id", "inputs", "groups", "routing"} <= set(faas.get("/").json()["features"])
        f = register(faas, add)
        calls = [Call(f, n, task_id=str(uuid.UUID(int=n))) for n in range(40)]
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: submit(faas, *calls, calls[0]), range(4)))
        for n, call in enumerate(calls):
            other = Call(str(uuid.uuid4()), Call(f), task_id=call.id)
            assert faas.post("/execute_function", json=other).json() == {"task_id": call.id}
            assert unpickled(faas.post("/execute_function?wait=60", json=other).json()["result"]) == n
            assert status(faas, call)["attempts"] == 1
        mixed = {"tasks": [Call(f), Call(f, task_id=None), Call(f), Call(f, calls[1], task_id=None)]}
        first, again = (faas.post("/execute_functions", json=mixed, headers={"Idempotency-Key": "a"}) for _ in "12")
        assert first.json() == again.json() and first.json()["task_ids"][2] == mixed["tasks"][2].id
        assert faas.get("/tasks").json()["count"] == 44


def test_a_refused_batch_leaves_no_task(stores: Stores) -> None:
    with Faas("--tasks-max", "100", store=stores.new()) as faas:
        f = register(faas, add)
        good = [Call(f) for _ in range(20)]
        later = Call(f)
        for bad in ([Call(f, later)], [Call(f, later), later], [Call(f, later, task_id=later.id)]):
            response = post(faas, *good, *bad)
            assert (response.status_code, response.json()["missing_inputs"]) == (404, [later.id]), response.text
        assert post(faas, *good, Call(str(uuid.uuid4()))).status_code == 404
        hashes = [f"{n:064x}" for n in range(20)]
        response = post(faas, *good, *(Call(f, data=[each]) for each in hashes))
        assert (response.status_code, response.json()["missing"]) == (409, hashes)
        assert post(faas, *(Call(f) for _ in range(101))).status_code == 429
        assert faas.get("/tasks").json()["count"] == 0
        submit(faas, *good)
        # Tasks that wait for inputs count towards --tasks-max. Resubmitting known tasks succeeds even at that limit.
        assert any(post(faas, Call(f, good[0])).status_code == 429 for _ in range(81))
        submit(faas, *good)


def test_invalid_fields_are_named(stores: Stores) -> None:
    calls: Json = {"task_id": ["x", 7], "inputs": ["x", ["x"]], "group": ["", "g" * 256, 7], "group_index": [-1, 2**60]}
    calls["inputs"].append([str(uuid.uuid4()), str(uuid.uuid4())] * 5)
    settings: Json = {
        "queue": ["", "a,b", 7],
        "concurrency": [0, 1.5, "2"],
        "env": [[], {"A": 1}, {"A=B": ""}, {"A": "\0"}, {"A": "x" * 70_000}],
    }
    with Faas(store=stores.new()) as faas:
        for path, valid, fields in (
            ("/execute_function", Call(register(faas, add)), calls),
            ("/register_function", {"name": "add", "payload": pickled(add)}, settings),
        ):
            for name, values in fields.items():
                for wrong in values:
                    response = faas.post(path, json={**valid, name: wrong})
                    assert response.status_code == 422, (name, wrong, response.text)
                    assert response.json()["detail"][0]["loc"][:2] == ["body", name]
                assert faas.post(path, json={**valid, name: None}).status_code == 201
        assert faas.get("/groups/g?offset=-1").status_code == 422


def test_a_pipeline_and_its_group_survive_a_kill(stores: Stores) -> None:
    with Faas(store=stores.new_durable()) as faas:
        f, same = register(faas, add), register(faas, echo)
        top = Call(f, 1)
        left, right = Call(f, top, 10), Call(f, top, top)
        bottom = Call(same, {"deep": [left, (right, left)]}, group="diamond")
        submit(faas, top, left, right, bottom)
        faas.kill()
        faas.command += ["--cores", str(min(os.sched_getaffinity(0)))]
        faas.start()
        found = status(faas, bottom)
        assert (found["status"], found["state"], found["function"]) == ("QUEUED", "waiting", "echo"), found
        assert (found["inputs"], found["waiting_for"]) == ([left.id, right.id, left.id], [left.id, right.id]), found
        assert faas.get("/").json()["tasks"]["queued"] == 4
        assert faas.get("/groups/diamond").json()["task_ids"] == [bottom.id]
        with worker(faas):
            assert value(faas, bottom) == {"deep": [11, (2, 11)]}
            assert "waiting_for" not in status(faas, bottom)


def test_large_results_are_passed_on_and_can_be_deferred(stores: Stores) -> None:
    with Faas(store=stores.new_durable()) as faas, worker(faas):
        make, measure = register(faas, lambda n: "x" * n), register(faas, lambda *texts: [len(t) for t in texts])
        sizes = [1, 50_000, 3_000_000]
        texts = [Call(make, size) for size in sizes]
        users = [Call(measure, *texts, "y" * 20_000) for _ in range(6)]
        submit(faas, *texts, *users)
        assert [value(faas, user) for user in users] == [[*sizes, 20_000]] * 6
        for text, size in zip(texts, sizes, strict=True):
            (row,) = faas.post("/results", json={"task_ids": [text.id], "inline_max": 1000}).json()["results"]
            assert (row["status"], row.get("deferred", False), "result" in row) == ("COMPLETED", size > 1, size == 1)
            assert len(value(faas, text)) == size


def test_a_failure_propagates_with_its_cause(stores: Stores) -> None:
    with Faas(store=stores.new()) as faas, worker(faas):
        f = register(faas, add)
        root, slow = Call(register(faas, fails)), Call(f, delay_s=HOUR)
        child = Call(f, slow, root, retries=3)
        grandchild, late = Call(f, child, group="g"), Call(f, child)
        submit(faas, root, slow, child, grandchild)
        result(faas, grandchild)
        submit(faas, late)
        original = result(faas, root)
        assert "cause" not in original
        for call in (child, grandchild, late):
            found = result(faas, call)
            assert (found["status"], found["cause"]) == ("FAILED", root.id), found
            assert (found["result"], found["traceback"]) == (original["result"], original["traceback"])
            assert found["error"] == f"input task {root.id} (fails) failed: {original['error']}"
            assert (status(faas, call)["attempts"], status(faas, call)["cause"]) == (0, root.id)

        cancelled, waiting = Call(f, slow), Call(f, slow)
        submit(faas, cancelled, waiting)
        assert faas.delete(f"/task/{cancelled.id}").status_code == 200
        for query, expected in {
            "function=fails": [root],
            "function=add&state=ERROR": [child, grandchild, late],
            "state=FAILED": [root, child, grandchild, late, cancelled],
            "state=QUEUED": [slow, waiting],
            "state=WAITING": [waiting],
            "group=g": [grandchild],
            "group=g&function=fails": [],
        }.items():
            found = faas.get(f"/tasks?{query}").json()
            assert {row["task_id"] for row in found["tasks"]} == {call.id for call in expected}, (query, found)
            assert found["count"] == len(expected), (query, found)
        (row,) = faas.get("/tasks?group=g").json()["tasks"]
        assert (row["function"], row["group"], row["error"]) == ("add", "g", result(faas, grandchild)["error"])


def test_long_chains_and_wide_fan_ins_end(stores: Stores, full: bool) -> None:
    count = 100_000 if full else 2000
    with Faas(store=stores.new()) as faas, worker(faas):
        f = register(faas, add)
        chain = [Call(f, delay_s=HOUR)]
        for _ in range(count):
            chain.append(Call(f, chain[-1]))
        submit(faas, *chain)
        faas.delete(f"/task/{chain[0].id}")
        found = result(faas, chain[-1])
        assert found["cause"] == chain[0].id and "cancelled" in found["error"], found
        parts = [Call(f, n) for n in range(count)]
        total = Call(f, *parts)
        submit(faas, *parts, total)
        assert value(faas, total) == sum(range(count))


def test_an_input_is_kept_until_its_dependent_has_ended(stores: Stores) -> None:
    with Faas("--results-max", "20", store=stores.new()) as faas, worker(faas):
        f = register(faas, add)

        def churn() -> bool:
            submit(faas, *(Call(f) for _ in range(40)))
            return True

        pinned, unpinned = Call(f, 5), Call(f)
        dependent = Call(f, pinned, delay_s=HOUR)
        submit(faas, pinned, dependent)
        assert value(faas, pinned) == 5
        submit(faas, unpinned)
        until(lambda: churn() and is_evicted(faas, unpinned))
        assert value(faas, pinned) == 5
        assert status(faas, dependent)["state"] == "delayed"
        faas.delete(f"/task/{dependent.id}")
        until(lambda: churn() and is_evicted(faas, pinned))


def test_new_results_survive_a_store_that_is_full_of_inputs_and_unread_results(stores: Stores) -> None:
    with Faas("--results-max", "128", store=stores.new()) as faas, worker(faas):
        f = register(faas, add)
        inputs = [Call(f) for _ in range(150)]
        submit(faas, *inputs, Call(f, *inputs, delay_s=HOUR), *(Call(f) for _ in range(200)))
        until(lambda: faas.get("/").json()["tasks"]["completed"] == 350)
        first, second = Call(f, 1), Call(f, 2)
        for call, expected in ((first, 1), (second, 2), (Call(f, first, second), 3)):
            submit(faas, call)
            assert value(faas, call) == expected


def test_groups_are_ordered_paged_and_forgotten(stores: Stores) -> None:
    name = 'sweep/1 + 50% "å"?'
    path = "/groups/" + urllib.parse.quote(name, safe="")
    with Faas(store=stores.new()) as faas:
        f = register(faas, add)
        calls = [Call(f, group=name, group_index=n, group_size=31, group_chunksize=5) for n in range(20)]
        calls += [Call(f, group=name) for _ in range(10)]
        ids = [call.id for call in calls]
        submit(faas, *calls[20:], *reversed(calls[:20]), Call(f, group="other"))
        faas.delete(f"/task/{ids[0]}")
        counts = {"queued": 29, "running": 0, "completed": 0, "failed": 0, "cancelled": 1}
        summary = {"name": name, "size": 31, "chunksize": 5, "count": 30, "counts": counts}
        assert faas.get(path).json() == {**summary, "task_ids": ids}
        for offset, limit in ((0, 0), (7, 9), (25, 100), (99, 1)):
            assert faas.get(f"{path}?offset={offset}&limit={limit}").json()["task_ids"] == ids[offset:][:limit]
        other, sweep = faas.get("/groups").json()["groups"]
        assert (other["name"], other["size"], sweep) == ("other", None, summary)
        assert [faas.delete(path).json()["count"] for _ in "12"] == [30, 0]
        assert faas.get(path).status_code == 404
        fresh = Call(f, group=name)
        submit(faas, fresh)
        with worker(faas):
            assert all(value(faas, call) == 0 for call in [*calls[1:], fresh])
        found = faas.get(path).json()
        assert (found["task_ids"], found["size"], found["counts"]["completed"]) == ([fresh.id], None, 1)


def test_functions_with_the_same_name_share_a_concurrency_limit(stores: Stores) -> None:
    with Faas(store=stores.new()) as faas, worker(faas), worker(faas):
        functions = [register(faas, interval, concurrency=2, env={"COPY": copy}) for copy in "12"]
        assert functions[0] != functions[1]
        # Tasks that no worker can take do not count towards the limit.
        elsewhere = register(faas, interval, concurrency=2, queue="absent")
        calls = [Call(functions[n % 2]) for n in range(20)]
        submit(faas, Call(elsewhere), Call(elsewhere), *calls)
        events = sorted(event for call in calls for event in zip(value(faas, call), (1, -1), strict=True))
        assert max(itertools.accumulate(change for _, change in events)) <= 2

        sleeps = register(faas, lambda seconds: __import__("time").sleep(seconds), concurrency=1)
        first, second, unlimited = Call(sleeps, HOUR), Call(sleeps, 0), Call(register(faas, add))
        submit(faas, first)
        until(lambda: status(faas, first)["status"] == "RUNNING")
        submit(faas, second, unlimited)
        assert value(faas, unlimited) == 0
        until(lambda: "concurrency limit" in status(faas, second).get("missing", ""))
        faas.delete(f"/task/{first.id}")
        assert value(faas, second) is None


def test_settings_survive_a_kill_and_values_stay_hidden(stores: Stores) -> None:
    with Faas(store=stores.new_durable()) as faas:
        f = register(faas, lambda: __import__("os").environ["KEY"], queue="gpu", env={"KEY": "secret"}, concurrency=3)
        faas.kill()
        faas.start()
        listing = faas.get("/functions")
        (row,) = listing.json()["functions"]
        assert (row["queue"], row["env"], row["concurrency"]) == ("gpu", ["KEY"], 3) and "secret" not in listing.text
        call = Call(f)
        submit(faas, call)
        with worker(faas, slots=1):
            until(lambda: "gpu" in status(faas, call).get("missing", ""))
            with worker(faas, "--label", "gpu", slots=1):
                assert value(faas, call) == "secret"
