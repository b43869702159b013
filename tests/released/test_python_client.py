"""The tests and examples of the Python client of release 9e792de pass with the current client and service."""

import os
import re
import subprocess
import sys

import pytest
from support.installs import TESTS, python_with
from support.processes import Process
from support.programs import FAAS, ROOT

from released.programs import run, serving

RELEASE = "9e792de"
CLIENT = "systems/faas/client"
CURRENT_CLIENT = f"{ROOT}/{CLIENT}/src"
# Three test cases match the wording of these messages, which is not part of the API. They run with the current wording.
REWORDED = {
    "is no number of seconds": "is not a finite number of seconds",
    "looks like http://127": "such as http://127",
}
EXAMPLE_URL = "http://127.0.0.1:8000"


def git(*words):
    done = subprocess.run(["git", *words], cwd=ROOT, check=False, capture_output=True, text=True)
    assert done.returncode == 0, f"If this clone lacks {RELEASE}, run `git fetch --unshallow`. {done.stderr}"
    return done.stdout


def test_the_tests_of_the_release_pass(tmp_path, full):
    """With --full, the tests run a second time through a proxy that imitates an even older service."""
    unused = set(REWORDED)
    for name in git("ls-tree", "--name-only", f"{RELEASE}:{CLIENT}/tests").split():
        text = git("show", f"{RELEASE}:{CLIENT}/tests/{name}")
        for old, new in REWORDED.items():
            if old in text:
                unused.remove(old)
                text = text.replace(old, new)
        (tmp_path / name).write_text(text)
    assert not unused
    (tmp_path / "pytest.ini").touch()
    python = python_with(TESTS / "faas/requirements-client.txt")
    env = {**os.environ, "RINGWISE_FAAS": FAAS, "PYTHONPATH": CURRENT_CLIENT}
    command = [python, "-B", "-m", "pytest", "-q", "-ra", "--tb=short", "-k", "" if full else "not older"]
    suite = Process(command, cwd=tmp_path, env=env)
    assert suite.wait() == 0, suite.logged()
    assert "SKIPPED" not in suite.logged()


@pytest.mark.parametrize(
    ("page", "pattern"),
    [
        ("docs/faas.md", r"\$ cat area\.py\n(?P<code>.*?)\$ faas .*?\$ python3 area\.py\n(?P<output>.*?)\$ kill"),
        (f"{CLIENT}/README.md", r"```python\n(?P<code>.*?)```(?P<output>)"),
    ],
    ids=["manual", "readme"],
)
def test_the_examples_of_the_release_run(page, pattern, tmp_path):
    example = re.search(pattern, git("show", f"{RELEASE}:{page}"), re.DOTALL)
    assert EXAMPLE_URL in example["code"]
    options = ["--port", "0", "--store", "memory", "--workers", "2", "--python", sys.executable]
    with serving(FAAS, "serve", *options) as ready:
        (tmp_path / "example.py").write_text(example["code"].replace(EXAMPLE_URL, f"http://{ready['http']}"))
        output = run("env", f"PYTHONPATH={CURRENT_CLIENT}", sys.executable, "-B", "example.py", cwd=tmp_path)
    assert output == example["output"]
