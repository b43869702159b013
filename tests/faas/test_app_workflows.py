"""The service accepts all steps of a chain or none of them."""

import uuid

import pytest
import ringwise
from support.timeouts import WAIT_SECONDS_MAX

from faas.app_site import TOKEN, AppSite
from faas.server import pickled, sum_of

STORES = ["log", "redis"]


def accepted(site):
    return sum_of(site.service, "faas_tasks_accepted_total")


def listed(site):
    return site.service.get("/tasks").json()["count"]


def test_a_chain_that_does_not_fit_into_the_queue_is_refused_as_a_whole(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable(), "--tasks-max", "2", "--cores", "0-1")
    echo = site.imported().echo
    with pytest.raises(ringwise.ServiceError, match="--tasks-max"):
        ringwise.chain(echo.si(number) for number in range(5)).delay()
    assert listed(site) == 0


def test_a_chain_with_a_refused_step_does_not_begin(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable())
    tasks = site.imported()
    taken = tasks.charge.delay("card").id
    with pytest.raises(ringwise.ServiceError, match="another name"):
        (tasks.echo.s(1) | tasks.echo.s()).apply_async(task_id=taken)
    assert listed(site) == 1


def test_a_chain_is_complete_if_its_client_ends_after_the_first_step(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable())
    echo, last = site.imported().echo, uuid.uuid4()

    def end(**_):
        raise SystemExit

    ringwise.signals.after_task_publish.connect(end)
    try:
        with pytest.raises(SystemExit):
            (echo.s(1) | echo.s()).apply_async(task_id=last)
    finally:
        ringwise.signals.after_task_publish.disconnect(end)
    assert listed(site) == 2
    site.worker()
    assert echo.AsyncResult(last).get(WAIT_SECONDS_MAX) == 1


def test_a_chain_can_be_repeated_after_an_outage_if_its_steps_are_frozen(tmp_path):
    site = AppSite(tmp_path, "mailing", f"log:{tmp_path}/log")
    echo = site.imported().echo
    workflow = echo.s(1) | echo.s()
    for step in workflow.tasks:
        step.freeze()
    workflow.delay()
    site.service.kill()
    with pytest.raises(ringwise.NoServiceError, match=r"workflow may still run.*freeze\(\)") as raised:
        workflow.delay()
    assert "task_id=" not in str(raised.value)
    site.service.start()
    workflow.delay()
    assert listed(site) == 2


def test_a_large_group_is_split_between_its_chains(tmp_path):
    site = AppSite(tmp_path, "mailing", "memory", "--batch-max", "1002")
    echo = site.imported().echo
    chains = [echo.s(number) | echo.s() | echo.s() for number in range(700)]
    result = ringwise.chord(chains, echo.s()).delay()
    site.worker()
    assert result.get(WAIT_SECONDS_MAX) == list(range(700))

    with pytest.raises(ringwise.ServiceError, match="--batch-max"):
        ringwise.chain(echo.si(0) for _ in range(1003)).delay()
    assert accepted(site) == 2101
    with pytest.raises(ringwise.ServiceError, match="first 999 tasks"):
        ringwise.group(*chains[:333], ringwise.chain(echo.si(0) for _ in range(1003))).delay()
    assert accepted(site) == 2101 + 999


def test_a_workflow_registers_its_tasks_again_if_the_service_has_lost_them(tmp_path):
    site = AppSite(tmp_path, "mailing", "memory")
    echo = site.imported().echo
    workflow = echo.s(1) | echo.s().set(queue="mail")
    workflow.delay()
    site.service.kill()
    site.service.start()
    workflow.delay()
    assert listed(site) == 2


def test_a_batch_of_an_application_has_its_own_keys_and_takes_nothing_sandboxed(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable(), "--cores", "0-1")
    service, payload = site.service, pickled(((1,), {}))
    function = ringwise.App("shop", service.base, TOKEN).task(abs, name="f").delay(1).status()["function_id"]
    call, sandboxed = {"function_id": function, "payload": payload}, service.register(abs)

    def post(path, key, *tasks):
        return service.post(path, json={"tasks": tasks}, headers={"Idempotency-Key": key})

    for key in "abcdefgh":
        [other] = post("/execute_functions", key, {**call, "function_id": sandboxed}).json()["task_ids"]
        first, again = (post("/app/execute_functions", key, call).json()["task_ids"] for _ in range(2))
        assert first == again != [other]
    for tasks, status in [
        ([call, {**call, "function_id": sandboxed}], 404),
        ([call, {**call, "inputs": [other]}], 400),
        ([{**call, "task_id": other}, {**call, "inputs": [other]}], 400),
    ]:
        assert post("/app/execute_functions", "new", *tasks).status_code == status
    assert listed(site) == 17
