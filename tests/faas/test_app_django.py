"""The Django project `webshop` gives the same results on Celery and on faas, with workers and in the eager mode."""

import gzip
import http.server
import json
import os
import shutil
import subprocess
import sys
import threading

import pytest
from support.installs import TESTS, python_with
from support.ports import claim
from support.processes import Process
from support.programs import ROOT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.pythons import environment
from faas.stores import Stores

ATTEMPTS = ["attempt 0 of ID", "attempt 1 of ID", "attempt 2 of ID"]
EXPECTED = {
    "progress": {"pages": 3},
    "export": "exported 3 pages",
    "workers": ["main", "mail", "mail", "mail", "mail", "mail"],
    "tasks per process": [2, 2, 1],
    "retries": ["charged visa", *ATTEMPTS],
    "too many retries": ["ConnectionError('no answer for amex')", *ATTEMPTS],
    "failure": "LookupError('no payment for diners')",
    "soft limit": ["cleaned up"],
    "name": "billing: remind, après/30 days for Ada",
    "distinct occurrences": 3,
    "delayed task has run": False,
}
MAIL_OPTIONS = ("-Q", "mail", "--max-tasks-per-child", 2)


class Sentry(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        envelope = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        for item in map(json.loads, envelope.splitlines()):
            if "exception" in item:
                self.server.errors.append(item["exception"]["values"][-1])
        self.send_response(200)
        self.end_headers()


@pytest.fixture
def sentry():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Sentry) as server:
        server.errors, server.dsn = [], f"http://key@127.0.0.1:{server.server_port}/1"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def python_path(queue):
    """Returns a PYTHONPATH with the tests' support code, Sentry's SDK, and either Celery or the client of faas."""

    def packages(requirements):
        [folder] = python_with(TESTS / requirements).parents[1].glob("lib/*/site-packages")
        return folder

    client = packages("frameworks/requirements.txt") if queue == "celery" else ROOT / "systems/faas/client/src"
    return os.pathsep.join(map(str, [client, packages("faas/requirements-sentry.txt"), TESTS]))


def manage(folder, variables, *arguments):
    """Runs a command of Django, which must succeed."""
    command = [sys.executable, "-m", "django", *arguments, "--settings", "webshop.settings"]
    options = {"capture_output": True, "text": True, "timeout": 2 * WAIT_SECONDS_MAX}
    done = subprocess.run(command, cwd=folder, env=environment(**variables), check=False, **options)
    assert done.returncode == 0, done.stderr
    return done


def check_scenario(folder, variables, sentry):
    code = "import json, webshop.scenario; print(json.dumps(webshop.scenario.run()))"
    assert json.loads(manage(folder, variables, "shell", "--no-imports", "-v", "0", "-c", code).stdout) == EXPECTED
    # The other events differ, because faas also reports the exception before a retry, and Celery does not.
    [error] = until(lambda: [each for each in sentry.errors if each["type"] == "LookupError"], "Sentry's event")
    assert (error["value"], error["stacktrace"]["frames"][-1]["function"]) == ("no payment for diners", "refund")


def test_the_project_runs_on_celery(tmp_path, sentry):
    shutil.copytree(TESTS / "faas/apps/webshop", tmp_path / "webshop")
    with Redis() as redis:
        variables = {"BROKER": "redis://{}:{}".format(*redis.resp), "PYTHONPATH": python_path("celery")}
        manage(tmp_path, variables, "migrate", "--run-syncdb")
        command = [sys.executable, "-m", "celery", "--app", "webshop"]
        Process([*command, "beat"], cwd=tmp_path, env=environment(**variables))
        command += ["worker", "-c", 1, "--without-mingle"]
        for name, options in {"main": [], "mail": MAIL_OPTIONS}.items():
            env = environment(**variables, WORKER=name, MOCK_DSN=sentry.dsn)
            Process([*command, "--hostname", name, *options], cwd=tmp_path, env=env)
        check_scenario(tmp_path, variables, sentry)


@pytest.mark.parametrize("store", ["log", "redis"])
def test_the_project_runs_on_faas(tmp_path, sentry, store):
    with Stores(store) as stores:
        site = AppSite(tmp_path, "webshop", stores.new_durable())
        site.variables["PYTHONPATH"] = python_path("faas")
        manage(tmp_path, site.variables, "migrate", "--run-syncdb")
        for name, options in {"main": [], "mail": MAIL_OPTIONS}.items():
            site.spawn_worker("--app", "webshop", *options, WORKER=name, MOCK_DSN=sentry.dsn)
        check_scenario(tmp_path, site.variables, sentry)


@pytest.mark.parametrize("queue", ["celery", "faas"])
def test_the_tests_of_the_project_pass_in_the_eager_mode(tmp_path, queue):
    shutil.copytree(TESTS / "faas/apps/webshop", tmp_path / "webshop")
    variables = {"EAGER": "1", "PYTHONPATH": python_path(queue)}
    if queue == "celery":
        with Redis() as redis:  # An eager task of Celery still writes its progress to the result backend.
            variables["BROKER"] = "redis://{}:{}".format(*redis.resp)
            done = manage(tmp_path, variables, "test", "webshop")
    else:
        variables["RINGWISE_URL"] = f"http://127.0.0.1:{claim()}"  # No service listens on this port.
        done = manage(tmp_path, variables, "test", "webshop")
    assert "Ran 6 tests" in done.stderr
