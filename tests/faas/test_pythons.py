"""Tests real workers and `faas doctor` with every installed Python of version 3.8 or later."""

import base64
import dataclasses
import os
import pickle
import shutil
import subprocess
import sys

import cloudpickle
import pytest
from support.installs import TESTS, python_with
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX

from faas.pickling import by_value
from faas.pythons import installed
from faas.server import Faas

PICKLE_BY_VALUE = """
import sys, cloudpickle
def task(n):
    def inner(a=1,
              b=2):
        return
        yield
    print("printed")
    return n + len(list(inner()))
sys.stdout.buffer.write(cloudpickle.dumps(task))
"""


def doctor(*words):
    """Runs `faas doctor` and returns its line about functions."""
    done = subprocess.run(
        [FAAS, "doctor", *words], capture_output=True, text=True, timeout=3 * WAIT_SECONDS_MAX, check=False
    )
    line = next(line for line in done.stdout.splitlines() if " functions: " in line)
    assert done.returncode != 0 or line.startswith("ok"), done
    return line


def text(content):
    return base64.b64encode(content).decode()


def execute(stores, python, pythonpath, code, argument):
    """Calls a pickled function on a new worker, and returns the service's response."""
    options = ("--workers", "1", "--python", python, "--pythonpath", pythonpath)
    with Faas(*options, mode="local", store=stores.new()) as faas:
        function = {"name": "task", "payload": text(code)}
        call = faas.post("/register_function", json=function).json()
        call["payload"] = text(pickle.dumps(((argument,), {}), 4))
        return faas.post(f"/execute_function?wait={WAIT_SECONDS_MAX}", json=call).json()


def test_each_python_runs_its_own_functions(stores, public_path):
    shutil.copytree(os.path.dirname(cloudpickle.__file__), public_path / "cloudpickle")
    for python in installed():
        code = subprocess.check_output([python, "-B", "-c", PICKLE_BY_VALUE], cwd=public_path, timeout=WAIT_SECONDS_MAX)
        result = execute(stores, python, public_path, code, 7)
        assert (result["status"], result.get("output")) == ("COMPLETED", "printed\n"), (python, result)
        assert pickle.loads(base64.b64decode(result["result"])) == 7


def test_a_worker_with_the_cloudpickle_of_debian_12_loads_newer_pickles(stores, public_path):
    @dataclasses.dataclass
    class Point:
        x: int

    def task(x):
        return cloudpickle.__version__, dataclasses.asdict(Point(x)), lambda: Point(x)

    environment = python_with(TESTS / "faas/requirements-debian12.txt").parents[1]
    shutil.copytree(next(environment.glob("lib/*/site-packages/cloudpickle")), public_path / "cloudpickle")
    result = execute(stores, sys.executable, public_path, cloudpickle.dumps(by_value(task)), 7)
    assert result["status"] == "COMPLETED", result
    version, fields, closure = pickle.loads(base64.b64decode(result["result"]))
    assert (version, fields, dataclasses.asdict(closure())) == ("2.2.0", {"x": 7}, {"x": 7})


def doctor_with_module(folder, source):
    (folder / "change.py").write_text(source)
    return doctor("--python", sys.executable, "--pythonpath", folder, "--preload", "change")


def test_doctor_runs_a_task(public_path):
    # conda's Python lacks these attributes.
    source = "import os\nvars(os).pop('memfd_create', None)\nvars(os).pop('MFD_CLOEXEC', None)\n"
    line = doctor_with_module(public_path, source)
    assert line.startswith("ok") and "ran a trial task" in line and "cloudpickle" not in line, line
    source = "import sys\nsys.modules.pop('cloudpickle', None)\n"
    assert "pip install cloudpickle" in doctor_with_module(public_path, source)


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ("import os; del os.closerange", "no attribute 'closerange'"),
        ("import socket; del socket.AF_UNIX", "no attribute 'AF_UNIX'"),
        ("import pathlib; pathlib.Path.write_text = None", "TypeError"),
    ],
    ids=["closerange", "AF_UNIX", "write_text"],
)
def test_doctor_explains_why_a_python_cannot_run_tasks(public_path, source, words):
    line = doctor_with_module(public_path, source)
    assert line.startswith("lacks") and "cannot run tasks" in line and words in line, line
