"""Tests real workers and `faas doctor` with every installed Python of version 3.8 or later.

faas_pythons.py PROGRAM [PYTHON...]     PYTHON adds other interpreters, such as conda's

One test downloads an older cloudpickle from the package index.
"""

import base64
import dataclasses
import os
import pathlib
import pickle
import shutil
import subprocess
import sys
import tempfile

import cloudpickle
from support.programs import FAAS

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


def pythons():
    """Returns the current interpreter, those in PATH, and those given as arguments."""
    found = {os.path.realpath(sys.executable)}
    for minor in range(8, 15):
        program = shutil.which(f"python3.{minor}")
        if program:
            env = {**os.environ, "PYENV_VERSION": f"3.{minor}"}
            words = [program, "-c", "import sys; print(sys.executable)"]
            path = subprocess.run(words, env=env, capture_output=True, text=True, check=False).stdout.strip()
            found |= {os.path.realpath(path)} if path else set()
    return sorted(found) + sys.argv[2:]


def doctor(*words):
    """Runs `faas doctor` and returns its line about functions."""
    done = subprocess.run([FAAS, "doctor", *words], capture_output=True, text=True, timeout=180, check=False)
    line = next(line for line in done.stdout.splitlines() if " functions: " in line)
    assert done.returncode != 0 or line.startswith("ok"), done
    return line


def text(content):
    return base64.b64encode(content).decode()


def execute(python, pythonpath, code, argument):
    """Calls a pickled function on a new worker, and returns the service's response."""
    with Faas("--workers", "1", "--python", python, "--pythonpath", pythonpath, mode="local") as faas:
        function = {"name": "task", "payload": text(code)}
        call = faas.http.post(f"{faas.base}/register_function", json=function, timeout=60).json()
        call["payload"] = text(pickle.dumps(((argument,), {}), 4))
        return faas.http.post(f"{faas.base}/execute_function?wait=50", json=call, timeout=60).json()


def test_each_python_runs_its_own_functions():
    with tempfile.TemporaryDirectory() as home:
        os.chmod(home, 0o755)
        shutil.copytree(os.path.dirname(cloudpickle.__file__), f"{home}/cloudpickle")
        for python in pythons():
            code = subprocess.run([python, "-B", "-c", PICKLE_BY_VALUE], cwd=home, capture_output=True, check=True)
            result = execute(python, home, code.stdout, 7)
            assert (result["status"], result.get("output")) == ("COMPLETED", "printed\n"), (python, result)
            assert pickle.loads(base64.b64decode(result["result"])) == 7
            print("    ran with", python)


def test_a_worker_with_the_cloudpickle_of_debian_12_loads_newer_pickles():
    @dataclasses.dataclass
    class Point:
        x: int

    def task(x):
        return cloudpickle.__version__, dataclasses.asdict(Point(x)), lambda: Point(x)

    with tempfile.TemporaryDirectory() as home:
        os.chmod(home, 0o755)
        install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", home, "cloudpickle==2.2.0"]
        subprocess.run(install, check=True, timeout=300)
        result = execute(sys.executable, home, cloudpickle.dumps(task), 7)
    assert result["status"] == "COMPLETED", result
    version, fields, closure = pickle.loads(base64.b64decode(result["result"]))
    assert (version, fields, dataclasses.asdict(closure())) == ("2.2.0", {"x": 7}, {"x": 7})


def test_doctor_runs_a_task():
    with tempfile.TemporaryDirectory() as home:
        os.chmod(home, 0o755)

        def with_module(source):
            pathlib.Path(home, "change.py").write_text(source)
            return doctor("--python", sys.executable, "--pythonpath", home, "--preload", "change")

        # conda's Python lacks these attributes.
        line = with_module("import os\nvars(os).pop('memfd_create', None)\nvars(os).pop('MFD_CLOEXEC', None)\n")
        assert line.startswith("ok") and "ran a trial task" in line and "cloudpickle" not in line, line
        assert "pip install cloudpickle" in with_module("import sys\nsys.modules.pop('cloudpickle', None)\n")
        for source, words in (
            ("import os\ndel os.closerange\n", "no attribute 'closerange'"),
            ("import socket\ndel socket.AF_UNIX\n", "no attribute 'AF_UNIX'"),
            ("import pathlib\npathlib.Path.write_text = None\n", "TypeError"),
        ):
            line = with_module(source)
            assert line.startswith("lacks") and "cannot run tasks" in line and words in line, line
