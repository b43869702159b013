"""Calls and callbacks run even if the program does not wait for them. Otherwise, the client logs a warning."""

import concurrent.futures
import itertools
import tempfile
import threading
import weakref

import pytest
import ringwise
from ringwise import backlog, mapping
from test_executor import eventually

# A map submits at most 10 tasks at once, and reads 257 more. The client logs to standard output.
SMALL_LIMITS = """
        import atexit, logging, os, sys
        logging.basicConfig(stream=sys.stdout)
        ringwise.mapping.AHEAD_MAX, ringwise.mapping.UNSIZED_AHEAD_MAX = 10, 4
"""


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(mapping, "AHEAD_MAX", 10)
    monkeypatch.setattr(mapping, "UNSIZED_AHEAD_MAX", 4)
    monkeypatch.setattr(backlog, "BLOCK_BYTES", 2000)
    monkeypatch.setattr(backlog, "READ_SECONDS_MAX", 3600)


def accepted(client):
    return client.service()["tasks"]["accepted"]


@pytest.mark.parametrize("chunksize", [1, 7])
def test_the_input_of_a_map_may_be_closed_or_cleared_as_with_a_pool(client, tmp_path, chunksize):
    def use(executor):
        items = list(range(100))
        with open(tmp_path / "lines") as file:
            maps = [executor.map(int, each, chunksize=chunksize) for each in (file, items)]
        items.clear()
        return list(map(list, maps))

    (tmp_path / "lines").write_text("\n".join(map(str, range(100))))
    with concurrent.futures.ProcessPoolExecutor(1) as pool:
        assert use(client) == use(pool)


def test_a_list_that_is_cleared_before_it_was_read_raises(client):
    items = list(range(300))
    results = client.map(abs, items)
    items.clear()
    with pytest.raises(RuntimeError, match="shortened"):
        list(results)


def test_the_backlog_keeps_the_order_of_futures_large_items_and_reused_buffers(client):
    def items():
        reused = []
        for _ in range(10):
            reused.append(0)
            yield from (reused, future, bytes(2 << 20))

    future = client.submit(str, 123)
    assert list(client.map(len, items())) == [length for n in range(1, 11) for length in (n, 3, 2 << 20)]


@pytest.mark.parametrize(
    "limit", [(backlog, "FILE_BYTES_MAX", 0), (backlog, "READ_SECONDS_MAX", 0), (tempfile, "tempdir", "/dev/null")]
)
def test_items_beyond_a_limit_of_the_backlog_are_read_later(client, monkeypatch, limit):
    taken = []
    with monkeypatch.context() as patch:
        patch.setattr(*limit)
        results = client.map(abs, (taken.append(number) or number for number in range(50)))
    assert len(taken) < 20 and list(results) == list(range(50))


@pytest.mark.parametrize(
    ("last", "error"), [(lambda: 1 / 0, ZeroDivisionError), (threading.Lock, ringwise.PicklingError)]
)
def test_a_bad_item_in_the_backlog_does_not_hide_earlier_results(client, last, error):
    results = client.map(abs, (number if number < 30 else last() for number in itertools.count()))
    assert list(itertools.islice(results, 20)) == list(range(20))
    with pytest.raises(error):
        list(results)


def test_a_dropped_map_runs_without_a_shutdown(client):
    before = accepted(client)
    ringwise.Client(client.url).map(abs, iter(range(50)))
    eventually(lambda: accepted(client) - before == 50)


def test_a_cancelled_map_does_not_look_complete(client):
    results = client.map(abs, range(50))
    eventually(lambda: not client._unfinished)
    client.cancel_all()
    with pytest.raises(concurrent.futures.CancelledError):
        list(results)


def test_results_arrive_when_no_thread_can_start(client, monkeypatch):
    def refuse(_):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert client.submit(abs, -1).result(60) == 1


