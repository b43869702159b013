"""The eager mode, and tasks that are defined without importing the application."""

import asyncio
import contextlib
import gc
import json
import os
import subprocess
import sys
import threading
import uuid
import weakref

import pytest
import ringwise
from support.installs import TESTS, python_with
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX

from faas.app_site import AppSite
from faas.pythons import environment

CLIENT = ROOT / "systems/faas/client/src"


def run_python(*words, cwd=None, **variables):
    env = environment(**{"PYTHONPATH": str(CLIENT), "PYTHONDONTWRITEBYTECODE": "1", **variables})
    command = [sys.executable, *words]
    return subprocess.check_output(command, cwd=cwd, env=env, text=True, timeout=WAIT_SECONDS_MAX)


@pytest.fixture
def app():
    return ringwise.App("shop", task_always_eager=True)


@pytest.mark.parametrize("library", ["ringwise", pytest.param("celery", marks=pytest.mark.extended)])
def test_shared_tasks_retry_and_copy_their_arguments_as_in_celery(library):
    path = CLIENT
    if library == "celery":
        [path] = python_with(TESTS / "frameworks/requirements.txt").parents[1].glob("lib/*/site-packages")
    printed = run_python("-P", TESTS / "faas/apps/eager_scenario.py", library, PYTHONPATH=str(path))
    attempts = [[retries, True] for retries in (0, 1, 0, 1, 2)]
    outcomes = [True, "KeyError", "OSError", "ValueError"]
    assert json.loads(printed) == [outcomes, [*attempts, "os", "os", "value"], [[1], []], True, True]


def test_shared_task_runs_on_the_worker_of_the_application_that_includes_it(tmp_path):
    site = AppSite(tmp_path, "inventory", "memory")
    site.module = "project"
    (tmp_path / "project.py").write_text("import ringwise\napp = ringwise.App('project', include=['plugin'])")
    (tmp_path / "plugin.py").write_text("""
import ringwise
ringwise.App("other")
@ringwise.shared_task
def owner():
    ringwise.App("billing")
    return owner.app.name
""")
    site.worker()
    script = "import plugin, project; print(plugin.owner.delay().get())"
    assert run_python("-c", script, cwd=tmp_path, **site.variables) == "project\n"


def test_shared_task_can_be_called_but_not_submitted_without_an_application():
    script = """
import pytest, ringwise
task = ringwise.shared_task(name="size")(len)
assert task("abc") == 3
pytest.raises(RuntimeError, task.delay, "abc").match("needs an App")
pytest.raises(ValueError, ringwise.shared_task(name="size"), abs).match("two functions")
pytest.raises(ValueError, ringwise.App("shop").task(name="size"), abs).match("two functions")
"""
    run_python("-c", script)


def test_hooks_surround_each_attempt_and_retries_follow_the_classes(app, caplog):
    events = []
    app.on_process_start(lambda: events.append("process"))

    @app.around_task
    @contextlib.contextmanager
    def around():
        events.append(os.environ["FAAS_ATTEMPT"])
        yield

    @app.task(retry_on=OSError, dont_retry_on=PermissionError, retries=2, retry_delay=3600)
    def fail(error):
        raise error

    for error in (ConnectionError(), PermissionError(), KeyError()):
        result = fail.delay(error)
        assert result.ready() and result.state == "FAILED"
        pytest.raises(type(error), result.get)
    assert events == ["process", "1", "2", "3", "1", "1"]
    assert len([record for record in caplog.records if record.exc_info]) == 5
    assert "FAAS_ATTEMPT" not in os.environ


def test_values_that_cannot_be_pickled_fail_as_on_a_worker(app):
    task = app.task(name="lock")(lambda *_: threading.Lock())
    pytest.raises(ringwise.PicklingError, task.delay, threading.Lock())
    pytest.raises(RuntimeError, task.delay().get).match("cannot be pickled")


