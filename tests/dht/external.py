"""Runs tests that need a process of their own, because of their language, their packages or their global state.

Such a test finds its dht in the environment, as `RESP=host:port` and `CORES=host:port,host:port`. It passes if it exits
with status 0.
"""

import os
import re
import sys
from pathlib import Path

from support.installs import TESTS, node_modules, python_with
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX

from dht.server import Server

# A test can contain several waits, and its own error message is more useful than a timeout here.
SECONDS_MAX = 5 * WAIT_SECONDS_MAX


def run_client(command: list, server: Server, host: str = "127.0.0.1", cwd: Path | None = None, **variables: object):
    """Runs a command that connects to `server` at the address `host`. `variables` are added to its environment."""
    addresses = [server.resp, *(server.cores if "cores" in server.keys else [])]
    resp, *cores = (f"{host}:{port}" for _, port in addresses)
    variables |= {"RESP": resp, "CORES": ",".join(cores), "PYTHONPATH": TESTS, "PYTHONUNBUFFERED": 1}
    with Process(command, cwd=cwd, env=os.environ | {name: str(value) for name, value in variables.items()}) as process:
        status = process.wait(None if "FULL" in variables else SECONDS_MAX)
    print(process.logged())
    assert status == 0


def functions_of(*scripts: str) -> list[str]:
    """Returns `script:function` for each `test_` function of Python or Node scripts, whose paths start at tests/."""
    found = []
    for script in scripts:
        names = re.findall(r"^(?:def | +async | +)(test_\w+)", (TESTS / script).read_text(), re.MULTILINE)
        assert names, f"{script} has no tests"
        found += [f"{script}:{name}" for name in names]
    return found


def run_function(function: str, server: Server, requirements: str | None = None, **variables: object) -> None:
    """Runs a result of `functions_of`. `requirements` is a file beside a Python script that lists its packages."""
    path, name = function.split(":")
    script = TESTS / path
    if script.suffix == ".js":
        command = ["node", script]
        variables |= {"NODE_PATH": node_modules(script.parent), "TEST": name}
    else:
        python = python_with(script.with_name(requirements)) if requirements else sys.executable
        # Job queues name a task after its module, so the script must be imported as its workers import it.
        command = [python, "-c", f"import {script.stem}; {script.stem}.{name}()"]
    run_client(command, server, cwd=script.parent, **variables)
