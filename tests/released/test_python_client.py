"""The tests and examples of the Python client of each release pass with the current client and service."""

import os
import re
import subprocess
import sys

import pytest
from support.installs import TESTS, python_with
from support.processes import Process
from support.programs import FAAS, ROOT

from released.programs import run, serving

EXAMPLES_RELEASE = "9e792de"
CLIENT = "systems/faas/client"
CURRENT_CLIENT = f"{ROOT}/{CLIENT}/src"
# The changes to the tests of each release. Add a change of behaviour only if another release requires the opposite,
# and list it in CHANGELOG.md.
EDITS = {
    "9e792de": {
        # The wording of messages is not part of the API.
        "is no number of seconds": "is not a finite number of seconds",
        "looks like http://127": "such as http://127",
    },
    "3780d8d": {
        # The other releases accept 0.
        '{"buffersize": 0}': '{"buffersize": -1}',
        # In the other releases, a finished future needs no service.
        "    large = ours.submit(operator.mul, unit,": (
            "    ours = ringwise.Client(ours.url, lazy_results=True)\n    large = ours.submit(operator.mul, unit,"
        ),
        # In the other releases, a future has an ID only once the service has the task.
        "with ringwise.Client(proxy.url) as client:": "with ringwise.Client(proxy.url, early_ids=True) as client:",
    },
    "6e15616": {},
    "caf0486a": {},
    "500e730c": {},
}
# Up to 0.1.4, every release has a test that must fill the service. On a busy machine, its tasks ended too soon.
LONGER_TASKS = {"time.sleep, [0.01] * 20)": "time.sleep, [0.25] * 20)"}
# CI runs the tests in which the releases differ, except for one that waits for the grace period of `shutdown`.
SHORT = {
    "9e792de": "not older",
    "3780d8d": "(test_executor or large_intermediate or an_id_can) and not (older or processes)",
    "6e15616": "(endless or huge or exit_does_not or needs_no_service or id_is_none) and not older",
    "caf0486a": "(needs_no_service or id_is_none or an_id_can) and not older",
    "500e730c": "(needs_no_service or id_is_none or an_id_can) and not older",
}
EXAMPLE_URL = "http://127.0.0.1:8000"


def git(*words):
    done = subprocess.run(["git", *words], cwd=ROOT, check=False, capture_output=True, text=True)
    assert done.returncode == 0, f"If this clone lacks the release, run `git fetch --unshallow`. {done.stderr}"
    return done.stdout


@pytest.mark.parametrize("extent", ["short", pytest.param("whole", marks=pytest.mark.extended)])
@pytest.mark.parametrize("release", EDITS)
def test_the_tests_of_the_release_pass(release, extent, tmp_path):
    """The whole suite runs many tests a second time, through a proxy that imitates an even older service."""
    edits = EDITS[release] | LONGER_TASKS
    unused = set(EDITS[release])
    names = set(git("ls-tree", "--name-only", f"{release}:{CLIENT}/tests").split())
    for name in names - {"test_notebooks.py"}:  # That module needs Jupyter.
        text = git("show", f"{release}:{CLIENT}/tests/{name}")
        for old, new in edits.items():
            if old in text:
                unused.discard(old)
                text = text.replace(old, new)
        (tmp_path / name).write_text(text)
    assert not unused
    (tmp_path / "pytest.ini").touch()
    python = python_with(TESTS / "faas/requirements-client.txt")
    env = {**os.environ, "RINGWISE_FAAS": FAAS, "PYTHONPATH": CURRENT_CLIENT}
    command = [
        python,
        "-B",
        "-m",
        "pytest",
        "-q",
        "-ra",
        "--tb=short",
        "-k",
        SHORT[release] if extent == "short" else "",
    ]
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
    example = re.search(pattern, git("show", f"{EXAMPLES_RELEASE}:{page}"), re.DOTALL)
    assert EXAMPLE_URL in example["code"]
    options = ["--port", "0", "--store", "memory", "--workers", "2", "--python", sys.executable]
    with serving(FAAS, "serve", *options) as ready:
        (tmp_path / "example.py").write_text(example["code"].replace(EXAMPLE_URL, f"http://{ready['http']}"))
        output = run("env", f"PYTHONPATH={CURRENT_CLIENT}", sys.executable, "-B", "example.py", cwd=tmp_path)
    assert output == example["output"]
