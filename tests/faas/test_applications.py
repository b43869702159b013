"""Programs get the results that ProcessPoolExecutor gives them, and tasks that are killed keep their output."""

import concurrent.futures
import json
import os
import subprocess
import sys
import textwrap
import time

import pytest
from ringwise import Client
from support.programs import ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.pickling import by_value
from faas.pythons import environment
from faas.server import Faas

STORES = ["log", "redis"]
# A program's first argument chooses the executor.
HEAD = """
import concurrent.futures, functools, json, os, sys
from ringwise import Client
Pool = functools.partial(Client if sys.argv[1] else concurrent.futures.ProcessPoolExecutor, sys.argv[1] or 1)
"""


def run(folder, program, url="", package=ROOT / "systems/faas/client/src"):
    """Runs a program in `folder`, and returns the JSON that it prints."""
    (folder / "program.py").write_text(HEAD + textwrap.dedent(program))
    env = environment(PYTHONPATH=str(package), PYTHONDONTWRITEBYTECODE="1")
    command = [sys.executable, "program.py", url]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.fixture(scope="module")
def one_slot():
    with Faas("--workers", "1", mode="local") as faas:
        yield faas.base


INITIALIZER = """
    import decimal, threading, config
    calls, cache, lock = None, {}, None

    def set_up(precision):
        global calls, lock
        import plugin
        calls, lock = 0, threading.Lock()
        cache["runs"] = cache.get("runs", 0) + 1
        decimal.getcontext().prec = precision
        plugin.name = config.name = "set"

    def count():
        global calls
        with lock:
            calls += 1
        return calls

    def look():
        import plugin
        return calls, cache, str(decimal.Decimal(1) / 3), plugin.name, config.name, os.environ["PLUGIN"]

    found = []
    for precision in (3, 5):
        with Pool(initializer=set_up, initargs=[precision]) as pool:
            found += [pool.submit(each).result() for each in (count, look, count, functools.partial(count), look)]
    with Pool() as pool:
        found.append(pool.submit(os.getenv, "PLUGIN").result())
    print(json.dumps(found))
"""

FAILING_INITIALIZER = """
    def set_up():
        raise ValueError("no database")

    pool = Pool(initializer=set_up)
    found = [type(pool.submit(abs, 1).exception()).__name__]
    try:
        pool.submit(abs, 1)
    except concurrent.futures.BrokenExecutor as error:
        found.append(type(error).__name__)
    try:
        Pool(initializer=1)
    except TypeError as error:
        found.append(str(error))
    print(json.dumps(found))
"""

SENT_MODULE = """
    def first():
        import plugin
        return plugin.look()

    def second(table=bytes(2_000_000)):  # A large function is sent with each call.
        import plugin
        return plugin.look()

    with Pool() as pool:
        print(json.dumps([pool.submit(each).result() for each in (first, first, second, second, first)]))
"""

PLUGIN = """
import logging, os, threading, time
os.environ["PLUGIN"] = "loaded"
logging.getLogger("plugin").addHandler(logging.StreamHandler())
threading.Thread(target=time.sleep, args=[600], daemon=True).start()
name, looks = None, []

def look():
    looks.append(1)
    return os.environ.get("PLUGIN"), len(logging.getLogger("plugin").handlers), len(looks)
"""


@pytest.mark.parametrize("program", [INITIALIZER, FAILING_INITIALIZER, SENT_MODULE], ids=["works", "fails", "sent"])
def test_set_up_has_the_effects_that_it_has_in_a_process_pool(one_slot, tmp_path, program):
    (tmp_path / "plugin.py").write_text(PLUGIN)
    (tmp_path / "config.py").write_text("name = None\n")
    assert run(tmp_path, program, one_slot) == run(tmp_path, program)
    with Client(one_slot) as other:
        assert other.submit(eval, "__import__('os').getenv('PLUGIN')").result(WAIT_SECONDS_MAX) is None


