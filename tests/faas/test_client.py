"""Tests the `ringwise` Python package as a user would install it.

The wheel is built and installed in a fresh environment with numpy and pandas. It is then used in a script, an
interactive interpreter, a terminal and a notebook.

    faas_client.py PROGRAM [--notebook]

The notebook tests run only if Jupyter is available. `--notebook` installs it.
"""

import contextlib
import functools
import json
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from support.processes import ready, stop
from support.programs import FAAS

from faas.stores import STORE, replace_store
from faas.test_large_data import MB, Relay

PACKAGE = pathlib.Path(__file__).resolve().parents[2] / "systems/faas/client"
PIP = ("-m", "pip", "--quiet", "--disable-pip-version-check")
SECONDS_MAX = 120

# A typical user script. The client must send `math` and `helper` along with the functions.
SCRIPT = """
import math
import sys
import pandas
from ringwise import Client

client = Client()

def helper(r):
    return math.pi * r * r

@client.function(retries=2, timeout=60)
def area(r): return helper(r)

@client.function
def table(rows):
    return pandas.DataFrame({"r": range(rows), "area": [helper(r) for r in range(rows)]})

"""


@functools.cache
def environment():
    """Returns a directory. Its `dist` has the built packages, and its `user` is a venv with the wheel installed."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ringwise-client-"))
    folder.chmod(0o755)  # Functions run as other users, who must be able to read this environment.
    check(sys.executable, *PIP, "install", "--target", folder / "build", "hatchling")
    words = (sys.executable, "-m", "hatchling", "build", "-d", folder / "dist")
    check(*words, cwd=PACKAGE, env={**os.environ, "PYTHONPATH": str(folder / "build")})
    check(sys.executable, "-m", "venv", folder / "user")
    wheel = next((folder / "dist").glob("*.whl"))
    check(python(folder), *PIP, "install", "--prefer-binary", "--no-compile", wheel, "pytest", "numpy", "pandas")
    # pip ran with --no-compile. Import the packages once, so that bytecode is written only for the modules that are
    # used. -I makes Python ignore PYTHONDONTWRITEBYTECODE.
    check(python(folder), "-I", "-c", "import numpy.random, pandas, pytest, ringwise")
    if "--notebook" in sys.argv:
        check(python(folder), *PIP, "install", "nbconvert", "ipykernel", "scikit-learn")
    return folder


def python(folder=None):
    return str((folder or environment()) / "user/bin/python3")


def check(*words, **how):
    subprocess.run([str(word) for word in words], check=True, timeout=600, **how)


@contextlib.contextmanager
def served():
    """Runs a service whose workers use the virtual environment. Yields the environment variables for a client."""
    store = replace_store("memory", FAAS)
    words = [FAAS, "serve", "--port", "0", "--store", store, "--workers", "2", "--python", python()]
    process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    try:
        yield {**os.environ, "RINGWISE_URL": "http://" + ready(process, "faas")["http"]}
    finally:
        stop(process)


def script(text):
    file = environment() / "script.py"
    file.write_text(SCRIPT + text)
    return [python(), str(file)]


def output(words, env, **how):
    done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=SECONDS_MAX, check=False, **how)
    return done.returncode, done.stdout, done.stderr


def test_the_test_suite_of_the_package_passes():
    names = [file.name for file in (environment() / "dist").iterdir()]
    assert sorted(name.rpartition(".")[2] for name in names) == ["gz", "whl"], names
    pytest()


def test_the_main_tests_of_the_package_pass_with_shared_stores():
    """Runs only a subset of the package's tests. `faas_stores.py --full` runs all of them with each store."""
    for store in () if STORE else ("redis", "dht"):
        pytest("-k", "(test_client or test_data or test_executor) and not older", RINGWISE_FAAS_STORE=store)


def pytest(*options, **variables):
    env = {**os.environ, "RINGWISE_FAAS": FAAS, "PYTHONDONTWRITEBYTECODE": "1", **variables}
    check(python(), "-m", "pytest", "-q", "-p", "no:cacheprovider", *options, PACKAGE / "tests", env=env)


def test_a_script():
    with served() as env:
        text = "print(area(3), area.submit(3).result(), sum(client.map(area, range(10_000), progress=True)))\n"
        text += "print(table.submit(1000).result()['area'].sum())\n"
        status, out, error = output(script(text), env)
        assert (status, out.split()[:2]) == (0, ["28.274333882308138"] * 2), (out, error)
        assert re.fullmatch(r"area \[#{20}\] 10,000 of 10,000, [\d,]+/s, in .*\n", error), error
        print("   " + error.strip())
        status, out, error = output([python(), "-m", "ringwise"], env)
        assert status == 0 and "answers at" in out, (out, error)


def test_an_interpreter():
    with served() as env:
        typed = SCRIPT.replace("\n\ndef", "\ndef") + "area.submit(3).result()\n"
        _, out, error = output([python(), "-i", "-q"], env, input=typed)
        assert "28.274333882308138" in out, (out, error)


