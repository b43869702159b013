"""Tests that no task starts twice under one attempt number. Each task appends its ID and attempt to a file."""

import collections
import contextlib
import os
import pickle
import random
import runpy
import sys
import time

import pytest
from support.ports import free_ports
from support.processes import freeze
from support.programs import ROOT
from support.waiting import until

from faas.calls import Call, result, submit, worker
from faas.pickling import dumps
from faas.server import Faas
from faas.slot import Zygote

STORES = ["log", "redis"]


def work(path, code=""):
    import os
    import time

    with open(path, "a") as file:
        file.write(f"{os.environ['FAAS_TASK_ID']}:{os.environ['FAAS_ATTEMPT']} ")
    if code:
        exec(code, {"os": os, "time": time})  # noqa: S102


@pytest.fixture
def starts(public_path):
    path = public_path / "starts"
    path.touch()
    path.chmod(0o666)
    return path


def options(starts):
    return "--python", sys.executable, "--mount", str(starts.parent)


def check(faas, starts, calls):
    assert [body for call in calls if (body := result(faas, call))["status"] != "COMPLETED"] == []
    assert [start for start, count in collections.Counter(starts.read_text().split()).items() if count > 1] == []


def test_zygote_and_slot_agree_on_the_started_tasks():
    with Zygote() as zygote:
        slot, code = zygote.slot(), dumps(time.sleep)
        zygote.tell("recall 1 1 3")
        assert zygote.line() == "refused 1"
        slot.run(code, 0)
        for first in range(2, 902, 9):
            tasks = [slot.send(code, pickle.dumps(((0,), {}))) for _ in range(8)]
            answer = "refused 1"
            while answer == "refused 1":
                zygote.tell(f"recall 1 0 {first + 7}")
                answer = zygote.line()
            for task in tasks[: int(answer.split()[2]) - first + 1]:
                assert slot.report().task == task
            slot.run(code, 0)  # This fails if the next report belongs to a recalled task.


def test_lock_of_a_dead_slot_does_not_block_the_zygote():
    module = runpy.run_path(str(ROOT / "systems/faas/src/python/recalls.py"))
    with contextlib.closing(module["Recalls"]()) as recalls:
        assert recalls.start_next()
        module["LIBC"].sem_wait(recalls.lock)  # A semaphore has no owner, so a killed slot leaves this state.
        assert recalls.recall(0, 2) is None
        assert recalls.started() == 1


def test_tasks_survive_their_neighbours(stores, starts, full):
    faults = [
        "os._exit(3)",
        "os.abort()",
        "bytearray(1 << 40)",
        "os.open('/dev/null', os.O_RDONLY)",  # The slot retires.
        "import ringwise; ringwise.Client().submit(abs, -1).result()",
    ]
    with Faas("--workers", "1", "--max-attempts", "1", *options(starts), mode="local", store=stores.new()) as faas:
        function = faas.register(work)

        def calls(count, code="", **fields):
            return [Call(function, str(starts), code, **fields) for _ in range(count)]

        for fault in faults * (20 if full else 1):
            timed = calls(1, f"time.sleep({random.uniform(0.003, 0.006)})", timeout_s=0.005)
            last = calls(8, "time.sleep(0.002)")
            before, between, after = calls(30), calls(15), calls(15)
            submit(faas, *before, *calls(1, fault), *between, *timed, *after, *last)
            result(faas, after[-1])
            faas.post("/cancel", json={"task_ids": [call.id for call in last[1::2]]})
            check(faas, starts, before + between + after + last[::2])


def test_numbers_are_unique_when_workers_and_the_service_stop(stores, starts, full):
    port = str(*free_ports(1))
    service = Faas("--dispatch-port", port, "--max-attempts", "100", store=stores.new_durable())
    with service as faas, contextlib.ExitStack() as stack:
        function = faas.register(work)
        calls = []
        faults = ["drain", "kill worker", "kill service", "kill both"]
        for fault in faults * (3 if full else 1):
            size = os.path.getsize(starts)
            calls += [Call(function, str(starts)) for _ in range(300)]
            submit(faas, *calls[-300:])
            process = stack.enter_context(worker(faas, *options(starts), slots=1)).process
            until(lambda size=size: os.path.getsize(starts) > size + 2000)
            if fault in ("kill service", "kill both"):
                freeze(faas.process)  # The worker runs on, and its reports are lost.
                faas.kill()
            if fault in ("kill worker", "kill both"):
                process.kill()
            if faas.process.poll() is not None:
                faas.start()
            process.terminate()
            process.wait()
        stack.enter_context(worker(faas, *options(starts)))
        check(faas, starts, calls)
