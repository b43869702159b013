"""The client with a real service and real workers."""

import asyncio
import concurrent.futures
import itertools
import math
import threading
import time

import pytest
import ringwise
from ringwise.futures import Owner, TaskFuture

FACTOR = 2


def double(x):
    return FACTOR * x


def area(r):
    return math.pi * r * r


def fail(words):
    raise LookupError(words)


def shout(words):
    print(words)
    raise LookupError(words)


class Colour(Exception):
    def __init__(self, name, code):
        super().__init__(name)
        self.name, self.code = name, code

    def __reduce__(self):
        return Colour, (self.name, self.code)


def test_a_future_has_the_result_and_the_task_id(client):
    future = client.submit(double, 21)
    assert future.result(timeout=30) == 42
    assert future.done() and future.exception() is None and not future.cancel()
    assert len(future.task_id) == 36


def test_a_decorated_function_can_be_called_locally_and_remotely(client):
    @client.function(retries=2, timeout=60, retry_delay=0.1, priority=3)
    def perimeter(r, *, digits=3):
        return round(2 * math.pi * r, digits)

    assert perimeter(1) == 6.283 and perimeter.__name__ == "perimeter"
    assert perimeter.submit(1, digits=1).result(30) == 6.3
    assert list(perimeter.map([1, 2])) == [6.283, 12.566]
    other = perimeter.options(timeout=5)
    assert other.task_options.timeout == 5 and other.task_options.retries == 2
    assert other.submit(1).result(30) == 6.283


def test_a_decorated_function_can_call_another_on_a_worker(client):
    @client.function
    def inner(x):
        return x + 1

    @client.function()
    def outer(x):
        return inner(x) * 10

    assert outer.submit(1).result(30) == 20


def test_map_keeps_the_order(client):
    assert list(client.map(double, range(500))) == [2 * n for n in range(500)]
    assert list(client.map(pow, [2, 3, 4], [5, 2])) == [32, 9]
    assert list(client.map(double, range(95), chunksize=10)) == [2 * n for n in range(95)]
    assert list(client.map(double, [])) == []


def test_map_over_an_endless_iterable(client):
    taken = []

    def numbers():
        for number in itertools.count():
            taken.append(number)
            yield number

    results = client.map(double, numbers(), buffersize=20)
    assert [next(results) for _ in range(50)] == [2 * n for n in range(50)]
    results.close()
    assert len(taken) <= 72


def test_map_raises_timeout_error_after_its_timeout(client):
    began = time.monotonic()
    with pytest.raises(concurrent.futures.TimeoutError):
        list(client.map(time.sleep, [20], timeout=0.3))
    assert time.monotonic() - began < 10


def test_a_remote_exception_keeps_its_type_and_arguments(client):
    with pytest.raises(LookupError, match="no such thing"):
        client.submit(fail, "no such thing").result(30)
    with pytest.raises(ZeroDivisionError):
        list(client.map(divmod, [1, 1], [1, 0]))
    error = client.submit(fail, "other").exception(30)
    assert isinstance(error, LookupError) and error.args == ("other",)


def test_a_remote_traceback_shows_local_source_lines(client):
    future = client.submit(fail, "no such thing")
    shown = str(future.exception(30).__cause__)
    assert f'File "{__file__}", line ' in shown and "in fail\n    raise LookupError(words)\n" in shown
    assert future.traceback_text.rstrip() in shown


def test_retries_delay_and_output(client):
    began = time.monotonic()
    future = client.function(shout, retries=1, retry_delay=0.5, delay=0.5).submit("here")
    assert isinstance(future.exception(30), LookupError)
    assert time.monotonic() - began > 0.9 and future.output == "here\n"
    with pytest.raises(ringwise.ServiceError, match="less than or equal to 10"):
        client.function(shout, priority=11).submit("here").result(30)
    with pytest.raises(ValueError, match="timeout=inf is not a finite number of seconds"):
        client.function(shout, timeout=math.inf)


