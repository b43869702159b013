"""Gives each program real work on a machine that pretends to have many CPUs.

Each workload starts its program with the prefix `under`, checks the results of its work, and yields the idle process.
"""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

import redis
from balancer.server import Balancer
from dht.server import Server
from faas.server import Faas
from library.test_bank import Bank
from support.processes import stop
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from waves.server import Waves

REQUESTS = 1024


def machine(cpus, driver="auto", files="1024:"):
    """Returns the prefix for a machine with the usual limits, which root cannot exceed either."""
    unprivileged = ["setpriv", "--bounding-set=-sys_resource,-ipc_lock"] if os.geteuid() == 0 else []
    limits = ["prlimit", f"--nofile={files}", f"--memlock={8 << 20}"]
    return [*limits, *unprivileged, "env", f"RINGWISE_TEST_CPUS={cpus}", f"RINGWISE_IO={driver}"]


def number(path, field):
    return int(re.search(rf"^{field}:\s+(\d+)", Path(path).read_text(), re.MULTILINE)[1])


def core_sleeps(process):
    """Returns the number of voluntary context switches of each core."""
    sleeps = {}
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        # The threads of pools come and go.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if core := re.fullmatch(r"\w+-(\d+)\n", (thread / "comm").read_text()):
                sleeps.setdefault(int(core[1]), number(thread / "status", "voluntary_ctxt_switches"))
    return [sleeps[core] for core in sorted(sleeps)]


def load(under, url, *options):
    options = [*options, "-c", "128", "-n", str(REQUESTS), "--timeout", f"{WAIT_SECONDS_MAX}s", "--json"]
    result = json.loads(subprocess.check_output([*under, LOADGEN, "run", url, *options], timeout=WAIT_SECONDS_MAX))
    assert (result["requests"], result["errors"]) == (REQUESTS, {})


@contextlib.contextmanager
def dht(under, folder):
    server = Server("--data", folder, "--durability", "sync", "--spread", "always", under=under).start()
    values = {f"kept:{index}": b"%d" % index for index in range(REQUESTS)}
    with redis.Redis(*server.resp, socket_timeout=WAIT_SECONDS_MAX) as client:
        client.mset(values)
        assert client.eval("return #redis.call('KEYS', '*')", 0) == len(values)
    server.kill()
    with server, redis.Redis(*server.resp, socket_timeout=WAIT_SECONDS_MAX) as client:
        load(under, f"redis://{server.keys['resp']}", "--keys", "256")
        assert client.mget(values) == list(values.values())
        yield server.process


@contextlib.contextmanager
def balancer(under, folder):
    with Balancer(under=under, folder=folder) as server:
        server.settled(3)
        load(under, f"{server.site}/home")
        yield server.process
        server.upgrade()
        assert server.ask("GET", "/home")[0] == 200


@contextlib.contextmanager
def faas(under, folder):
    server = Faas("--data", folder, "--workers", 2, mode="local", store=None)
    server.command[:0] = under
    function = server.start().register(abs)
    # The keys spread the tasks over the cores.
    tasks = [server.execute(function, -index, headers={"Idempotency-Key": str(index)}) for index in range(100)]
    server.stop()
    with server:
        assert [server.result(task)[1] for task in tasks] == list(range(100))
        yield server.process


@contextlib.contextmanager
def waves(under, _folder):
    with Waves("--balancer", "none", "--edge-timeout", "30s", under=under) as network:
        assert network.get("/finn_ws")["status"] == "success"
        until(lambda: set(network.loads()) == {1}, "a task on every unit")
        yield network.process


@contextlib.contextmanager
def bank(under, folder):
    server = Bank(folder, 1, under=under)
    for transfer in range(50):
        server.pay(transfer)
    server.kill_and_restart(0)
    assert server.history("bob") == [("alice", 1)] * 50
    yield server.processes[0]
    stop(server.processes[0])


WORKLOADS = {workload.__name__: workload for workload in (dht, balancer, faas, waves, bank)}
