"""Tests steps of the clock of a shared store."""

import pytest
from dht.server import Server
from support.clock import Clock
from support.waiting import until

from faas.deployment import check_works
from faas.server import pickled


@pytest.fixture
def clock(tmp_path):
    return Clock(tmp_path)


@pytest.fixture
def store(clock):
    with Server("--busy-reply-threshold", 0, under=clock.under) as server:
        yield f"redis://{server.keys['resp']}"


def test_delays_and_leases_end_after_the_clock_is_set_back(store, clock, site):
    started = []
    dying = site.serve_with_worker(store, "--store-lease", "1s", worker={"run": lambda *task: started.append(task)})
    function = dying.register(abs)
    leased = dying.execute(function, -1)
    until(lambda: started, "the task to start")
    call = {"function_id": function, "payload": pickled(((-2,), {})), "delay_s": 1}
    delayed = dying.post("/execute_function", json=call).json()["task_id"]
    dying.process.kill()
    dying.process.wait()
    clock.set("-1h")
    service = site.serve_with_worker(store, "--store-lease", "1s")
    assert [service.result(task) for task in (leased, delayed)] == [("COMPLETED", 1), ("COMPLETED", 2)]


def test_results_functions_and_idempotency_keys_outlive_steps(store, clock, site):
    service = site.serve_with_worker(store)
    function = service.register(hex)
    key = {"Idempotency-Key": "once"}
    task = service.execute(function, 1, headers=key)
    for offset in ["+0", "+400d", "-400d", "+0"]:
        clock.set(offset)
        check_works(service)
        assert service.result(task) == ("COMPLETED", "0x1")
        assert service.execute(function, 1, headers=key) == task
        assert service.call(function, 2) == ("COMPLETED", "0x2")
