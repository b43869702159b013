"""The documented contract of `concurrent.futures`. Where it can, each test also runs on a ProcessPoolExecutor."""

import concurrent.futures
import itertools
import os
import sys
import time
import types

import pytest
import ringwise
from ringwise import mapping, pool_errors, tasks


def wait_for(path):
    while os.path.exists(path):
        time.sleep(0.01)
    return "ended"


def eventually(holds):
    until = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < until
        time.sleep(0.01)


@pytest.fixture(params=["faas", "processes"])
def executor(request, service):
    is_ours = request.param == "faas"
    with ringwise.Client(service.url) if is_ours else concurrent.futures.ProcessPoolExecutor(2) as executor:
        yield executor


def test_map_consumes_its_iterable_before_it_returns(executor):
    count = 4200 if isinstance(executor, ringwise.Client) else 50
    items = (number for number in range(-count, 0))
    results = executor.map(abs, items)
    assert next(items, None) is None
    executor.shutdown()
    assert list(results) == list(range(count, 0, -1))


@pytest.mark.parametrize("kind", [list, iter])
def test_map_runs_every_call_even_if_nobody_reads_it(client, monkeypatch, kind):
    monkeypatch.setattr(mapping, "AHEAD_MAX" if kind is list else "UNSIZED_AHEAD_MAX", 10)
    before = client.service()["tasks"]["completed"]
    client.map(abs, kind(range(50)))
    client.shutdown()
    assert client.service()["tasks"]["completed"] - before == 50


def test_map_takes_an_endless_iterable(client, monkeypatch):
    monkeypatch.setattr(mapping, "UNSIZED_AHEAD_MAX", 10)
    results = client.map(abs, itertools.count())
    assert list(itertools.islice(results, 30)) == list(range(30))


def test_map_takes_a_huge_range(client, monkeypatch):
    monkeypatch.setattr(mapping, "AHEAD_MAX", 10)
    assert list(itertools.islice(client.map(abs, range(10**12)), 30)) == list(range(30))


def test_an_unread_endless_map_lets_its_with_block_end(service, monkeypatch, caplog):
    monkeypatch.setattr(mapping, "AHEAD_MAX", 10)
    monkeypatch.setattr(mapping, "UNSIZED_AHEAD_MAX", 5)
    with ringwise.Client(service.url) as client:
        results = client.map(abs, itertools.count())
    assert "stopped after 15 tasks" in caplog.text
    assert list(itertools.islice(results, 30)) == list(range(30))
    results.close()


def test_an_exception_in_a_with_block_stops_an_unread_endless_map(service, monkeypatch):
    monkeypatch.setattr(mapping, "UNSIZED_AHEAD_MAX", 10)
    items = (number for number in range(100_000))
    with pytest.raises(ZeroDivisionError), ringwise.Client(service.url) as client:
        results = client.map(abs, items)
        raise ZeroDivisionError(results)
    assert next(items, None) is not None


def test_the_callback_of_a_cancelled_future_may_shut_the_client_down(client):
    future = client.submit(time.sleep, 100)
    returned = []
    future.add_done_callback(lambda _: returned.append(client.shutdown()))
    assert future.cancel() and returned == [None]


def test_buffersize_counts_chunks_and_is_checked(client):
    items = iter(range(100))
    results = client.function(abs).map(items, chunksize=5, buffersize=2)
    assert next(items) == 10
    assert list(results) == [number for number in range(100) if number != 10]
    for error, options in [
        (ValueError, {"buffersize": -1}),
        (TypeError, {"buffersize": 2.0}),
        (ValueError, {"chunksize": 0}),
    ]:
        with pytest.raises(error):
            client.map(abs, [1], **options)


def test_chunks_call_an_object_that_has_a_function_attribute(client):
    class Twice:
        function = abs

        def __call__(self, x):
            return 2 * self.function(x)

    assert list(client.map(Twice(), [-1, -2], chunksize=2)) == [2, 4]


def test_the_timeout_of_map_counts_from_its_call(client, monkeypatch):
    results = client.function(abs, delay=30).map([1], timeout=3600)
    monkeypatch.setattr(mapping, "time", types.SimpleNamespace(monotonic=lambda: time.monotonic() + 3600))
    with pytest.raises(concurrent.futures.TimeoutError):
        next(results)


def test_map_times_out_while_the_send_queue_is_full(client, monkeypatch):
    monkeypatch.setattr(tasks, "WAITING_BYTES_MAX", -1)
    results = client.map(abs, [1], timeout=0.1)
    with pytest.raises(concurrent.futures.TimeoutError):
        next(results)


def test_waits_time_out_while_a_future_is_running(executor, gate):
    future = executor.submit(wait_for, gate.name)
    eventually(future.running)
    for wait in (
        future.result,
        future.exception,
        lambda seconds: next(concurrent.futures.as_completed([future], seconds)),
    ):
        with pytest.raises(concurrent.futures.TimeoutError):
            wait(0.01)
    assert concurrent.futures.wait([future], 0).not_done == {future} and future.running()
    failed = executor.submit(divmod, 1, 0)
    assert concurrent.futures.wait([future, failed], 60, concurrent.futures.FIRST_EXCEPTION).done == {failed}
    gate.close()
    assert future.result(60) == "ended" and not future.running() and not future.cancel()


