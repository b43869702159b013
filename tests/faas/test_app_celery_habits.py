"""What users of Celery expect of results, settings, queues and Sentry either works or fails with advice."""

import datetime
import json
import os

import pytest
import ringwise
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.test_app_running import packages


@pytest.fixture(scope="module")
def tasks(tmp_path_factory):
    site = AppSite(tmp_path_factory.mktemp("habits"), "exports", "memory")
    site.worker()
    return site.imported()


def ended(result):
    until(result.ready, "the task to end")
    return result


@pytest.mark.parametrize("sdk", ["sentry", "sentry2"])
def test_each_task_has_its_own_sentry_scope(tmp_path, sdk):
    site = AppSite(tmp_path, "tenants", "memory")
    site.variables["PYTHONPATH"] += os.pathsep + packages(f"faas/requirements-{sdk}.txt")
    site.worker()
    app = ringwise.App("tenants", site.variables["RINGWISE_URL"], site.variables["RINGWISE_TOKEN"])
    traces = set()
    for name in ("tenants.serve", "tenants.serve_async"):
        task = app.task(abs, name=name)
        task.delay("user-ada", False).get(WAIT_SECONDS_MAX)
        ids = [ended(task.delay(user, True)).id for user in ("user-bob", None)]
        bob, nobody = map(json.loads, (tmp_path / "events").read_text().splitlines())
        (tmp_path / "events").unlink()
        assert bob["user"] == {"id": "user-bob"}
        assert bob["tags"] == {"site": "shop", "task_id": ids[0], "tenant": "user-bob"}
        assert nobody["tags"] == {"site": "shop", "task_id": ids[1]}
        assert "user-ada" not in str(bob)
        assert "user-" not in str(nobody)
        assert bob["transaction"] == nobody["transaction"] == name
        traces |= {event["contexts"]["trace"]["trace_id"] for event in (bob, nobody)}
    assert len(traces) == 4

    crashed = ended(app.task(abs, name="tenants.crash").delay())
    task.delay(None, False).get(WAIT_SECONDS_MAX)  # The next process logs the crash before it takes a task.
    event = json.loads((tmp_path / "events").read_text().splitlines()[0])
    assert (event["transaction"], event["tags"]["task_id"]) == ("tenants.crash", crashed.id)


def test_the_queue_celery_is_the_default_queue(tasks):
    for task in (tasks.describe, tasks.describe.options(queue="mail")):
        assert ended(task.apply_async(queue="celery")).successful()


@pytest.mark.parametrize("option", ["--label", "-Q"])
def test_a_worker_that_names_the_queue_celery_takes_its_tasks(tmp_path, option):
    site = AppSite(tmp_path, "exports", "memory")
    site.worker(option, "celery")
    task = site.imported().describe.options(queue="celery")
    assert ended(task.delay()).successful()
    call = task._prepare((), {}, {})
    registration = {**json.loads(call.registration), "queue": "celery"}  # A stored function may have the name.
    call._replace(registration=json.dumps(registration)).submit()
    assert ended(call.result).successful()


@pytest.mark.parametrize("how", ["apply_async", "apply"])
def test_a_result_reports_its_outcome(tasks, how):
    good, bad = (ended(getattr(tasks.look_up_automatically, how)([os.devnull, each])) for each in ([7], []))
    assert (good.successful(), good.failed(), good.traceback) == (True, False, None)
    assert (bad.successful(), bad.failed()) == (False, True)
    assert "in look_up_automatically" in bad.traceback
    assert (good.status()["status"], good.result) == ("COMPLETED", 7)
    assert good.state == "SUCCESS" and good.state == "COMPLETED" and bad.status == "FAILURE" and bad.state == "FAILED"


def test_a_waiting_task_has_no_outcome(tasks):
    result = tasks.describe.apply_async(countdown=3600)
    assert (result.successful(), result.failed(), result.traceback) == (False, False, None)


def test_a_traceback_begins_in_the_task(tasks):
    for task, args in [(tasks.look_up_card, ["card"]), (tasks.look_up_automatically, ["automatic", {}])]:
        assert ended(task.delay(*args)).traceback.splitlines()[1].endswith(f"in {task.__name__}")
    unchecked = ringwise.App(tasks.app.name, set_as_current=False)
    unchecked._connections, unchecked.control = tasks.app._connections, tasks.app.control
    assert ended(unchecked.send_task(tasks.look_up_card.name)).traceback.startswith("TypeError: look_up_card() missing")


def test_run_calls_a_bound_task_in_this_process(tasks):
    assert tasks.describe.run(1) == [None, 0, [], {}, True]


def test_the_settings_of_celery_are_also_attributes_of_an_app():
    app = ringwise.App("settings")
    for name in ("task_time_limit", "task_always_eager", "timezone", "broker_url"):
        setattr(app, name, 1)
        assert getattr(app, name) == app.conf[name] == 1
    for name in ("task_count", "worker_pool", "beat"):
        setattr(app, name, 1)
        assert getattr(app, name) == 1
        assert name not in app.conf
    with pytest.raises(ringwise.exceptions.ImproperlyConfigured, match="worker_max_tasks_per_child"):
        app.worker_max_memory_per_child = 1
    app.conf.result_expires = datetime.timedelta(days=2)
    with pytest.raises(ringwise.exceptions.ImproperlyConfigured, match="--result-ttl"):
        app.task(abs).delay(1)


def test_an_invalid_eta_names_its_own_fault(tasks):
    naive = datetime.datetime.fromisoformat("2030-01-01")
    for call in (tasks.describe.apply_async, tasks.describe.retry):
        with pytest.raises(ValueError, match=r"^eta needs a time zone(?!.*countdown)"):
            call(eta=naive)
        with pytest.raises(ValueError, match=r"^eta cannot be combined with countdown"):
            call(eta=naive.astimezone(), countdown=1)