def test_a_failed_initializer_fails_the_waiting_tasks_with_its_traceback(one_slot):
    with Client(one_slot, initializer=int, initargs=["many"]) as client:
        delayed = client.function(abs, delay=3600).submit(1)
        error = client.submit(abs, 1).exception(WAIT_SECONDS_MAX)
        assert "the initializer failed: ValueError" in str(error) and "'many'" in str(error.__cause__)
        assert delayed.exception(0) is error


def test_a_child_task_has_the_initializer_of_its_parent(one_slot):
    with Client(one_slot, initializer=sys.setrecursionlimit, initargs=[4321]) as client:
        parent = by_value(lambda client: client.submit(sys.getrecursionlimit).result())
        assert client.submit(parent, client).result(WAIT_SECONDS_MAX) == 4321


def test_a_task_that_the_initializer_submits_has_no_initializer(one_slot, tmp_path):
    program = """
        def set_up():
            global inherited
            inherited = Client().submit(os.getenv, "FAAS_INITIALIZER").result()

        with Pool(initializer=set_up) as pool:
            print(json.dumps(pool.submit(lambda: [inherited]).result()))
    """
    assert run(tmp_path, program, one_slot) == [None]


def test_the_failed_initializer_of_a_child_task_does_not_break_the_client_of_its_parent(one_slot, tmp_path):
    program = """
        def parent():
            return Client(initializer=int, initargs=["many"]).submit(abs, 1).result()

        with Pool() as pool:
            print(json.dumps([type(pool.submit(parent).exception()).__name__, pool.submit(abs, -1).result()]))
    """
    assert run(tmp_path, program, one_slot) == ["BrokenProcessPool", 1]


def test_an_async_initializer_is_awaited(one_slot, tmp_path):
    program = """
        async def set_up():
            global name
            name = "set"

        with Pool(initializer=set_up) as pool:
            print(json.dumps(pool.submit(lambda: name).result()))
    """
    assert run(tmp_path, program, one_slot) == "set"


def test_a_map_sends_no_more_calls_once_the_initializer_has_failed(one_slot):
    with Client(one_slot, initializer=int, initargs=["many"]) as client:

        def items():
            client.submit(abs, 1).exception(WAIT_SECONDS_MAX)
            yield 1

        results = client.function(abs, delay=3600).map(items(), timeout=WAIT_SECONDS_MAX)
        with pytest.raises(concurrent.futures.BrokenExecutor):
            next(results)


SETTINGS = """
from pathlib import Path

INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": Path(__file__).parents[1] / "data/shop.sqlite3"}}
LOGGING = {
    "version": 1,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "loggers": {"shop": {"handlers": ["console"], "level": "INFO"}},
}
"""

MODELS = """
from django.db import models

class Order(models.Model):
    cents = models.IntegerField()
"""

TASKS = """
import logging, os
from django.conf import settings
from django.db.models import Sum
from shop.models import Order

def report(cents):
    order, logger = Order.objects.create(cents=cents), logging.getLogger("shop")
    logger.info("placed order %d", order.pk)
    total = Order.objects.filter(cents=cents).aggregate(Sum("cents"))
    order.delete()
    found = total, order.cents, settings.INSTALLED_APPS, os.environ["TZ"], logger.level, len(logger.handlers)
    return found, os.environ["HOME"], os.getpid()
"""

DJANGO = """
    import django

    def set_up():
        os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
        django.setup()

    set_up()
    from shop.tasks import report

    with Pool(initializer=set_up if "{how}" == "initializer" or not sys.argv[1] else None) as pool:
        results = list(pool.map(report, range(1000)))
        output = getattr(pool.submit(report, 1), "follow", lambda: "placed order ")()
        processes = {{tuple(each[1:]) for each in results}}
        print(json.dumps([[each[0] for each in results], len(processes), "".join(output)[:13]]))
"""


