"""A deployment of a Django project fails only tasks that cannot be copied. Others report a different version."""

import re

import pytest
from ringwise import Client, outcomes
from support.ports import claim
from support.timeouts import WAIT_SECONDS_MAX

from faas.server import Faas
from faas.test_applications import run

FILES = {
    "__init__.py": "",
    "settings.py": "INSTALLED_APPS = ['shop']\n",
    "preload.py": "from shop.faas import set_up\nset_up()\n",
    "state.py": "connection = None\n",
    "faas.py": """
import os, django, ringwise
from shop import state
def set_up():
    os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    django.setup()
    state.connection = os.getpid()
client = ringwise.Client("URL", initializer=set_up)
""",
    "models.py": """
import enum
from django.db import models
class State(enum.Enum):
    PAID = 1
class Order(models.Model):
    state = State.PAID
def default(): return Order.state
""",
    "jobs.py": """
import os, threading
from shop import state
from shop.faas import client
from shop.models import Order, State, default
@client.function
def version(paid): return default() is paid and "old"
def key(order): return order.pk
def is_paid(order): return order.state is State.PAID
def is_connected(): return state.connection == os.getpid()
def removed(): return State.PAID.value
def inner():
    from shop.models import Order
    return Order(pk=3).pk
lock = threading.Lock()
def parent():
    with lock:
        return version.submit(State.PAID).result()
""",
}
PROGRAM = """
import ringwise.uncopyable
ringwise.uncopyable.PROBE_SECONDS_MAX = 0
from shop.faas import client, set_up
set_up()
from shop.jobs import *
calls = [key, Order(pk=2)], [is_connected], [is_paid, Order()], [version, State.PAID], [removed], [inner], [parent]
print(json.dumps([client.submit(*call).task_id for call in calls]))
"""


@pytest.mark.parametrize(("edited", "is_preloaded"), [(["jobs.py"], False), (FILES, False), (FILES, True)])
def test_queued_tasks_survive_a_deployment(public_path, tmp_path, caplog, monkeypatch, edited, is_preloaded):
    outcomes._warn.cache_clear()
    monkeypatch.setattr(outcomes.LOG, "disabled", True)  # Django's LOGGING does this by default.
    port, shop = str(claim()), public_path / "shop"
    shop.mkdir()
    for name, text in FILES.items():
        if is_preloaded:
            text = text.replace(", initializer=set_up", "").replace("os.getpid()", "1")
        (shop / name).write_text(text.replace("URL", f"http://127.0.0.1:{port}"))

    def serve(*options, mode):
        faas = Faas(*options, mode=mode, store=f"log:{tmp_path}/log")
        faas.command[faas.command.index("--port") + 1] = port
        return faas

    with serve(mode="push"):
        queued = run(public_path, PROGRAM)
    for name in edited:
        text = re.sub("def removed.*", "", (shop / name).read_text())
        (shop / name).write_text("# This line moves the others.\n" + text.replace('"old"', '"new"'))
    options = "--workers", "1", "--pythonpath", public_path, "--allow-network"
    options += ("--preload", "shop.preload") if is_preloaded else ()
    with serve(*options, mode="local") as faas, Client(faas.base) as client:
        *futures, with_lock = [client.future(each) for each in queued]
        results = [each.result(WAIT_SECONDS_MAX) for each in futures]
        assert results in ([2, True, True, either, 1, 3] for either in ("old", "new"))
        assert "differs from the client's" in str(with_lock.exception(WAIT_SECONDS_MAX))
        assert "differs from the client's" in caplog.text