def test_result_is_found_by_its_id_and_has_the_progress(app):
    runs = []

    @app.task(bind=True)
    def work(self):
        self.update_state(state="PROGRESS", meta={"done": 1})
        runs.append(self.request.id)
        own = app.result(self.request.id)
        return own.ready(), own.state, own.info

    task_id = str(uuid.uuid4())
    for _ in range(2):
        work.apply_async(task_id=task_id)
    result = app.result(task_id)
    assert (runs, result.state, result.progress) == ([task_id], "COMPLETED", [("PROGRESS", {"done": 1})])
    assert result.get() == result.info == (False, "PROGRESS", {"done": 1})
    pytest.raises(ringwise.NotFoundError, app.result, uuid.uuid4())


def test_apply_keeps_no_result_outside_the_eager_mode():
    task = ringwise.App("shop", task_always_eager=False).task(abs)
    result = weakref.ref(task.apply([-1]))
    gc.collect()
    assert result() is None


def test_coroutines_run_even_within_an_event_loop(app):
    @app.task
    async def depth(levels):
        await asyncio.sleep(0)
        return levels and 1 + depth.delay(levels - 1).get()

    assert depth.delay(3).get() == 3


def test_requested_retry_happens_even_if_a_context_suppresses_it(app):
    app.around_task(lambda: contextlib.suppress(Exception))
    task = app.task(name="second", bind=True)(lambda self: self.request.retries or self.retry())
    assert task.delay().get() == 1


def test_endless_retries_fail_instead_of_hanging(app):
    task = app.task(name="endless", bind=True, max_retries=None)(lambda self: self.retry())
    pytest.raises(RuntimeError, task.delay().get).match("retried 1000 times")


def test_code_overrides_the_settings_of_django_which_override_the_environment():
    script = """
import pytest, ringwise
from django.conf import settings
from django.test import override_settings
app = ringwise.App("shop")
task = app.task(name="number")(lambda text: int(text))
assert task.delay("x").state == "FAILED"
settings.configure()
with override_settings(RINGWISE_TASK_EAGER_PROPAGATES=True):
    pytest.raises(ValueError, task.delay, "x")
    app.task_eager_propagates = False
    task.delay("x")
with override_settings(RINGWISE_TASK_ALWAYS_EAGER=False):
    assert not app._is_eager() and task.apply(["1"]).get() == 1
with override_settings(RINGWISE_TASK_ALWAYS_EAGER="perhaps"):
    pytest.raises(ValueError, task.delay, "1").match("must be true or false")
"""
    run_python("-c", script, RINGWISE_TASK_ALWAYS_EAGER="1", RINGWISE_TASK_EAGER_PROPAGATES="false")


DJANGO_TESTS = """
from asgiref.sync import sync_to_async
from django.contrib.contenttypes.models import ContentType
from django.test import TestCase
import ringwise

app, rows = ringwise.App("shop"), ContentType.objects.filter(app_label="shop")

@ringwise.shared_task
def count():
    return rows.count()

@ringwise.shared_task(bind=True)
async def count_async(self):
    return self.request.is_eager and await rows.acount()

class Tests(TestCase):
    def setUp(self):
        rows.create(app_label="shop")

    def test_from_a_function(self):
        assert count.delay().get() == count_async.delay().get() == 1

    async def test_from_a_coroutine(self):
        for task in (count, count_async):
            assert (await sync_to_async(task.delay)()).get() == 1
"""


def test_tasks_see_the_transaction_of_a_django_test(tmp_path):
    (tmp_path / "test_shop.py").write_text(DJANGO_TESTS)
    (tmp_path / "settings.py").write_text("""
INSTALLED_APPS = ["django.contrib.contenttypes"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3"}}
RINGWISE_TASK_ALWAYS_EAGER = True
""")
    assert "Found 2 test" in run_python("-m", "django", "test", "--settings", "settings", cwd=tmp_path)