@pytest.mark.parametrize("how", ["initializer", pytest.param("preload", marks=pytest.mark.extended)])
def test_a_django_project_runs_a_thousand_tasks_in_one_process(public_path, how):
    (public_path / "shop").mkdir()
    files = {"shop/settings.py": SETTINGS, "shop/models.py": MODELS, "shop/tasks.py": TASKS}
    files["shop/settings.py"] += 'DATABASES["default"]["OPTIONS"] = {"init_command": "PRAGMA synchronous=OFF"}\n'
    files["shop/__init__.py"] = ""
    files["boot.py"] = "import os, django\nos.environ['DJANGO_SETTINGS_MODULE'] = 'shop.settings'\ndjango.setup()\n"
    for name, text in files.items():
        (public_path / name).write_text(text)
    (public_path / "data").mkdir()
    migrate = [sys.executable, "-m", "django", "migrate", "--run-syncdb", "--settings", "shop.settings", "-v0"]
    subprocess.run(migrate, cwd=public_path, check=True)
    (public_path / "data").chmod(0o777)
    (public_path / "data/shop.sqlite3").chmod(0o666)
    options = ["--preload", "boot"] if how == "preload" else []
    with Faas("--workers", "1", "--pythonpath", str(public_path), *options, mode="local") as faas:
        found = run(public_path, DJANGO.format(how=how), faas.base)
    assert found == run(public_path, DJANGO.format(how=how))
    assert found[1] == 1 and found[0][999][0] == {"cents__sum": 999}


@pytest.fixture(scope="module")
def faas(stores):
    options = "--workers", "2", "--max-attempts", "2", "--worker-args", "--slot-cpu 1s"
    with Faas(*options, mode="local", store=stores.new()) as faas:
        yield faas


@by_value
def speak(text, ending):
    print(text)
    eval(ending, {"os": os, "time": time})


@pytest.mark.parametrize(
    ("ending", "timeout", "error"),
    [
        ("time.sleep(600)", 2, "longer than its limit"),
        ("os.abort()", 60, "SIGABRT"),
        ("os._exit(3)", 60, "exit status 3"),
        ("all(iter(lambda: 1, 0))", 60, "--slot-cpu"),
        ("os.kill(os.getpid(), 9)", 60, "given up after 2 attempts"),
    ],
    ids=["timeout", "crash", "exit", "limit", "killed"],
)
def test_a_task_whose_process_ends_keeps_its_output(faas, ending, timeout, error):
    with Client(faas.base) as client:
        function = client.function(speak, timeout=timeout)
        short, long = function.submit("stuck", ending), function.submit("a" + "\u20ac" * 10_000, ending)
        assert error in str(short.exception(WAIT_SECONDS_MAX)) and error in str(long.exception(WAIT_SECONDS_MAX))
        assert short.output == "".join(short.follow()) == "stuck\n"
        shortened = "a" + "\u20ac" * 2730 + "\n[... 13620 bytes left out ...]\n" + "\u20ac" * 2730 + "\n"
        assert long.output.replace(",", "") == shortened


def test_a_cancelled_task_keeps_its_output(faas, public_path):
    public_path.chmod(0o777)
    began, go, printed = "began\n", public_path / "go", public_path / "printed"

    def task():
        print("began")
        while not go.exists():
            time.sleep(0.01)
        print("last")
        printed.touch()
        time.sleep(600)

    with Client(faas.base) as client:
        future = client.submit(by_value(task))
        assert next(future.follow()) == began
        go.touch()
        until(printed.exists, "the task to print its last line")
        assert future.cancel()
        with pytest.raises(concurrent.futures.CancelledError):
            future.result()
        assert future.output.startswith(began)
        until(lambda: future.output == "began\nlast\n", "the last line to arrive")
        stored = faas.get(f"/result/{future.task_id}?wait={WAIT_SECONDS_MAX}").json()
        assert stored["output"].startswith(began)
