"""A task runs one current version of its code, and its user learns what the sandbox has prevented or discarded."""

import os
import socket
import urllib.request

import pytest
from ringwise import Client
from support.timeouts import WAIT_SECONDS_MAX

from faas.pickling import by_value
from faas.server import Faas
from faas.test_applications import run

TASKS = """
import rates
def set_up():
    import fees
    return rates.RATE
def total():
    import fees
    return [{0}, rates.RATE, rates.Table().rate(), fees.fee()]
"""
RELOADS = f"""
import importlib, pathlib
def release(number):
    pathlib.Path("rates.py").write_text(f"RATE = {{number}}\\nclass Table:\\n    def rate(self): return {{number}}")
    pathlib.Path("fees.py").write_text(f"def fee(): return {{number}}")
    pathlib.Path("tasks.py").write_text({TASKS!r}.format(number))
    importlib.invalidate_caches()
release(1)
import fees, rates, tasks
pools = [Pool(initializer=each) for each in (None, os.getpid, tasks.set_up)]
before = [pool.submit(tasks.total).result() for pool in pools]
release(2)
for module in (fees, rates, tasks):
    importlib.reload(module)
print(json.dumps([before, [pool.submit(tasks.total).result() for pool in reversed(pools)]]))
"""


@pytest.fixture(scope="module")
def url():
    with Faas("--workers", 1, mode="local") as faas:
        yield faas.base


@pytest.mark.parametrize("has_project", [False, True])
def test_tasks_run_the_code_that_the_client_has_reloaded(public_path, has_project):
    options = ["--pythonpath", public_path] if has_project else []
    with Faas("--workers", 1, *options, mode="local") as faas:
        assert run(public_path, RELOADS, faas.base) == [[[1] * 4] * 3, [[2] * 4] * 3]


@pytest.mark.parametrize(
    "tasks",
    [
        "def set_up(): import billing\ndef settle(n):\n    import billing\n    return billing.charge({}=n)",
        "import billing\ndef set_up(): pass\ndef settle(n):\n    from billing import charge\n    return charge({}=n)",
        "import billing\ndef set_up(): billing.rate = 1\ndef settle(n): return billing.charge({}=n)",
        "import billing\ndef set_up(): return billing\ndef settle(n): return billing.charge({}=n)",
        "import billing\nfees = []\ndef set_up(): fees.append(0)\ndef settle(n): return billing.charge({}=n + fees[0])",
        "def set_up(): pass\ndef settle(n):\n    import billing\n    return billing.charge({}=n)",
        "def set_up(): import billing\ndef settle(n): return __import__('billing').charge({}=n)",
    ],
    ids=["inner", "both", "assigned", "used", "mutated", "unused", "dynamic"],
)
def test_a_task_does_not_mix_two_releases(public_path, tasks):
    for word in ("cents", "amount"):
        (public_path / word).mkdir()
        (public_path / word / "billing.py").write_text(f"def charge({word}): return {word}")
        (public_path / word / "tasks.py").write_text(tasks.format(word))
    program = """
        import billing, tasks
        pool = Pool(initializer=tasks.set_up)
        print([pool.submit(tasks.settle, 7).result() for _ in range(2)])
    """
    with Faas("--workers", 1, "--pythonpath", public_path / "amount", mode="local") as faas:
        assert run(public_path / "cents", program, faas.base) == [7, 7]


def write(*names):
    import pathlib
    import tempfile

    tempfile.NamedTemporaryFile(delete=False).close()
    for path in map(pathlib.Path, names):
        path.parent.mkdir(exist_ok=True)
        path.write_text("text")


@pytest.mark.parametrize(("initializer", "stem"), [(None, "plot"), (os.getpid, "table")])
def test_a_task_whose_files_are_discarded_fails(url, initializer, stem):
    with Client(url, initializer=initializer) as client:
        calls = [f"{stem}-1.txt"], [f"{stem}-2.txt"], [f"{stem}s/a"], [".cache/fonts"], []
        futures = [client.submit(by_value(write), *names) for names in calls]
    listed = [str(future.exception()).partition("discarded (")[2].partition(")")[0] for future in futures]
    assert listed == [f"'{stem}-1.txt'", f"'{stem}-2.txt'", f"'{stem}s'", "", ""]
    assert [future.exception() is None for future in futures] == [False, False, False, True, True]


def use_scratch_space():
    import pathlib
    import tempfile

    temporary = pathlib.Path(tempfile.gettempdir())
    found = list(temporary.iterdir())
    (temporary / "download.csv").touch()
    (pathlib.Path.home() / "nltk_data").mkdir()
    (pathlib.Path.home() / "nltk_data/punkt.zip").touch()
    return found


def test_temporary_files_and_downloads_fail_no_task_and_reach_no_other(url):
    with Client(url) as client:
        assert [client.submit(by_value(use_scratch_space)).result() for _ in range(5)] == [[]] * 5


def test_the_files_of_an_initializer_fail_no_task(url):
    with Client(url, initializer=by_value(write), initargs=["model.bin"]) as client:
        assert client.submit(os.path.exists, "model.bin").result() is True


def test_errors_name_the_setting_that_helps(url):
    with Client(url) as client:
        address = "127.0.0.1", int(url.rpartition(":")[2])
        assert "--allow-network" in str(client.submit(socket.create_connection, address).exception())
        assert "--allow-network" in str(client.submit(urllib.request.urlopen, url).exception())
        error = client.submit(exec, "import absent").exception()
        assert (type(error), error.name, str(error).count("--pythonpath")) == (ModuleNotFoundError, "absent", 1)
        assert "--" not in str(client.submit(os.stat, "absent").exception())


def test_cancelling_the_last_future_waits_for_the_service(url, monkeypatch):
    monkeypatch.setattr("ringwise.tracking.LAST_CANCEL_SECONDS_MAX", WAIT_SECONDS_MAX)
    with Client(url) as client:
        for _ in range(10):
            future = client.function(abs, delay=600).submit(1)
            assert future.status()["state"] == "delayed"
            assert future.cancel()
            assert future.status()["state"] == "cancelled"
