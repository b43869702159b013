"""A real `faas worker` with real Python slots, against a dispatcher that is spoken by hand."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time

import pytest

from faas.dispatcher import (
    CANCELLED, DIED, NEEDS_FUNCTION, OUTPUT, RAISED, RETURNED, SLOT_LOST, TIMED_OUT, Dispatcher, Worker,
)
from faas.nasty import close, eat, endless, fork, leave, speak
from faas.pickling import by_value, code
from faas.pythons import environment
from support.process_tree import alive, children, cpu_ticks, descendants
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until, until_steady

MIB = 1024 * 1024
ADD = code(lambda a, b: a + b)
SLEEP = code(lambda seconds: __import__("time").sleep(seconds))


@by_value
def wait_until_removed(path):
    import os
    import time

    while os.path.exists(path):
        time.sleep(0.01)


def hold(path):
    """Creates a file, and runs until the test removes it."""
    open(path, "w").close()
    wait_until_removed(path)


def pythons(worker):
    return [pid for pid, command in children(worker.process.pid) if command.startswith("ringwise-faas: ")]


@pytest.fixture
def dispatcher():
    with contextlib.closing(Dispatcher()) as dispatcher:
        yield dispatcher


@pytest.fixture
def kills(full):
    return 100 if full else 5


@pytest.mark.parametrize("mode", ["--pull", "--push"])
def test_tasks_are_run_and_reported(mode, dispatcher):
    with Worker(dispatcher.address, mode=mode) as worker:
        conn = dispatcher.worker()
        assert (conn.slots, conn.pid, conn.mode) == (2, worker.process.pid, 1 if mode == "--pull" else 2)
        assert conn.python == "%d.%d.%d" % sys.version_info[:3], "the python3 of PATH"
        assert conn.run(ADD, 1, 2).value() == 3
        assert conn.values(code(lambda n: n + 1), range(300)) == [n + 1 for n in range(300)]
        big = os.urandom(20 * MIB)
        report = conn.run(code(lambda data: data[::-1]), big)
        assert report.value() == big[::-1]
        begun = time.monotonic()
        report = conn.run(SLEEP, 0.2)
        took_us = (time.monotonic() - begun) * 1e6
        assert 200_000 <= report.ran_us <= took_us and report.started_us <= took_us
        assert isinstance(conn.run(code(lambda: 1 / 0)).failed(RAISED, "division"), ZeroDivisionError)


def test_a_worker_that_asks_is_never_asked_for_more_than_it_has_room_for(dispatcher):
    with Worker(dispatcher.address):
        conn = dispatcher.worker()
        conn.wait_for(lambda: conn.asked == 2)
        tasks = conn.give((SLEEP, 0.3), (SLEEP, 0.3))
        for task in tasks:
            conn.report(task).value()
        conn.wait_for(lambda: conn.asked == 2)
        for _ in range(60):
            conn.run(ADD, 1, 2)
        conn.wait_for(lambda: conn.asked > 2)


def test_what_waits_behind_long_tasks_goes_back(dispatcher):
    with Worker(dispatcher.address), tempfile.NamedTemporaryFile() as gate:
        conn = dispatcher.worker()
        long = (code(wait_until_removed), gate.name)
        tasks = conn.give(long, long, (ADD, 1, 2), (ADD, 3, 4))
        reports = [conn.report(task) for task in tasks[2:]]
        assert [report.outcome for report in reports] == [RETURNED, RETURNED]
        gate.close()
        assert [conn.report(task).outcome for task in tasks[:2]] == [0, 0]


def test_a_function_that_was_never_sent_is_asked_for(dispatcher):
    with Worker(dispatcher.address):
        conn = dispatcher.worker()
        conn.known[ADD] = os.urandom(16)
        report = conn.run(ADD, 1, 2)
        assert (report.outcome, report.kind) == (RETURNED, NEEDS_FUNCTION)
        del conn.known[ADD]
        assert conn.run(ADD, 1, 2).value() == 3


def test_nasty_functions_fail_with_a_reason_and_others_are_unharmed(dispatcher):
    def crash():
        import ctypes

        ctypes.string_at(0)

    def fork_and_stay():
        import os
        import time

        while True:
            try:
                if os.fork() == 0:
                    time.sleep(1000)
            except OSError:
                time.sleep(0.01)

    def close_and_stay():
        import os

        os.closerange(0, 4096)
        while True:
            pass

    def scribble():
        import os

        for end in range(3, 600):
            try:
                os.write(end, b"\xff" * 100)
            except OSError:
                pass
        while True:
            pass

    with Worker(dispatcher.address, slots=2) as worker:
        conn = dispatcher.worker()
        for function, kind, words, timeout_s in (
            (leave, DIED, "exit status 7", 60),
            (crash, DIED, "SIGSEGV", 60),
            (endless, TIMED_OUT, "longer than its limit of 1s", 1),
            (eat, RAISED, "MemoryError", 60),
            (fork, RAISED, "BlockingIOError", 60),
            (fork_and_stay, TIMED_OUT, "longer than its limit of 1s", 1),
            (speak, OUTPUT, "printed more than", 60),
            (close, DIED, "closed the descriptors", 60),
            (close_and_stay, DIED, "closed the descriptors", 60),
            (scribble, DIED, "wrote into its slot", 60),
        ):
            (nasty,) = conn.give((code(function),), timeout_s=timeout_s)
            others = conn.give(*[(ADD, n, 1) for n in range(5)])
            reports = {task: conn.report(task) for task in others}
            for n, task in enumerate(others):
                if reports[task].outcome != RETURNED:
                    assert reports[task].value() == n + 1
            conn.report(nasty).failed(kind, words)
        assert conn.run(ADD, 1, 2).value() == 3
        until(lambda: len(set(pythons(worker))) <= 5, "a zygote, and two processes a slot")


def test_a_task_is_cancelled_while_it_runs_and_while_it_waits(dispatcher):
    with Worker(dispatcher.address, slots=1):
        conn = dispatcher.worker()
        first, second = conn.give((SLEEP, 100), (SLEEP, 100))
        conn.cancel(second)
        time.sleep(0.005)
        conn.cancel(first)
        report = conn.report(second)
        assert report.outcome == RETURNED or report.failed(CANCELLED), report.outcome
        conn.report(first).failed(CANCELLED, "cancelled")
        assert conn.run(ADD, 1, 2).value() == 3


def test_a_slot_that_is_killed_gives_its_task_back_and_work_goes_on(dispatcher, kills, public_path):
    public_path.chmod(0o777)
    files = [public_path / "first", public_path / "second"]
    with Worker(dispatcher.address, slots=2) as worker:
        conn = dispatcher.worker()
        for round in range(kills):
            tasks = conn.give(*[(code(hold), str(file)) for file in files])
            until(lambda: all(file.exists() for file in files) and len(pythons(worker)) == 5, "both tasks to run")
            # Not the zygote, which is the first: a slot, or the first process of its namespace.
            victims = pythons(worker)[1:]
            os.kill(victims[round % len(victims)], signal.SIGKILL)
            conn.wait_for(lambda: conn.reports)
            for file in files:
                file.unlink()
            reports = [conn.report(task) for task in tasks]
            assert sorted((report.outcome, report.kind) for report in reports) == [(0, 0), (RETURNED, SLOT_LOST)]
            assert conn.run(ADD, round, 1).value() == round + 1


def test_a_zygote_that_is_killed_is_replaced(dispatcher):
    with Worker(dispatcher.address, slots=2) as worker:
        conn = dispatcher.worker()
        (task,) = conn.give((SLEEP, 100))
        conn.run(ADD, 1, 2)
        before = pythons(worker)
        os.kill(before[0], signal.SIGKILL)
        report = conn.report(task)
        assert (report.outcome, report.kind) == (RETURNED, SLOT_LOST)
        until(lambda: not alive(before), "its slots went with it")
        assert conn.run(ADD, 1, 2).value() == 3


def test_a_worker_that_is_killed_leaves_nobody(dispatcher, kills):
    for _ in range(kills):
        with Worker(dispatcher.address, slots=2) as worker:
            conn = dispatcher.worker()
            conn.run(ADD, 1, 2)

            def stray():
                import os
                import time

                for _ in range(2):
                    if os.fork() == 0:
                        os.setsid()
                        time.sleep(1000)
                time.sleep(1000)

            conn.give((code(stray),), (SLEEP, 100))
            until(lambda: len(pythons(worker)) >= 7, "it forked")
            all_of_it = descendants(worker.process.pid)
            worker.process.kill()
            until(lambda: not alive(all_of_it), "nobody is left")
            conn.close()


def test_what_is_left_of_a_session_is_not_said_in_the_next(dispatcher):
    with Worker(dispatcher.address, slots=2):
        conn = dispatcher.worker()
        conn.acks = False
        (task,) = conn.give((ADD, 1, 2))
        assert conn.report(task).value() == 3
        slow = conn.give((SLEEP, 0.2), (SLEEP, 0.2))
        conn.close()
        conn = dispatcher.worker()
        assert conn.run(ADD, 3, 4).value() == 7
        time.sleep(0.3)
        assert conn.run(ADD, 5, 6).value() == 11
        assert not conn.reports, ("the lease of each had ended", slow)


def test_a_worker_without_its_service_ends_what_it_runs_and_comes_back(dispatcher, public_path):
    public_path.chmod(0o777)
    with Worker(dispatcher.address, slots=1):
        conn = dispatcher.worker()
        conn.give((code(hold), str(public_path / "runs")), timeout_s=600)
        until((public_path / "runs").exists, "the task to run")
        conn.close()
        conn = dispatcher.worker()
        assert conn.run(ADD, 1, 2).value() == 3


def test_a_service_that_is_silent_is_left(dispatcher):
    with Worker(dispatcher.address, slots=1):
        conn = dispatcher.worker(heartbeat_ms=50)
        conn.give((SLEEP, 100))
        again = dispatcher.worker()
        assert again.id == conn.id, "the same worker, with the same id"
        assert again.run(ADD, 1, 2).value() == 3


def test_sigterm_lets_running_tasks_finish(dispatcher, public_path):
    place = str(public_path)
    with Worker(dispatcher.address, slots=1, env={"TMPDIR": place}) as worker, tempfile.NamedTemporaryFile() as gate:
        conn = dispatcher.worker()
        assert conn.run(ADD, 1, 2).value() == 3
        # The slot is ready, so the return of the second task shows that the slot has the first.
        task, excess = conn.give((code(wait_until_removed), gate.name), (SLEEP, 0))
        assert conn.report(excess).outcome == RETURNED
        worker.process.send_signal(signal.SIGTERM)
        conn.wait_for(lambda: any(leaving for _, _, leaving in conn.beats))
        (late,) = conn.give((ADD, 1, 2))
        assert conn.report(late).outcome == RETURNED
        time.sleep(0.3)  # A worker that stops its tasks too early does so now.
        gate.close()
        assert conn.report(task).value() is None
        assert worker.process.wait(WAIT_SECONDS_MAX) == 0
        assert os.listdir(place) == []


def test_an_operator_is_told_what_is_wrong(dispatcher):
    def refused(words, status, *sentences):
        command = [FAAS, "worker", *words]
        ended = subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert ended.returncode == status, (words, ended)
        for sentence in sentences:
            assert sentence in ended.stderr, (words, ended.stderr)

    refused(["--pull", "--push", "1", dispatcher.address], 2, "cannot be used with")
    refused(["--pull", "0", dispatcher.address], 2)
    refused(["--pull", "1", "localhost"], 2, "tcp://HOST:PORT")
    refused(["1", dispatcher.address, "--python", "/nowhere/python3"], 3, "cannot start --python /nowhere/python3")
    refused(["1", dispatcher.address, "--preload", "nowhere_at_all"], 3, "nowhere_at_all")
    with tempfile.TemporaryDirectory() as place:
        old = os.path.join(place, "python")
        pathlib.Path(old).write_text("#!/bin/sh\necho 'Python 2.7.18 is too old' >&2\nexit 1\n")
        os.chmod(old, 0o755)
        refused(["1", dispatcher.address, "--python", old], 3, "cannot run slots: Python 2.7.18 is too old")


def test_who_waits_takes_no_processor(dispatcher):
    with Worker(dispatcher.address, slots=4) as worker:
        conn = dispatcher.worker(heartbeat_ms=500)
        threading.Thread(target=lambda: serve(conn), daemon=True).start()
        until(lambda: len(pythons(worker)) == 9, "a zygote, and two processes a slot")
        pids = [worker.process.pid, *descendants(worker.process.pid)]
        until_steady(lambda: [cpu_ticks(pid) for pid in pids])
        before = {pid: cpu_ticks(pid) for pid in pids}
        time.sleep(5)
        used = {pid: cpu_ticks(pid) - before[pid] for pid in pids}
        assert sum(used.values()) <= 5, used


def serve(conn):
    try:
        while True:
            conn.hear()
    except Exception:
        pass