def test_the_progress_bar_fits_the_terminal():
    with served() as env:
        text = "import time\nfor _ in client.map(time.sleep, [0.02] * 100, progress=True): pass\n"
        ours, theirs = pty.openpty()
        columns = 50
        subprocess.run(["stty", "cols", str(columns)], stdin=theirs, check=True)
        process = subprocess.Popen(script(text), env=env, stderr=theirs, stdout=subprocess.DEVNULL)
        os.close(theirs)
        shown = b""
        with contextlib.suppress(OSError):  # Reading a closed terminal raises OSError.
            while select.select([ours], [], [], SECONDS_MAX)[0] and (more := os.read(ours, 4096)):
                shown += more
        os.close(ours)
        assert process.wait(SECONDS_MAX) == 0, shown
        lines = shown.decode().rstrip("\r\n").split("\r")[1:]
        assert 3 < len(lines) < 40 and all(len(line) < columns for line in lines), lines
        assert "100 of 100" in lines[-1] and any("left" in line for line in lines), lines


def test_an_exception_has_its_remote_traceback():
    with served() as env:
        _, _, error = output(script("area.submit('a word').result()\n"), env)
        assert error.count("TypeError: can't multiply sequence by non-int of type 'float'") == 2, error
        assert "The above exception was the direct cause" in error and "in helper" in error, error


def test_an_interrupt_cancels_running_tasks():
    with served() as env:
        for wait in (
            "list(client.map(time.sleep, [100] * 50))",
            "[client.submit(time.sleep, 100) for _ in 'abc'][0].result()",
            "import concurrent.futures\nlist(concurrent.futures.as_completed([client.submit(time.sleep, 100) for _ in 'abc']))",
        ):
            text = f"import time\nprint(client.submit(abs, -1).result(), flush=True)\n{wait}\n"
            process = subprocess.Popen(script(text), env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            process.stdout.readline()
            eventually(lambda: tasks(env)["running"] == 2)
            process.send_signal(signal.SIGINT)
            _, error = process.communicate(timeout=20)
            assert process.returncode != 0 and error.rstrip().endswith("KeyboardInterrupt"), error
            assert tasks(env)["running"] == tasks(env)["queued"] == 0, tasks(env)


def test_an_array_is_uploaded_once_and_an_oversized_one_is_refused():
    with served() as env:
        host, _, port = env["RINGWISE_URL"].removeprefix("http://").partition(":")
        with Relay((host, int(port))) as relay:
            env["RINGWISE_URL"] = relay.url.replace("tcp:", "http:")
            text = "import numpy\narray = numpy.ones(12_500_000)\n"
            text += "print(sum(client.map(lambda array, n: array.size + n, [array] * 50, range(50))))\n"
            status, out, error = output(script(text), env)
            assert (status, out) == (0, f"{50 * 12_500_000 + 1225}\n"), (out, error)
            sent = relay.returned
            print(f"    {sent / MB:.1f} MB from the client for 50 tasks with 100 MB each")
            assert 100 * MB < sent < 105 * MB
            _, _, error = output(script("import numpy\nclient.submit(len, numpy.ones(37_500_000)).result()\n"), env)
            assert "refuses an argument of 300,000,000 bytes" in error, error
            print(f"    {(relay.returned - sent) / MB:.1f} MB until 300 MB were refused")
            assert relay.returned - sent < 30 * MB


def tasks(env):
    code = "import json, ringwise; print(json.dumps(ringwise.Client().service()['tasks']))"
    return json.loads(output([python(), "-c", code], env)[1])


def eventually(holds):
    until = time.monotonic() + SECONDS_MAX
    while not holds():
        assert time.monotonic() < until, "it took too long"
        time.sleep(0.05)


def test_a_notebook():
    jupyter = shutil.which("jupyter", path=os.path.dirname(python())) or shutil.which("jupyter")
    if not jupyter:
        print("    skipped: jupyter is not installed")
        return
    cells = [
        SCRIPT,
        "sum(client.map(area, range(10_000), progress=True))",
        "table.submit(5).result()",
        "area.submit('a')",
    ]
    cells[-1] += ".exception()"
    document = {
        "cells": [
            {"cell_type": "code", "id": str(n), "metadata": {}, "source": text, "outputs": [], "execution_count": None}
            for n, text in enumerate(cells)
        ],
        "metadata": {"kernelspec": {"name": "python3", "display_name": "Python 3", "language": "python"}},
        "nbformat": 4,
        "nbformat_minor": 5,
    }
    file = environment() / "notebook.ipynb"
    file.write_text(json.dumps(document))
    with served() as env:
        words = [jupyter, "nbconvert", "--execute", "--to", "markdown", "--stdout", str(file)]
        status, out, error = output(words, env)
    assert status == 0, error
    assert "1047040476799.9" in out and "50.265482" in out and "TypeError" in out, out
    assert len(re.findall(r"10,000 of 10,000", out)) == 1 and out.count(" left") == 0, out


if __name__ == "__main__":
    try:
        run(sys.modules[__name__])
    finally:
        if environment.cache_info().currsize:
            shutil.rmtree(environment(), ignore_errors=True)
