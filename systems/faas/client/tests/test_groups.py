"""Collecting tasks from another process, by their ID or by the name of their group."""

import concurrent.futures
import operator
import threading

import pytest
import ringwise
from ringwise import groups, task_ids


def test_tasks_outlive_the_process_that_submitted_them(client, run_script, gate):
    program = f"""
        import os, time
        def wait():
            while os.path.exists({gate.name!r}):
                time.sleep(0.01)
            return 2
        first = client.submit(wait)
        client.map(pow, [first] * 7, range(7), chunksize=3, name="powers / 2 + ü?", progress=True)
        print(client.submit(str, first).task_id)
    """
    future = client.future(run_script(client.url, program))
    group = client.group("powers / 2 + ü?")
    assert group.counts()["queued"] == len(group) == 3 and not future.done()
    gate.close()
    assert list(group) == list(group.results(60)) == [1, 2, 4, 8, 16, 32, 64]
    assert group.futures[-1].result() == [64] and future.result(60) == "2"
    assert client.future(future.task_id.upper()).done()
    assert client.submit("".join, [client.future(future.task_id) for _ in range(6)]).result(60) == "222222"


def test_unknown_ids_and_names_raise(client, monkeypatch):
    monkeypatch.setattr(task_ids, "ARRIVAL_SECONDS_MIN", 0)
    with pytest.raises(ringwise.NotFoundError, match="there is no task"):
        client.future("00000000-0000-4000-8000-000000000000")
    with pytest.raises(ValueError, match="not a task ID"):
        client.future("sweep")
    with pytest.raises(ringwise.NotFoundError, match="never used"):
        client.group("never used")
    with pytest.raises(ringwise.ServiceError, match="priority"):
        client.function(abs, priority=11).map([1], name="refused")


def test_a_reused_name_refers_to_the_latest_map(client, monkeypatch):
    monkeypatch.setattr(groups, "PAGE_TASKS_MAX", 2)
    earlier = client.map(abs, range(9), name="reused")
    client.map(operator.neg, iter(range(5)), name="reused")
    assert list(client.group("reused")) == [0, -1, -2, -3, -4] and list(earlier) == list(range(9))
    assert "reused" in client.groups()
    client.group("reused").forget()
    assert "reused" not in client.groups()


def test_only_an_explicit_cancellation_stops_a_group_and_its_inputs(service):
    client = ringwise.Client(service.url)
    needed, unrelated = (client.function(abs, delay=3600).submit(1) for _ in range(2))
    with pytest.raises(TypeError):
        list(client.map(abs, ["text", needed, needed], name="kept"))
    with pytest.raises(KeyboardInterrupt), client:
        raise KeyboardInterrupt
    assert unrelated.cancelled() and not needed.done()
    group = client.group("kept")
    with pytest.raises(TypeError):
        list(group)
    assert group.cancel() == 2 and needed.cancel()
    assert not concurrent.futures.wait(group.futures, 60).not_done and group.futures[1].cancelled()
    assert group.counts() == {"queued": 0, "running": 0, "completed": 0, "failed": 1, "cancelled": 2}


def test_reading_an_incomplete_group_raises(client, monkeypatch):
    class Unpicklable:
        def __reduce__(self):
            client.flush()
            return id, (threading.Lock(),)

    monkeypatch.setattr(groups, "GROWTH_SECONDS_MAX", 0)
    with pytest.raises(ringwise.PicklingError):
        client.map(abs, [1, 2, Unpicklable()], name="incomplete")
    with pytest.raises(ringwise.ServiceError, match="only 2 of its 3 tasks"):
        list(client.group("incomplete"))


def test_all_futures_of_the_same_task_get_its_result(client):
    first = client.submit(abs, -1)
    assert first.result(60) == 1
    # `_attach` creates both futures at once, so the same request polls for both results.
    assert [future.result(60) for future in client._attach([first.task_id] * 2)] == [1, 1]