@pytest.mark.skipif(sys.version_info < (3, 9), reason="ProcessPoolExecutor has no cancel_futures")
def test_cancel_futures_lets_running_calls_finish(executor, gate):
    futures = []
    for _ in range(2):
        futures.append(executor.submit(wait_for, gate.name))
        eventually(futures[-1].running)
    futures += [executor.submit(wait_for, gate.name) for _ in range(10)]
    assert not futures[-1].running()
    futures[-1].add_done_callback(lambda _: gate.close())
    executor.shutdown(cancel_futures=True)
    assert [future.result(0) for future in futures[:2]] == ["ended", "ended"]
    assert futures[-1].cancelled() and all(future.done() for future in futures)


def test_cancel_futures_cancels_accepted_tasks_in_the_service(client, gate):
    running = client.submit(wait_for, gate.name)
    eventually(running.running)
    delayed = client.function(abs, delay=3600).submit(1)
    client.flush()
    assert not delayed.running()
    client.shutdown(wait=False, cancel_futures=True)
    assert delayed.cancelled() and not running.done()
    eventually(lambda: client.service()["tasks"]["queued"] == 0)
    gate.close()
    assert running.result(60) == "ended"


def test_cancel_all_also_stops_running_calls(client, gate):
    running = client.submit(wait_for, gate.name)
    eventually(running.running)
    client.cancel_all()
    assert running.cancelled()
    eventually(lambda: client.service()["tasks"]["running"] == 0)


def test_cancel_futures_without_waiting_spares_running_calls(client, gate):
    running = client.submit(wait_for, gate.name)
    eventually(running.running)
    client.shutdown(wait=False, cancel_futures=True)
    assert not concurrent.futures.wait([running], 0.1).done
    gate.close()
    assert running.result(60) == "ended"


class Unloadable:
    def __reduce__(self):
        return divmod, (1, 0)


@pytest.mark.parametrize(
    ("call", "base"),
    [
        ((os._exit, 1), RuntimeError),
        ((exec, "import faulthandler, os; faulthandler.disable(); os.abort()"), RuntimeError),
        ((id, Unloadable()), RuntimeError),
        ((Unloadable,), ringwise.RemoteError),
        ((eval, "[(item for item in ())]"), RuntimeError),
    ],
)
def test_a_failure_has_the_type_of_the_pool(client, monkeypatch, call, base):
    monkeypatch.setattr(pool_errors, "_UNMARKED", {})
    with concurrent.futures.ProcessPoolExecutor(1) as pool:
        expected = type(pool.submit(*call).exception(60))
    error = client.submit(*call).exception(60)
    assert isinstance(error, expected) and isinstance(error, base)
    assert client.submit(abs, -1).result(60) == 1


def test_a_task_whose_process_is_always_killed_breaks_like_the_pool(client, monkeypatch):
    monkeypatch.setattr(pool_errors, "_UNMARKED", {})
    error = client.submit(exec, "import os; os.kill(os.getpid(), 9)").exception(60)
    assert isinstance(error, concurrent.futures.BrokenExecutor) and "given up" in str(error)


def test_a_failure_of_release_0_1_6_is_recognized_by_its_message():
    ended = RuntimeError("the function ended its process, with exit status 1")
    assert isinstance(pool_errors.converted(ended), concurrent.futures.BrokenExecutor)
    assert type(pool_errors.converted(RuntimeError("the function is wrong"))) is RuntimeError


def test_a_task_that_another_client_cancels_fails(client):
    future = client.function(abs, delay=3600).submit(1)
    assert ringwise.Client(client.url).future(future.task_id).cancel()
    assert "cancelled" in str(future.exception(60))


def test_shutdown_waits_for_callbacks_and_refuses_calls(executor, gate):
    seen = []
    future = executor.submit(wait_for, gate.name)
    for callback in (lambda _: 1 / 0, lambda _: time.sleep(0.2), seen.append):
        future.add_done_callback(callback)
    gate.close()
    executor.shutdown()
    assert seen == [future]
    executor.shutdown()
    for call in (executor.submit, executor.map):
        with pytest.raises(RuntimeError):
            call(abs, [1])


@pytest.mark.parametrize(
    "text",
    [
        "future.add_done_callback(lambda future: print(future.result()))",
        "client.shutdown(wait=False); check = lambda: print(future.result(0))",
    ],
)
def test_the_exit_waits_if_there_is_a_callback_or_shutdown_was_called(service, run_script, text):
    program = f"""
        import atexit
        check = lambda: None
        # Exit handlers run in reverse order.
        atexit.unregister(ringwise.client._at_exit)
        atexit.register(lambda: check())
        atexit.register(ringwise.client._at_exit)
        future = client.function(abs, delay=0.3).submit(-7)
        {text}
    """
    assert run_script(service.url, program) == "7\n"
