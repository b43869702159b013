"""Tests the installed `ringwise` Python package in a script, an interactive interpreter and a terminal."""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import termios
import time

import pytest
from support.ports import address
from support.processes import Process, first_line
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.package import SCRIPT, TABLE, client_environment
from faas.relay import MB, Relay


@pytest.fixture(scope="module")
def faas(package, stores):
    with package.served(stores.new()) as faas:
        yield faas


@pytest.fixture
def script(tmp_path):
    """Returns a function that writes a script with the given ending, and returns its path."""

    def write(text):
        (tmp_path / "script.py").write_text(SCRIPT + text)
        return tmp_path / "script.py"

    return write


def test_a_script(package, faas, script):
    text = "print(area(3), area.submit(3).result(), sum(client.map(area, range(10_000), progress=True)))\n"
    text += "print(table.submit(1000).result()['area'].sum())\n"
    done = package.run(faas.base, script(TABLE + text))
    assert (done.returncode, done.stdout.split()[:2]) == (0, ["28.274333882308138"] * 2), done
    assert re.fullmatch(r"area \[#{20}\] 10,000 of 10,000, [\d,]+/s, in .*\n", done.stderr), done
    done = package.run(faas.base, "-m", "ringwise")
    assert done.returncode == 0 and "answers at" in done.stdout, done


def test_an_interpreter(package, faas):
    typed = SCRIPT.replace("\n\ndef", "\ndef") + "area.submit(3).result()\n"
    done = package.run(faas.base, "-i", "-q", input=typed)
    assert "28.274333882308138" in done.stdout, done


def test_the_progress_bar_fits_the_terminal(package, faas, script):
    text = "import time\nfor _ in client.map(time.sleep, [0.02] * 100, progress=True): pass\n"
    ours, theirs = pty.openpty()
    columns = 50
    termios.tcsetwinsize(theirs, (24, columns))
    began = time.monotonic()
    process = Process([package.python, script(text)], env=client_environment(faas.base), stderr=theirs)
    os.close(theirs)
    shown = b""
    with contextlib.suppress(OSError):  # Reading a closed terminal raises OSError.
        while select.select([ours], [], [], WAIT_SECONDS_MAX)[0] and (more := os.read(ours, 4096)):
            shown += more
    os.close(ours)
    assert process.wait(WAIT_SECONDS_MAX) == 0, shown
    lines = shown.decode().rstrip("\r\n").split("\r")[1:]
    # The bar is drawn at most ten times a second, and once more at the end.
    assert 3 < len(lines) <= 10 * (time.monotonic() - began) + 2, lines
    assert all(len(line) < columns for line in lines), lines
    assert "100 of 100" in lines[-1] and any("left" in line for line in lines), lines


def test_an_exception_has_its_remote_traceback(package, faas, script):
    error = package.run(faas.base, script("area.submit('a word').result()\n")).stderr
    assert error.count("TypeError: can't multiply sequence by non-int of type 'float'") == 2, error
    assert "The above exception was the direct cause" in error and "in helper" in error, error


@pytest.mark.parametrize(
    "wait",
    [
        "list(client.map(time.sleep, [100] * 50))",
        "[client.submit(time.sleep, 100) for _ in 'abc'][0].result()",
        "list(concurrent.futures.as_completed([client.submit(time.sleep, 100) for _ in 'abc']))",
    ],
    ids=["map", "result", "as_completed"],
)
def test_an_interrupt_cancels_running_tasks(package, faas, script, wait):
    def tasks():
        return faas.get("/").json()["tasks"]

    text = f"import concurrent.futures, time\nprint(client.submit(abs, -1).result(), flush=True)\n{wait}\n"
    command = [package.python, script(text)]
    process = Process(command, env=client_environment(faas.base), stdout=subprocess.PIPE, text=True)
    assert first_line(process) == "1"
    until(lambda: tasks()["running"] == 2, "both slots to be busy")
    process.send_signal(signal.SIGINT)
    assert process.wait(WAIT_SECONDS_MAX) != 0 and process.logged().rstrip().endswith("KeyboardInterrupt")
    assert tasks()["running"] == tasks()["queued"] == 0


def test_an_array_is_uploaded_once_and_an_oversized_one_is_refused(package, faas, script):
    with Relay(address(faas.keys["http"])) as relay:
        url = relay.url.replace("tcp:", "http:")
        text = "import numpy\narray = numpy.ones(12_500_000)\n"
        text += "print(sum(client.map(lambda array, n: array.size + n, [array] * 50, range(50))))\n"
        done = package.run(url, script(text))
        assert (done.returncode, done.stdout) == (0, f"{50 * 12_500_000 + 1225}\n"), done
        sent = relay.returned
        assert 100 * MB < sent < 105 * MB
        done = package.run(url, script("import numpy\nclient.submit(len, numpy.ones(37_500_000)).result()\n"))
        assert "refuses an argument of 300,000,000 bytes" in done.stderr, done
        assert relay.returned - sent < 30 * MB
