"""The application in `project` has the same results, exceptions, output and logs on faas as in a process pool."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from support.programs import ROOT

from faas.pythons import environment
from faas.server import Faas


@pytest.fixture(scope="module")
def folder():
    with tempfile.TemporaryDirectory(prefix="ringwise-faas-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        shutil.copytree(Path(__file__).with_name("project"), folder / "inside")
        (folder / "outside").mkdir()
        shutil.copy(folder / "inside/program.py", folder / "outside")
        yield folder


def run(folder, kind, where):
    """Returns the lines of the program's output and of each file that its tasks have written."""
    data = Path(tempfile.mkdtemp(dir=folder))
    data.chmod(0o777)
    path = os.pathsep.join([str(ROOT / "systems/faas/client/src"), str(folder / "inside")])
    env = environment(PYTHONPATH=path, TMPDIR=str(folder), LOGNAME="", USER="")
    options = "--workers", "1", "--allow-network", "--pythonpath", folder / "inside", "--mount", folder
    with Faas(*options, mode="local") as faas:
        command = [sys.executable, "-B", "program.py", kind, faas.base, data]
        done = subprocess.run(command, cwd=folder / where, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    texts = {"output": done.stdout, **{file.name: file.read_text() for file in data.iterdir()}}
    return {name: re.sub(r"http://\S+", "URL", text).splitlines() for name, text in texts.items()}


@pytest.fixture(scope="module")
def expected(folder):
    found = run(folder, "pool", "inside")
    assert [sum(word in line for line in found["output"]) for word in (" returned ", " raised ")] == [75, 7]
    assert found["exit.log"][-1] == "exited" and found["shop.log"] and found["root.log"]
    return found


@pytest.mark.parametrize("where", ["inside", "outside"])
def test_an_application_behaves_as_in_a_process_pool(folder, expected, where):
    found = run(folder, "faas", where)
    assert [line for line in found["output"] if line not in expected["output"]] == []
    assert found == expected
