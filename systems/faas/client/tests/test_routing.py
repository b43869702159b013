"""The options `queue`, `env` and `concurrency`, the reason why a task waits, and live output."""

import concurrent.futures
import os
import time

import older_service
import pytest
import ringwise
from ringwise import tasks
from test_executor import eventually


def test_env_applies_only_to_its_function(ours):
    read = ours.function(lambda: os.environ.get("COLOUR"))
    functions = [read.options(env={"COLOUR": "red"}), read.options(env={"COLOUR": "blue"}), read]
    assert [each.submit().result(60) for each in functions] == ["red", "blue", None]
    with pytest.raises(TypeError, match="strings"):
        read.options(env={"THREADS": 4})


def test_concurrency_limits_running_tasks(ours):
    @ours.function(concurrency=1)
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


def test_output_is_followed_while_the_task_runs(ours, gate):
    def report(path):
        print("première")
        while os.path.exists(path):
            time.sleep(0.01)
        print("last")

    future = ours.submit(report, gate.name)
    pieces = future.follow()
    first = next(pieces)
    assert not future.done()
    gate.close()
    assert first + "".join(pieces) == "".join(future.follow()) == "première\nlast\n"


def test_an_older_service_cannot_silently_ignore_an_option(service):
    with older_service.serve(service.url) as relay, ringwise.Client(relay.url) as client:
        for use in (
            lambda: client.function(abs, queue="gpu").submit(1),
            lambda: client.map(abs, [1], name="sweep"),
            lambda: client.submit(abs, client.submit(abs, 1)),
        ):
            with pytest.raises(ringwise.ServiceError, match="too old"):
                use()
        client.shutdown()
        relay.shutdown()
