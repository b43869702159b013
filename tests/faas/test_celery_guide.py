"""The programs in `apps/guide` give the same results on Celery and on both stores, or fail with advice."""

import json

import pytest

from faas.celery_site import RUN_SECONDS_MAX, Project, stop

pytestmark = pytest.mark.timeout(RUN_SECONDS_MAX)

ADVICE = {
    "refused.link_error": "use on_failure",
    "refused.chunks": "use group()",
    "refused.countdown_of_a_later_step": "use eta",
    "refused.chain_that_a_step_ends": "raise Ignore()",
    "refused.forget": "--result-ttl",
    "refused.id_that_is_no_uuid": "uuid.uuid5()",
    "refused.eta_without_a_time_zone": "eta.astimezone()",
    "refused.rate_limit_of_an_unknown_task": "pass it to send_task()",
    "refused.task_of_an_application_with_another_name": "belongs to the application guide",
    "refused.early_acknowledgement": "--max-attempts 1",
    "refused.memory_limit": "use worker_max_tasks_per_child",
    "refused.signal_for_received_tasks": "use task_prerun",
}


def outcomes_of(folder, system):
    """All programs share one worker. Its log and its last signals count as two more outcomes."""
    with Project(folder, "guide", system) as project:
        worker = project.start_worker()
        outcomes = project.run("-m", "guide")
        stop(worker)
        outcomes["log"] = {"value": "guide.hooks.log[" in worker.logged() and "has logged a line" in worker.logged()}
    events = [event for event in map(json.loads, (folder / "events").read_text().splitlines()) if event[0] == "worker"]
    outcomes["shutdown"] = {"value": events[-2:]}
    return outcomes


@pytest.fixture(scope="module")
def on_celery(tmp_path_factory):
    return outcomes_of(tmp_path_factory.mktemp("celery"), "celery")


def test_every_program_works_on_celery(on_celery):
    assert {name: outcome for name, outcome in on_celery.items() if "error" in outcome} == {}
    assert len(on_celery) - len(ADVICE) >= 60
    assert on_celery["log"]["value"]


@pytest.mark.parametrize("kind", ["log", "redis"])
def test_programs_give_celerys_result_or_advice(on_celery, tmp_path, kind):
    on_faas = outcomes_of(tmp_path, kind)
    refusals = {name: on_faas.pop(name) for name in ADVICE}
    different = {name: (outcome, on_celery[name]) for name, outcome in on_faas.items() if outcome != on_celery[name]}
    assert not different, json.dumps(different, indent=2)
    assert on_faas.keys() | refusals.keys() == on_celery.keys()
    for name, advice in ADVICE.items():
        assert advice in refusals[name].get("error", ""), name
