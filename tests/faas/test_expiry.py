"""The options `expires_s` and `ignore_result` of a call, and the last error of a task that waits for a retry."""

import os

from support.waiting import until

from faas.calls import Call, post, result, submit, value, worker
from faas.server import Faas, pickled

STORES = ["log", "redis"]
# This exceeds the number of tasks that one event or exchange cancels on each core.
EXPIRED_COUNT = 1100 * len(os.sched_getaffinity(0))


def status(faas, call):
    return faas.get(f"/status/{call.id}").json()


def test_expired_tasks_never_start_and_delay_no_others(stores):
    with Faas(store=stores.new_durable()) as faas:
        plain = faas.register(abs)
        registration = {"name": "limited", "payload": pickled(abs), "concurrency": 1}
        limited = faas.post("/register_function", json=registration).json()["function_id"]
        expired = [Call(plain, -1, expires_s=0) for _ in range(min(EXPIRED_COUNT, 5000))]
        expired += [Call(limited, -1, expires_s=0), Call(plain, -1, delay_s=0.2, expires_s=0.1)]
        wanted = [Call(plain, -2, expires_s=3600), Call(limited, -2)]
        submit(faas, *expired, *wanted)
        faas.kill()
        with worker(faas.start()):
            assert [value(faas, call) for call in wanted] == [2, 2]
            until(lambda: faas.get("/tasks?state=CANCELLED&limit=0").json()["count"] == len(expired))
            for call in expired[-3:]:
                assert (status(faas, call)["error"], status(faas, call)["attempts"]) == ("the task has expired", 0)
        for wrong in ({"expires_s": -1}, {"ignore_result": "yes"}):
            assert post(faas, Call(plain, -1, **wrong)).status_code == 422


def test_a_retry_expires_and_shows_its_last_error_until_then(stores):
    with Faas(store=stores.new_durable()) as faas:
        function = faas.register(float)
        expiring = Call(function, "soon", retries=1000, retry_delay_s=0.1, expires_s=1)
        waiting = Call(function, "ü" * 1000, retries=1, retry_delay_s=3600)
        with worker(faas):
            submit(faas, expiring, waiting)
            assert result(faas, expiring)["error"] == "the task has expired"
            assert "last_error" not in status(faas, expiring)
            until(lambda: status(faas, waiting)["state"] == "delayed")
        faas.stop()
        shown = status(faas.start(), waiting)
        assert shown["retries"] == 1 and shown["last_error"].startswith("ValueError: could not convert")
        assert shown["last_error"].endswith("üü") and len(shown["last_error"].encode()) <= 400


def test_ignored_results_displace_no_others(stores):
    with Faas("--results-max", 64 * len(os.sched_getaffinity(0)), store=stores.new_durable()) as faas, worker(faas):
        function = faas.register(bytes)
        unread = Call(function, 3)
        submit(faas, unread)
        until(lambda: status(faas, unread)["state"] == "completed")
        submit(faas, *(Call(function, 1, ignore_result=True) for _ in range(200 * len(os.sched_getaffinity(0)))))
        until(lambda: faas.get("/tasks?state=QUEUED&limit=0").json()["count"] == 0)
        assert value(faas, unread) == bytes(3)