def test_futures_work_with_concurrent_futures_and_asyncio(client):
    futures = [client.submit(double, n) for n in range(20)]
    assert sorted(each.result() for each in concurrent.futures.as_completed(futures, 30)) == list(range(0, 40, 2))
    assert not concurrent.futures.wait(futures, 30).not_done

    async def use():
        wrapped = [asyncio.wrap_future(client.submit(double, n)) for n in range(5)]
        assert await asyncio.gather(*wrapped) == [0, 2, 4, 6, 8]
        return await asyncio.get_running_loop().run_in_executor(client, double, 4)

    assert asyncio.run(use()) == 8


def test_callbacks_may_cancel_all_futures():
    told = []

    class Service(Owner):
        def cancel_task(self, future):
            told.append(future)

    futures = [TaskFuture(Service()) for _ in range(3)]
    for future in futures:
        future.add_done_callback(lambda _: [each.cancel() for each in futures])
    threads = [threading.Thread(target=future.cancel, daemon=True) for future in futures]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
    assert not concurrent.futures.wait(futures, 0).not_done
    assert sorted(map(id, told)) == sorted(map(id, futures)), "each future should be cancelled exactly once"


def test_cancel_stops_a_running_task(client):
    running = [client.submit(time.sleep, 50) for _ in range(2)]
    while client.service()["tasks"]["running"] < 2:
        time.sleep(0.01)
    assert all(each.cancel() and each.cancelled() for each in running)
    assert concurrent.futures.wait(running, 5).not_done == set()
    # Both workers are free again.
    assert client.submit(double, 1).result(20) == 2
    with pytest.raises(concurrent.futures.CancelledError):
        running[0].result()


def test_cancel_stops_a_task_even_if_no_thread_can_be_started(service, monkeypatch):
    """Threads cannot start during interpreter shutdown, from Python 3.12 on."""
    client = ringwise.Client(service.url)
    running = client.submit(time.sleep, 50)
    while client.service()["tasks"]["running"] < 1:
        time.sleep(0.01)

    def refuse(_):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        client.cancel_all()
    assert running.cancelled() and not client._cancellations.waiting
    while client.service()["tasks"]["running"]:
        time.sleep(0.01)


def test_a_short_task_does_not_wait_for_a_long_one(client):
    long = client.submit(time.sleep, 50)
    client.submit(double, 1).result(20)
    began = time.monotonic()
    for number in range(10):
        assert client.submit(double, number).result(20) == 2 * number
    assert time.monotonic() - began < 20, "short tasks should not wait for a long poll to end"
    assert long.cancel()


def test_a_changed_global_is_sent_again(client):
    global FACTOR
    try:
        for FACTOR in (3, 4):
            assert client.submit(double, 10).result(30) == 10 * FACTOR
    finally:
        FACTOR = 2


def test_the_error_names_the_unpicklable_part(client):
    lock = threading.Lock()

    def helper():
        return lock

    def caller():
        return helper()

    with pytest.raises(ringwise.PicklingError, match=r"`lock` \(lock\) in `helper`"):
        client.submit(caller)
    with pytest.raises(ringwise.PicklingError, match=r"item 1 \(generator\) in argument 2 cannot be sent"):
        client.submit(double, 1, [2, (n for n in [])])


def test_pickling_error_names_an_exception_that_has_no_message(client):
    class Unpicklable:
        def __reduce__(self):
            raise NotImplementedError

    with pytest.raises(ringwise.PicklingError, match="cannot be sent to a worker: NotImplementedError"):
        client.submit(double, Unpicklable())


def test_submit_raises_after_shutdown(service):
    client = ringwise.Client(service.url)
    future = client.submit(double, 1)
    client.shutdown()
    assert future.done()
    with pytest.raises(RuntimeError, match="after shutdown"):
        client.submit(double, 1)
