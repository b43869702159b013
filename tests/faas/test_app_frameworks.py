"""Flask and Django in the application mode. The Flask application behaves as it does on Celery."""

import subprocess
import sys

import pytest
import requests
from support.installs import TESTS, python_with
from support.ports import claim
from support.processes import Process, stop
from support.programs import ROOT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from docs import document
from faas.app_site import UMASK, AppSite
from faas.cluster import fetch
from faas.pythons import environment

pytestmark = pytest.mark.extended
STORES = ["log", "redis"]


def check_invoices(folder, service, start_worker, variables):
    """Takes the application through a restart of its worker, a deployment with queued tasks, and two outages."""
    address, ids, files = f"127.0.0.1:{claim()}", {}, folder / "files"
    files.mkdir()
    gunicorn = [sys.executable, "-m", "gunicorn", "--preload", "--workers", 2, "--bind", address, "invoices:web"]
    Process(gunicorn, cwd=folder, env=environment(**variables, CURRENCY="unused", HOME=str(folder)))
    until(lambda: fetch(address, "/"), "the web server")

    def submit(name, status=200):
        response = requests.post(f"http://{address}/{name}", timeout=WAIT_SECONDS_MAX)
        assert response.status_code == status
        if response.ok:
            ids[name] = response.text

    def results():
        return {name: requests.get(f"http://{address}/{ids[name]}", timeout=WAIT_SECONDS_MAX).text for name in ids}

    worker = start_worker()
    submit("invalid")
    results()
    (folder / "hold-running").touch()
    submit("running")
    until((files / "running.starts").exists, "the task to start")
    module = folder / "invoices.py"
    module.write_text(module.read_text().replace("VERSION = 1", "VERSION = 2"))
    worker.terminate()
    (folder / "hold-running").unlink()
    assert worker.wait(WAIT_SECONDS_MAX) == 0

    queued = [f"queued{number}" for number in range(10)]
    for name in queued:
        submit(name)
    service.kill()
    service.start()
    worker = start_worker()
    results()

    service.kill()
    submit("refused", status=500)
    service.start()
    submit("last")

    written = {"running": "EUR 1", **dict.fromkeys([*queued, "last"], "EUR 2")}
    assert results() == {**written, "invalid": "ValueError('invalid')"}
    stop(worker)
    assert {path.name: path.read_text() for path in files.iterdir()} == written | {f"{n}.starts": "x" for n in ids}
    assert {path.stat().st_mode & 0o777 for path in files.iterdir()} == {0o666 & ~UMASK}


def test_flask_on_faas(stores, tmp_path):
    site = AppSite(tmp_path, "invoices", stores.new_durable())
    check_invoices(tmp_path, site.service, lambda: site.worker(CURRENCY="EUR"), site.variables)


def test_flask_on_celery(tmp_path):
    (tmp_path / "invoices.py").write_text((TESTS / "faas/apps/invoices.py").read_text())
    [packages] = python_with(TESTS / "frameworks/requirements.txt").parents[1].glob("lib/*/site-packages")
    with Redis(appendonly="yes", appendfsync="always") as redis:
        broker = "redis://{}:{}".format(*redis.resp)
        variables = {"BROKER": broker, "PYTHONPATH": str(packages), "PYTHONDONTWRITEBYTECODE": "1"}
        command = [sys.executable, "-m", "celery", "--app", "invoices", "worker", "-c", 1, "--without-mingle"]
        env = environment(**variables, CURRENCY="EUR")
        check_invoices(tmp_path, redis, lambda: Process(command, cwd=tmp_path, env=env, umask=UMASK), variables)


BREAKING_TASK = """
@app.task
def break_connection():
    from django.db import connection
    connection.ensure_connection()
    connection.connection.close()
"""

ORDERS = """
import time
from django.db import transaction
from shop.models import Order
from shop.tasks import break_connection, place_order
with transaction.atomic():
    place_order.delay_on_commit(1)
    transaction.set_rollback(True)
break_connection.delay().get()
place_order.delay(2).get()
with transaction.atomic():
    place_order.delay_on_commit(3)
while not Order.objects.filter(cents=3).exists():
    time.sleep(0.01)
assert sorted(Order.objects.values_list("cents", flat=True)) == [2, 3]
"""


def test_django_replaces_stale_connections_and_submits_on_commit(tmp_path):
    site = AppSite(tmp_path, "inventory", "memory")
    site.module = "shop.faas"
    files = document.read((ROOT / "docs/faas/django.md").read_text()).files
    files["shop/tasks.py"] += BREAKING_TASK
    (tmp_path / "shop").mkdir()
    for name, text in {**files, "shop/__init__.py": ""}.items():
        (tmp_path / name).write_text(text)
    site.worker()
    for words in (["migrate", "--run-syncdb"], ["shell", "-c", ORDERS]):
        command = [sys.executable, "-m", "django", *words, "--settings", "shop.settings"]
        subprocess.run(command, cwd=tmp_path, env=environment(**site.variables), check=True, timeout=WAIT_SECONDS_MAX)
