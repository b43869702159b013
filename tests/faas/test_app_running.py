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
        ({"base": object}, "around_task"),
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


def test_older_peers_are_named():
    task = ringwise.App("older").task(lambda self: self.retry(), bind=True)
    with pytest.raises(ringwise.ServiceError, match="service is too old"), task._attempt("id", None, (), {}, print):
        task()
    older_slot = {"ringwise_slot.app_slot": types.ModuleType("app_slot")}
    with mock.patch.dict(sys.modules, older_slot), pytest.raises(RuntimeError, match="worker is too old"):
        task()
