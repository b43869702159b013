"""The cases of Celery's habits that `test_celery_guide.py` cannot show: restarts, the class `App`, and the worker."""

import gzip
import http.server
import os
import re
import subprocess
import sys
import threading

import pytest
import ringwise
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.pythons import environment, extreme
from faas.server import pickled
from faas.test_app_running import packages

STORES = ["log", "redis"]


def test_the_changed_arguments_of_a_retry_survive_a_restart(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable())
    worker = site.worker()
    tasks = site.imported()
    (tmp_path / "busy").touch()
    result = tasks.send.delay(["first", "second", "third", "fourth"])
    until(lambda: result.status()["attempts"] > 1, "a retry")
    tasks.echo.delay(0).get(WAIT_SECONDS_MAX)  # The retry is durable once a later result is.
    worker.terminate()
    worker.wait(WAIT_SECONDS_MAX)
    site.service.kill()
    site.service.start()
    (tmp_path / "busy").unlink()
    site.worker()
    result.get(WAIT_SECONDS_MAX)
    assert (tmp_path / "outbox").read_text().splitlines() == ["first 0", "second 3000000", "third 0", "fourth 3000000"]


def test_a_chain_survives_a_restart_and_takes_no_sandboxed_input(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new_durable())
    service, echo = site.service, site.imported().echo
    result = (echo.s((1, 2)) | echo.s() | echo.s()).delay()
    sandboxed = service.execute(service.register(abs), 1)
    call = {"function_id": result.status()["function_id"], "payload": pickled(((1,), {}))}
    for inputs, status in ([sandboxed], 400), ([result.id, sandboxed], 400), ([result.id], 201):
        assert service.post("/app/execute_function", json={**call, "inputs": inputs}).status_code == status
    service.kill()
    service.start()
    worker = site.worker()
    assert result.get(WAIT_SECONDS_MAX) == (1, 2)
    assert (result.state, result.state, result.result) == ("SUCCESS", "COMPLETED", (1, 2))
    assert f"mailing.echo[{result.id}]: echoing" in worker.logged()


def test_a_replaced_process_delivers_the_sentry_events_of_a_successful_task(tmp_path):
    cards = set()

    class Sentry(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            envelope = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            cards.update(re.findall(r"declined (\w+)", envelope.decode()))
            self.send_response(200)
            self.end_headers()

    site = AppSite(tmp_path, "mailing", "memory")
    charge = site.imported().charge
    site.variables["PYTHONPATH"] += os.pathsep + packages("faas/requirements-sentry.txt")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Sentry) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            site.worker("--max-tasks-per-child", 1, SENTRY_DSN=f"http://key@127.0.0.1:{server.server_port}/1")
            for card in ("visa", "amex", "diners"):
                charge.delay(card).get(WAIT_SECONDS_MAX)
            until(lambda: cards == {"visa", "amex", "diners"}, "the events")
        finally:
            server.shutdown()


def test_the_settings_give_a_worker_its_slots_unless_it_has_the_option(tmp_path):
    site = AppSite(tmp_path, "mailing", "memory")
    site.worker(CONCURRENCY="3")
    site.worker(slots="auto", CONCURRENCY="3")
    until(lambda: site.service.get("/").json()["slots"] == 1 + 3, "the slots of both workers")


def test_djangos_settings_apply_or_keep_the_worker_from_starting(tmp_path):
    site = AppSite(tmp_path, "mailing", "memory")
    (tmp_path / "harmless.py").write_text("CELERY_BROKER_URL = 'redis://broker.invalid'; CELERY_TASK_TIME_LIMIT = 9")
    (tmp_path / "harmful.py").write_text("CELERY_WORKER_MAX_MEMORY_PER_CHILD = 100_000")
    site.worker(DJANGO_SETTINGS_MODULE="harmless")
    program = """
import django, mailing
from django.utils import translation
django.setup()
with translation.override("de"):
    result = mailing.echo.delay([translation.gettext_lazy("Yes")])
print(mailing.echo.time_limit, result.get())"""
    env = environment(**site.variables, DJANGO_SETTINGS_MODULE="harmless")
    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, env=env, timeout=WAIT_SECONDS_MAX)
    assert output == b"9 ['Ja']\n"
    refused = site.spawn_worker("--app", "mailing", DJANGO_SETTINGS_MODULE="harmful")
    assert refused.wait(WAIT_SECONDS_MAX) != 0
    assert "CELERY_WORKER_MAX_MEMORY_PER_CHILD=100000: use worker_max_tasks_per_child" in refused.logged()


@pytest.mark.parametrize(
    ("broker", "order"), [("redis://broker.invalid", [0, 5, 9]), ("amqp://broker.invalid", [9, 5, 0])]
)
def test_priorities_have_the_order_of_the_former_broker(tmp_path, broker, order):
    site = AppSite(tmp_path, "mailing", "memory")
    app = ringwise.Celery("mailing", broker=broker, url=site.service.base, token=site.variables["RINGWISE_TOKEN"])
    results = [app.send_task("mailing.send", [[priority]], priority=priority) for priority in (5, 0, 9)]
    site.worker()
    for result in results:
        result.get(WAIT_SECONDS_MAX)
    assert (tmp_path / "outbox").read_text().splitlines() == [f"{priority} 0" for priority in order]


def test_a_worker_with_default_settings_takes_1024_tasks(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new())
    (tmp_path / "many.py").write_text(
        "import ringwise\napp = ringwise.App('many')\nfor n in range(1024): app.task(lambda: 0, name=f'task{n}')\n"
    )
    site.module = "many"
    site.worker()
    [worker] = until(lambda: site.service.get("/workers").json()["workers"], "the worker")
    assert len(worker["labels"]) == 1024


def test_the_oldest_python_submits_a_delayed_task(stores, tmp_path):
    site = AppSite(tmp_path, "mailing", stores.new())
    site.worker()
    program = "import mailing; print(mailing.echo.apply_async([7], countdown=0.1, expires=600).get())"
    command, env = [extreme("3.8"), "-c", program], environment(**site.variables)
    assert subprocess.check_output(command, cwd=tmp_path, env=env, timeout=WAIT_SECONDS_MAX) == b"7\n"
