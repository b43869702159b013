"""Failed tasks are logged and can be retried. A planned stop lets tasks finish, and logs those that it interrupts."""

import operator
import os
import re

import pytest
from ringwise import Client
from support.processes import Process, stop
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX

from faas.pickling import by_value
from faas.pythons import environment
from faas.server import Faas

STORES = ["log", "redis"]
LARGE = 2 << 20


def flaky(*parts):
    import os

    if int(os.environ["FAAS_ATTEMPT"]) < 3:
        raise ValueError("out of\npaper")
    return sum(map(len, parts))


def slow_at_first(seconds):
    import os
    import time

    attempt = int(os.environ["FAAS_ATTEMPT"])
    print("started")
    time.sleep(seconds if attempt == 1 else 0)
    return attempt


def parent(seconds):
    import os

    import ringwise

    attempt = int(os.environ["FAAS_ATTEMPT"])
    child = ringwise.Client().function(abs, delay=seconds if attempt == 1 else 0).submit(attempt)
    print("started")
    return child.result()


def local(store, *options):
    return Faas("--workers", 1, *options, mode="local", store=store)


def worker(faas, *options):
    return Process([FAAS, "worker", 1, faas.keys["dispatch"], *options], env=environment())


def start(faas, function, seconds, timeout_s=600):
    task = faas.execute(faas.register(function, "slow"), seconds, timeout_s=timeout_s)
    with Client(faas.base) as client:
        assert next(client.future(task).follow()).startswith("started")
    return task


def logged(faas, task):
    return re.findall(rf"warn +task {task} (.*)", faas.process.logged())


def retry(faas, future):
    return faas.post(f"/task/{future.task_id}/retry").status_code


def test_a_failed_task_is_logged_once_and_can_be_retried_after_a_restart(stores):
    store = stores.new_durable()
    faas = local(store)
    with faas, Client(faas.base) as client:
        inputs = [client.submit(operator.mul, "x", 2) for _ in range(8)]
        failed = client.function(by_value(flaky), retries=1).submit(bytes(LARGE), *inputs)
        dependent = client.submit(abs, failed)
        assert type(dependent.exception()) is ValueError
    line = r"(flaky) failed: ValueError: out of\npaper"
    assert logged(faas, failed.task_id) == [line]
    assert logged(faas, dependent.task_id) == [f"(abs) failed: input task {failed.task_id} {line}"]
    assert logged(faas, inputs[0].task_id) == []
    with Faas(store=store) as without_workers:
        assert [retry(without_workers, each) for each in (dependent, inputs[0], failed, failed)] == [409, 409, 200, 409]
        assert logged(without_workers, failed.task_id) == []
    with faas:
        assert faas.result(failed.task_id) == ("COMPLETED", LARGE + 16)


def test_a_task_can_be_retried_until_it_succeeds(stores):
    with local(stores.new()) as faas, Client(faas.base) as client:
        failed = client.submit(by_value(flaky), client.submit(str, 123))
        assert failed.exception()
        for status in ("FAILED", "COMPLETED"):
            assert retry(faas, failed) == 200
            assert faas.result(failed.task_id)[0] == status
        assert client.submit(abs, client.future(failed.task_id)).result() == 3


def test_failed_tasks_do_not_keep_their_inputs_in_the_store(stores):
    with local(stores.new(), "--data-bytes-max", 4 * LARGE) as faas, Client(faas.base) as client:
        failed = []
        for _ in range(8):
            failed.append(client.submit(by_value(flaky), client.submit(os.urandom, LARGE)))
            assert type(failed[-1].exception(WAIT_SECONDS_MAX)) is ValueError
        assert retry(faas, failed[0]) == 409
        assert faas.result(failed[0].task_id)[0] == "FAILED"


def test_a_task_that_outlasts_the_stop_of_its_worker_is_logged_and_requeued(stores):
    with Faas(store=stores.new()) as faas:
        first = worker(faas, "--drain-timeout", "1s")
        task = start(faas, slow_at_first, 600)
        first.terminate()
        worker(faas)
        assert faas.result(task) == ("COMPLETED", 2)
    assert [line.partition(":")[0] for line in logged(faas, task)] == ["(slow) was interrupted"]


@pytest.mark.extended
def test_a_task_that_outlasts_the_stop_of_its_service_is_logged_and_requeued(stores):
    store = stores.new_durable()
    faas = local(store, "--drain-timeout", "1s").start()
    task = start(faas, slow_at_first, 600)
    faas.stop()
    assert logged(faas, task) == ["(slow) was interrupted: it did not finish within the service's --drain-timeout"]
    with local(store) as faas:
        assert faas.result(task) == ("COMPLETED", 2)
    assert [line.partition(":")[0] for line in logged(faas, task)] == ["(slow) was interrupted"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("function", "seconds", "timeout_s", "attempt"),
    [(slow_at_first, 14, 600, 1), (parent, 600, 20, 2)],
    ids=["a long task finishes", "a task whose child cannot start is requeued"],
)
def test_a_planned_stop_with_default_options(stores, function, seconds, timeout_s, attempt):
    with local(stores.new_durable()) as service, Faas(store=stores.new()) as remote:
        first = worker(remote)
        tasks = {service: start(service, function, seconds), remote: start(remote, function, seconds, timeout_s)}
        first.terminate()
        stop(service.process)
        assert first.wait(WAIT_SECONDS_MAX) == 0
        service.start()
        worker(remote)
        assert [faas.result(task) for faas, task in tasks.items()] == [("COMPLETED", attempt)] * 2