def test_a_map_keeps_no_result_alive(client):
    results = client.map(set, ["a", "b"])
    reference = weakref.ref(next(results))
    eventually(lambda: reference() is None)


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("client.map(abs, iter(range(300)))", 300),
        ("with client: results = client.map(abs, iter(range(300)))", 300),
        ("results = client.map(abs, iter(range(50))); next(results)", 50),
        ("results = client.map(abs, iter(range(50))); client.flush(); os._exit(0)", 50),
        ("results = client.map(abs, range(300)); next(results)", 300),
        ("results = client.map(abs, range(300)); client.flush(); os._exit(0)", 300),
        ("os.wait() if os.fork() else os._exit(not (kept := client.map(abs, range(300))))", 300),
        ("os.wait() if os.fork() else os._exit(not (kept := client.map(abs, iter(range(50)))))", 50),
        ("os.wait() if os.fork() else os._exit(not client.map(abs, iter(range(300))))", 300),
    ],
)
def test_every_call_of_an_unread_map_is_submitted(client, run_script, text, count):
    before = accepted(client)
    assert "did not run" not in run_script(client.url, f"{SMALL_LIMITS}        {text}")
    assert accepted(client) - before == count


@pytest.mark.parametrize(
    "text",
    [
        "import itertools; client.map(abs, itertools.count())",
        "client.map(abs, range(50), buffersize=2)",
        "results = client.map(abs, iter(int, 1)); next(results)",
        "client.map(abs, iter(int, 1)).close()",
    ],
)
def test_the_exit_reports_an_incomplete_map(service, run_script, text):
    assert "did not run" in run_script(service.url, f"{SMALL_LIMITS}        {text}")


@pytest.mark.parametrize("items", ["(1 / number for number in range(-20, 20))", "iter(int, 1)"], ids=["bad", "endless"])
def test_a_map_that_loses_calls_fails_the_exit_after_its_cleanup(service, run_script, items):
    program = f"""{SMALL_LIMITS}
        ringwise.mapping.UNPACED_TASKS_MAX, ringwise.mapping.UNREAD_TASKS_MAX = 10, 30
        atexit.register(print, "later handler")
        atexit.unregister(ringwise.client._at_exit)
        atexit.register(ringwise.client._at_exit)
        client.map(abs, {items})
    """
    output = run_script(service.url, program, status=120)
    assert "did not run" in output and output.endswith("later handler\n")


def test_a_failing_map_does_not_keep_shutdown_from_finishing_the_others(service):
    client = ringwise.Client(service.url)
    before = accepted(client)
    with pytest.raises(ZeroDivisionError), client:
        bad = client.map(abs, (1 / number for number in range(-10, 1)))
        good = client.map(abs, range(50))
    assert accepted(client) - before == 60 and not client._unfinished
    assert list(good) == list(range(50))
    with pytest.raises(ZeroDivisionError):
        list(bad)


def test_an_unread_map_needs_no_worker_to_exit(start, run_script):
    url = start().url
    run_script(url, f"{SMALL_LIMITS}        client.function(abs, queue='nobody').map(iter(range(300)))")
    assert accepted(ringwise.Client(url)) == 300


def test_an_unread_map_waits_for_a_lost_service_only_once(start, run_script):
    service = start()
    program = f"""{SMALL_LIMITS}
        ringwise.connection.AWAY_SECONDS_MAX = 0
        results = client.map(abs, range(300))
        client.submit(abs, 0).result()
        os.kill({service.process.pid}, 9)
    """
    assert "a map failed after 14 tasks" in run_script(service.url, program, status=120)


def test_the_exit_runs_the_callbacks_of_tasks_that_start_later(start, run_script):
    program = f"""{SMALL_LIMITS}
        delayed = client.function(abs, delay=1).submit(-7)
        client.submit(abs, delayed).add_done_callback(lambda future: print(future.result()))
    """
    assert run_script(start().url, program) == "7\n"


def test_a_later_exit_handler_can_submit_calls(client, run_script):
    program = f"""{SMALL_LIMITS}
        @atexit.register
        def last():
            client.submit(abs, -7).add_done_callback(lambda future: print(future.result()))
            client.map(abs, range(20))
            client.submit(abs, 1)

        atexit.unregister(ringwise.client._at_exit)
        atexit.register(ringwise.client._at_exit)
    """
    before = accepted(client)
    assert run_script(client.url, program) == "7\n" and accepted(client) - before == 22
