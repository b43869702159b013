"""The running task of an application: its request, retries, progress, soft time limit and logged exceptions.

The tests that take `anywhere` also run on Celery, as the control. Celery has no async tasks.
"""

import datetime
import gzip
import http.server
import json
import os
import runpy
import shutil
import sys
import threading
import types
from unittest import mock

import pytest
import ringwise
from support.installs import TESTS, python_with
from support.processes import Process
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.pythons import environment
from faas.server import Faas
from faas.stores import Stores

STORES = ["log", "redis"]
TEXT = "x" * 100


def packages(requirements):
    [folder] = python_with(TESTS / requirements).parents[1].glob("lib/*/site-packages")
    return str(folder)


def start_faas(folder, store):
    site = AppSite(folder, "exports", store)
    site.worker(ALERTS="alerts")
    return types.SimpleNamespace(**vars(site.imported()), folder=folder)


@pytest.fixture(scope="module", params=["celery", *STORES])
def anywhere(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("running")
    if request.param != "celery":
        with Stores(request.param) as stores:
            yield start_faas(folder, stores.new_durable())
        return
    shutil.copy(TESTS / "faas/apps/exports.py", folder)
    celery = packages("frameworks/requirements.txt")
    with Redis() as redis, mock.patch.object(sys, "path", [*sys.path, celery]):
        broker = "redis://{}:{}".format(*redis.resp)
        command = [sys.executable, "-m", "celery", "--app", "exports", "worker", "-c", 1, "--without-mingle"]
        with Process(command, cwd=folder, env=environment(BROKER=broker, PYTHONPATH=celery, ALERTS="alerts")):
            with mock.patch.dict(os.environ, BROKER=broker):
                names = runpy.run_path(str(folder / "exports.py"), run_name="exports")
            yield types.SimpleNamespace(**names, folder=folder)


@pytest.fixture(scope="module")
def tasks(tmp_path_factory):
    return start_faas(tmp_path_factory.mktemp("running"), "memory")


def outcome(result):
    """Returns the result of a task, or the name of its exception's class."""
    until(result.ready, "the task to end")
    return type(result.info).__name__ if isinstance(result.info, Exception) else result.info


def notes(tasks, name):
    return (tasks.folder / name).read_text().split()


def wait_for_progress(result, state, info):
    until(lambda: (result.state, result.info) == (state, info), lambda: f"{state}, not {result.state} {result.info}")
    assert not result.ready()


def test_a_task_knows_its_request(anywhere):
    bound, unbound = anywhere.describe.delay(1, b=2), anywhere.describe_unbound.delay()
    assert outcome(bound) == [bound.id, 0, [1], {"b": 2}, False]
    assert outcome(unbound) == ["exports.describe_unbound", unbound.id]
    assert anywhere.describe()[::4] == [None, True]
    assert not anywhere.current_task


def test_a_task_retries_itself_up_to_its_limit(anywhere):
    result = anywhere.flaky.delay("recovers", 2, countdown=0.01)
    assert (outcome(result), notes(anywhere, "recovers")) == (result.id, ["0", "1", "2"])
    for name, options, error, attempts in (
        ("exhausted", {}, "KeyError", 3),
        ("bare", {"with_exc": False, "max_retries": 0}, "MaxRetriesExceededError", 1),
        ("extended", {"max_retries": 4}, "KeyError", 5),
    ):
        assert (outcome(anywhere.flaky.delay(name, 9, **options)), len(notes(anywhere, name))) == (error, attempts)
    with pytest.raises(KeyError):
        anywhere.flaky(str(anywhere.folder / "direct"), 1)


def test_only_autoretry_for_retries_an_exception(anywhere):
    assert outcome(anywhere.look_up_card.delay("once")) == "KeyError"
    assert outcome(anywhere.look_up_automatically.delay("listed", {})) == "KeyError"
    assert outcome(anywhere.look_up_automatically.delay("excluded", [])) == "IndexError"
    assert outcome(anywhere.look_up_automatically.delay("other", None)) == "TypeError"
    assert [len(notes(anywhere, name)) for name in ("once", "listed", "excluded", "other")] == [1, 2, 1, 1]


def test_autoretry_for_respects_the_limit_of_an_explicit_retry(anywhere):
    assert (outcome(anywhere.give_up_early.delay("early")), notes(anywhere, "early")) == ("KeyError", ["0", "1"])


def test_a_sandboxed_task_cannot_request_a_retry(stores):
    code = """
from ringwise_slot import exception_classes, slot
slot.classes_prefix = lambda _, request=exception_classes.retry_prefix(3600): request
raise KeyError("requested")
"""
    with Faas("--workers", 1, mode="local", store=stores.new_durable()) as faas:
        task = faas.execute(faas.register(exec), code)
        assert faas.result(task)[0] == "FAILED"
        assert faas.get(f"/result/{task}").json()["error"] == "KeyError: 'requested'"


def test_a_read_only_token_reads_the_state_of_a_running_task(tmp_path):
    readers = tmp_path / "readers"
    readers.touch(0o600)
    readers.write_text("the-token-of-a-reader")
    site = AppSite(tmp_path, "exports", "memory", "--read-token-file", readers)
    site.worker()
    result = site.imported().export.delay("report")
    wait_for_progress(result, "PROGRESS", {"done": 1, "text": TEXT})
    assert ringwise.App("exports", site.service.base, readers.read_text()).result(result.id).state == "RUNNING"


def test_the_caller_reads_the_progress(anywhere):
    result = anywhere.export.delay("report", 3)
    wait_for_progress(result, "PROGRESS", {"done": 3, "text": TEXT})
    (anywhere.folder / "report.1").touch()
    wait_for_progress(result, "UPLOADING", ["report"])
    (anywhere.folder / "report.2").touch()
    assert outcome(result) == "report"


def test_a_soft_time_limit_lets_the_task_clean_up(anywhere):
    assert outcome(anywhere.slow.delay("slow", False)) == "SoftTimeLimitExceeded"
    assert outcome(anywhere.slow.delay("slow", True)) == "caught"
    assert notes(anywhere, "slow") == ["finally", "finally"]


def test_a_logging_handler_gets_the_traceback(anywhere):
    result = anywhere.look_up_card.delay("unlogged")
    expected = "in look_up_card", "KeyError: 'unlogged'", result.id
    until(lambda: all(each in (anywhere.folder / "alerts").read_text() for each in expected), "the log record")


def test_an_exception_is_logged_before_each_retry(tasks):
    outcome(tasks.flaky.delay("logged", 9))
    outcome(tasks.app.task(tasks.look_up_card.function, retries=1).delay("by-service"))
    lines = (tasks.folder / "alerts").read_text().splitlines()
    assert (lines.count("KeyError: 'logged'"), lines.count("KeyError: 'by-service'")) == (3, 2)


def test_an_async_task_retries_and_reports_progress(tasks):
    meta = {"since": datetime.date(2027, 1, 5)}
    result = tasks.export_async.delay("async", meta)
    wait_for_progress(result, "PROGRESS", meta)
    (tasks.folder / "async").touch()
    assert outcome(result) == result.id
    assert outcome(tasks.export_async.delay("async", TEXT * 1000)) == "ValueError"


@pytest.mark.parametrize("how", ["awaits", "blocks", "subtask awaits", "subtask blocks", "thread"])
def test_a_soft_time_limit_unwinds_an_async_task(tasks, how):
    assert outcome(tasks.slow_async.delay(how, how, False)) == "SoftTimeLimitExceeded"
    assert outcome(tasks.slow_async.delay(how, how, True)) == "caught"
    assert notes(tasks, how) == ["inner", "outer"] * 2


def test_a_thread_that_outlasts_the_soft_time_limit_does_not_block_later_tasks(tmp_path):
    tasks = start_faas(tmp_path, "memory")
    assert outcome(tasks.leave_thread_stuck.delay()) == "SoftTimeLimitExceeded"
    assert outcome(tasks.use_thread.delay()) == 1


def test_timeouts_and_crashes_are_logged_but_cancellations_are_not(tmp_path):
    tasks = start_faas(tmp_path, "memory")
    cancelled = tasks.end_abruptly.delay("cancel")
    until((tmp_path / "cancel").exists, "the task to start")
    assert cancelled.cancel()
    for how, options, cause in (
        ("hang", {"timeout": 0.05}, "TimeoutError: the function ran longer"),
        ("exit", {}, "RuntimeError: the function ended its process"),
        ("kill", {}, "RuntimeError: the process that ran the function was killed"),
    ):
        line = f"Task end  abruptly[{tasks.end_abruptly.apply_async([how], **options).id}] failed: {cause}"
        until(lambda line=line: line in (tmp_path / "alerts").read_text(), line)
    alerts = (tmp_path / "alerts").read_text()
    assert cancelled.id not in alerts and alerts.count("failed: TimeoutError") == 1


def test_an_unresponsive_sentry_is_not_awaited_after_every_failure(tmp_path):
    (tmp_path / "sentry_sdk.py").write_text("""
import time
def init(*_, **__): pass
def flush(timeout):
    with open("waits", "a") as file:
        file.write("wait ")
    time.sleep(timeout)
""")
    site = AppSite(tmp_path, "exports", "memory")
    site.worker(MOCK_DSN="unused")
    tasks = site.imported()
    for result in [tasks.look_up_card.delay("card") for _ in range(2)]:
        assert outcome(result) == "KeyError"
    assert notes(site, "waits") == ["wait"]


def test_retries_and_progress_survive_crashes(stores, tmp_path):
    site = AppSite(tmp_path, "exports", stores.new_durable())
    site.worker()
    tasks = site.imported()
    assert outcome(tasks.crash_between_retries.delay("crash")) is None
    assert notes(site, "crash") == ["0", "1", "1", "2"]

    delayed = tasks.flaky.delay("delayed", 1, countdown=3600)
    until(lambda: delayed.status()["state"] == "delayed", "the retry")
    tasks.describe.delay().get(WAIT_SECONDS_MAX)  # The retry is durable once a later result is.
    running = tasks.export.delay("long", 10_000)
    wait_for_progress(running, "PROGRESS", {"done": 10_000, "text": TEXT})
    site.service.kill()
    site.service.start()
    wait_for_progress(running, "PROGRESS", {"done": 10_000, "text": TEXT})
    assert delayed.status()["state"] == "delayed"


def test_sentry_has_the_exception_before_the_task_ends(tmp_path):
    events = []

    class Sentry(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            envelope = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            events.extend(item for item in map(json.loads, envelope.splitlines()) if "exception" in item)
            self.send_response(200)
            self.end_headers()

    site = AppSite(tmp_path, "exports", "memory")
    tasks = site.imported()
    site.variables["PYTHONPATH"] += os.pathsep + packages("faas/requirements-sentry.txt")
    with http.server.HTTPServer(("127.0.0.1", 0), Sentry) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        worker = site.worker(MOCK_DSN=f"http://key@127.0.0.1:{server.server_port}/1")
        with pytest.raises(KeyError):
            tasks.look_up_card.delay("card").get(WAIT_SECONDS_MAX)
        worker.kill()
        [event] = until(lambda: events, "the event")
    [error] = event["exception"]["values"]
    assert (error["type"], error["stacktrace"]["frames"][-1]["function"]) == ("KeyError", "look_up_card")
    assert event["extra"]["task_name"] == "exports.look_up_card"


def test_django_replaces_the_connections_of_async_code(tmp_path):
    site = AppSite(tmp_path, "ledger", "memory")
    site.worker()
    app = ringwise.App("ledger", site.variables["RINGWISE_URL"], site.variables["RINGWISE_TOKEN"])
    for name in ["count_in_own_loop"] * 2 + ["count"] * 2:
        assert app.task(abs, name=f"ledger.{name}").delay().get(WAIT_SECONDS_MAX) == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"max_retries": 5, "retry_on": OSError}, "use either max_retries"),
        ({"base": object}, "subclass of ringwise.Task"),
        ({"acks_late": False}, "idempotent"),
        ({"soft_time_limit": 9, "time_limit": 5}, "must not exceed"),
        ({"soft_time_limit": "9"}, "number of seconds"),
        ({"autoretry_for": ["OSError"]}, "exception classes"),
    ],
)
def test_an_option_that_would_differ_from_celery_is_refused(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        ringwise.App("options").task(abs, **options)


def test_a_backoff_doubles_up_to_its_maximum():
    options = {"retry_backoff": 2, "retry_backoff_max": 10, "retry_jitter": False, "max_retries": None}
    task = ringwise.App("backoff").task(abs, autoretry_for=(TypeError,), **options)
    for retries, countdown in ((0, 2), (2, 8), (5000, 10)):
        with pytest.raises(ringwise.Retry) as raised, task._attempt("id", retries, (), {}, print):
            task()
        assert raised.value.countdown == countdown


def test_an_eager_result_has_the_state_and_info():
    app = ringwise.App("eager")

    @app.task(bind=True)
    def read_own_progress(self):
        self.update_state(state="PROGRESS", meta=1)
        return app.result(self.request.id).state, app.result(self.request.id).info

    assert read_own_progress.apply().info == ("PROGRESS", 1)
    assert isinstance(read_own_progress.apply(["surplus"]).info, TypeError)


def test_progress_that_looks_like_a_pickle_is_not_unpickled():
    task = ringwise.App("eager").task(lambda self, meta: self.update_state(meta=meta), bind=True)
    for meta in ({"__pickled__": "gAVLAS4="}, {"pickled": "gAVLAS4="}, {(1, 2): datetime.date(2027, 1, 5)}):
        assert task.apply([meta]).progress == [("RUNNING", meta)]


def test_an_attribute_of_the_function_does_not_replace_retry():
    def decorated(self):
        return self.request.retries or self.retry()

    decorated.retry = "tenacity sets this attribute"
    assert ringwise.App("eager").task(decorated, bind=True).apply().get() == 1
    assert ringwise.App("eager").task(decorated).retry == decorated.retry
