"""The programs fall back to epoll where io_uring is unavailable, unless RINGWISE_IO forbids that."""

import errno
import os
import resource
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
import redis
from support import without_io_uring
from support.ports import address
from support.process_tree import descendants
from support.processes import Process, ready
from support.programs import DHT, ROOT, WAVES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from support.without_io_uring import EPOLL_PWAIT2, IO_URING_SETUP, refuse

from common import sample

UNDER_FILTER = [sys.executable, "-P", without_io_uring.__file__]

OBSTACLES = {
    "seccomp filter": lambda: refuse(IO_URING_SETUP, errno.EPERM),
    "not supported": lambda: [refuse(call, errno.ENOSYS) for call in (IO_URING_SETUP, EPOLL_PWAIT2)],
    "locked memory": lambda: resource.setrlimit(resource.RLIMIT_MEMLOCK, (65536, 65536)),
}


def run(*words):
    return subprocess.run(
        [*UNDER_FILTER, *words], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False
    )


@pytest.mark.io_uring
@pytest.mark.parametrize("cause", OBSTACLES)
def test_a_server_names_the_cause_and_keeps_synced_writes(cause, tmp_path, monkeypatch):
    monkeypatch.delenv("RINGWISE_IO", raising=False)
    # Root could raise its limit on locked memory again.
    prefix = ["setpriv", "--bounding-set=-sys_resource"] if os.geteuid() == 0 else []
    command = [*prefix, DHT, "serve", "--port", "0", "--data", tmp_path, "--durability", "sync"]
    for start in (1, 2):
        with Process(command, stdout=subprocess.PIPE, text=True, preexec_fn=OBSTACLES[cause]) as server, server.stdout:
            ports = ready(server, "dht")
            with redis.Redis(*address(ports["resp"])) as client:
                assert client.append("key", "v" * 1_000_000) == start * 1_000_000
                assert client.get("key") == b"v" * start * 1_000_000
            with urllib.request.urlopen(f"http://{ports['metrics']}/metrics") as response:
                gauges = [line for line in response if b"reactor_epoll_cores" in line and not line.startswith(b"#")]
            assert {int(gauge.split()[-1]) for gauge in gauges} == {1}
            [warning] = [line for line in server.logged().splitlines() if "using epoll" in line]
            assert cause in warning


def test_a_demand_for_io_uring_prevents_the_fallback():
    assert "ok    io_uring: forbidden" in run(DHT, "doctor").stdout
    assert "lacks io_uring: forbidden" in run("env", "RINGWISE_IO=uring", DHT, "doctor").stdout
    assert run("env", "RINGWISE_IO=uring", DHT, "serve", "--port", "0").returncode == 3
    assert run("env", "RINGWISE_IO=kqueue", DHT, "serve", "--port", "0").returncode == 2


def uses_epoll(pid):
    return any("eventpoll" in os.path.realpath(path) for path in Path(f"/proc/{pid}/fd").iterdir())


def test_child_nodes_inherit_a_demand_for_epoll(monkeypatch):
    monkeypatch.setenv("RINGWISE_IO", "epoll")
    command = [WAVES, "up", "--port", "0", "--units", "3", "--processes"]
    with Process(command, stdout=subprocess.PIPE, text=True) as server, server.stdout:
        ready(server, "waves")
        until(lambda: sum(map(uses_epoll, descendants(server.pid))) == 3, "three nodes to use epoll")


@pytest.mark.timeout(1200)  # Each of the inner tests has the usual timeout.
@pytest.mark.parametrize(
    "selection", [sample.TESTS, pytest.param(["-m", "quick"], marks=pytest.mark.extended)], ids=["sample", "quick"]
)
def test_every_program_passes_its_tests(selection, tmp_path):
    command = [*UNDER_FILTER, sys.executable, "-m", "pytest", *selection, "--basetemp", tmp_path]
    assert Process(command, cwd=ROOT).wait() == 0
