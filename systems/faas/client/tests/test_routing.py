"""The options `queue`, `env` and `concurrency`, the reason why a task waits, and live output."""

import concurrent.futures
import os
import time

import pytest
import ringwise
from ringwise import tasks
from test_executor import eventually


def test_env_applies_only_to_its_function(client):
    read = client.function(lambda: os.environ.get("COLOUR"))
    functions = [read.options(env={"COLOUR": "red"}), read.options(env={"COLOUR": "blue"}), read]
    assert [each.submit().result(60) for each in functions] == ["red", "blue", None]
    with pytest.raises(TypeError, match="strings"):
        read.options(env={"THREADS": 4})


def test_concurrency_limits_running_tasks(client):
    @client.function(concurrency=1)
    def alone(_):
        began = time.time()
        time.sleep(0.03)
        return began, time.time()

    spans = sorted(alone.map(range(6)))
    assert all(spans[index][1] <= spans[index + 1][0] for index in range(5))


def test_waiting_for_a_task_without_a_worker_logs_the_reason(service, monkeypatch, caplog):
    monkeypatch.setattr(tasks.Results, "wait_seconds_max", 0.05)
    client = ringwise.Client(service.url)
    client.submit(abs, 1).result(60)  # A worker is connected.
    stuck = client.function(abs, queue="gpu").submit(1)
    assert "gpu" in stuck.status()["missing"]
    with pytest.raises(concurrent.futures.TimeoutError):
        client.submit(abs, stuck).result(0)
    eventually(lambda: f"task {stuck.task_id} of abs is waiting" in caplog.text)
    assert "gpu" in caplog.text
    client.cancel_all()


def test_output_is_followed_while_the_task_runs(client, gate):
    def report(path):
        print("première")
        while os.path.exists(path):
            time.sleep(0.01)
        print("last")

    future = client.submit(report, gate.name)
    pieces = future.follow()
    first = next(pieces)
    assert not future.done()
    gate.close()
    assert first + "".join(pieces) == "".join(future.follow()) == "première\nlast\n"


def test_a_service_before_release_0_1_6_is_refused(client, monkeypatch):
    monkeypatch.setattr(client, "service", lambda: {"version": "0.1.5"})
    with pytest.raises(ringwise.ServiceError, match=r"is release 0\.1\.5: upgrade it to 0\.1\.6"):
        client.submit(abs, -1)
    for version in ("0.1.6", "0.1.10"):
        with ringwise.Client(client.url) as other:
            monkeypatch.setattr(other, "service", lambda version=version: {"version": version})
            assert other.submit(abs, -1).result(60) == 1
