"""`--cores 8` is the CPU with that number. Every program says so, and names the option for eight CPUs."""

import os
import subprocess
import sys

import pytest
from dht.server import Server
from support.processes import Process, ready, stop
from support.programs import LOADGEN, PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

SERVERS = [
    "dht serve",
    "balancer serve --admin-port 0 --replicas 1",
    f"faas serve --store memory --workers 1 --allow-unrestricted --python {sys.executable}",
    "scheduler up --workers 1 --data data",
    "waves up --units 2",
]
WARNING = "using only one core, on CPU 8; "
ADVICE = "for 8 CPUs, use --cores 0-7"


def start(command, folder, cpus, **variables):
    program, *words = command.split()
    env = os.environ | {"RINGWISE_TEST_CPUS": str(cpus), **variables}
    return Process([PROGRAMS / program, *words], cwd=folder, env=env, stdout=subprocess.PIPE, text=True)


def log_of(command, folder, **variables):
    with start(f"{command} --port 0", folder, 16, **variables) as server, server.stdout:
        ready(server, command.split()[0])
        stop(server)
        return server.logged()


@pytest.mark.parametrize("command", SERVERS, ids=lambda command: command.split()[0])
def test_a_server_explains_a_single_number(command, tmp_path):
    # The test does not wait for READY, because the nodes of `scheduler up` see only the real CPUs.
    with start(f"{command} --port 0 --cores 8", tmp_path, 16) as server, server.stdout:
        until(lambda: WARNING in server.logged() and ADVICE in server.logged(), "the warning")
    (tmp_path / "small").mkdir()
    with start(f"{command} --port 0 --cores 8", tmp_path / "small", 8) as server, server.stdout:
        assert server.wait(WAIT_SECONDS_MAX) == 2
        assert "core 8 is not available" in server.logged() and ADVICE in server.logged()
        assert WARNING not in server.logged()


def test_the_environment_and_the_file_get_the_same_warning(tmp_path):
    (tmp_path / "dht.toml").write_text("cores = 8\n")
    assert ADVICE in log_of("dht serve --config dht.toml", tmp_path)
    assert ADVICE in log_of("dht serve", tmp_path, RINGWISE_CORES="8")


@pytest.mark.parametrize("cores", ["0", "1", "8-9"])
def test_a_list_that_cannot_be_a_larger_count_gets_no_warning(cores, tmp_path):
    assert "not a count" not in log_of(f"dht serve --cores {cores}", tmp_path)


def test_a_small_machine_is_advised_to_use_the_cpus_that_it_has(tmp_path):
    with start("dht serve --port 0 --cores 8", tmp_path, 4) as server, server.stdout:
        assert server.wait(WAIT_SECONDS_MAX) == 2
        assert "for all available CPUs (4), use --cores 0-3" in server.logged()


def test_a_worker_names_its_number_of_slots(tmp_path):
    command = f"faas worker 1 unix:{tmp_path}/absent --cores 8 --allow-unrestricted --python {sys.executable}"
    with start(command, tmp_path, 16) as worker, worker.stdout:
        until(lambda: "`faas worker 8`" in worker.logged(), "the warning")


def test_the_load_generator_explains_a_single_number():
    with Server() as server:
        command = [LOADGEN, "run", f"resp://{server.keys['resp']}", "-c", 1, "-k", 10, "-n", 10, "--cores", 8]
        generator = Process(command, env=os.environ | {"RINGWISE_TEST_CPUS": "16"})
        assert generator.wait(WAIT_SECONDS_MAX) == 0
        assert WARNING in generator.logged() and ADVICE in generator.logged()
