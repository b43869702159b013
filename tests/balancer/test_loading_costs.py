"""Checks that loading a configuration takes instructions in proportion to its size.

The total would hide a quadratic step at sizes that Callgrind can run quickly, so each function is compared on its own.
"""

import collections
import fnmatch
import os
import re
import subprocess
import sys

import pytest
from support import without_io_uring
from support.ports import address
from support.processes import Process, ready
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX

from balancer import large_files
from balancer.routed import fetch

CALLGRIND = ["valgrind", "-q", "--tool=callgrind", "--callgrind-out-file=counts.%p", "--compress-strings=no"]
CALLGRIND += ["--vgdb=no", "--fair-sched=yes", "--child-silent-after-fork=yes"]
# Valgrind runs no other thread while a core sleeps in io_uring, so a reload would never end.
ON_EPOLL = [sys.executable, "-P", without_io_uring.__file__]
# The work of timers depends on how long a run takes, so only the main thread and the cores' loading are counted.
# The asterisks match the generic arguments of the methods.
SERVICE = "<balancer::http2::layer::Http2<balancer::service::Balancer> as machine::service::Service>"
LOADING = ["ringwise_balancer::main", f"{SERVICE}::start::<*>", f"{SERVICE}::on_reload::<*>"]
WITHOUT_TIMERS = [f"--toggle-collect={function}" for function in LOADING]
SMALL, LARGE = 6, 24
# Linear work grows 4 times, and quadratic work 16 times. Sorting and searching trees lie between.
GROWTH_MAX = 10
# A function is ignored if it takes less than this for each pair of entries.
INSTRUCTIONS_PER_PAIR_MIN = 10
OWN_FUNCTION = re.compile(r"<*(ringwise_balancer|balancer|cli|tls)::")


def instructions(file):
    """Returns the instructions of each of our functions, including those of the functions that it calls."""
    counts = collections.Counter()
    function = ""
    for line in file.read_text().splitlines():
        if line.startswith("fn="):
            function = line[3:]
        elif line[:1] in "0123456789+-*" and " " in line and OWN_FUNCTION.match(function):
            counts[function] += int(line.split()[1])
    return counts


def check(folder, env):
    with Process([*CALLGRIND, BALANCER, "check", "balancer.toml"], cwd=folder, env=env) as process:
        assert process.wait(4 * WAIT_SECONDS_MAX) == 0
    return process.pid


def start_and_reload(folder, env):
    options = ["--port", "0", "--admin-port", "0", "--cores", str(max(os.sched_getaffinity(0)))]
    command = [*ON_EPOLL, *CALLGRIND, *WITHOUT_TIMERS, BALANCER, "serve", "--config", "balancer.toml", *options]
    with Process(command, cwd=folder, env=env, stdout=subprocess.PIPE, text=True) as process:
        admin = address(ready(process, "balancer")["admin"])
        token = (folder / "writers").read_text().split()[0]
        assert fetch(admin, "/reload", {"Authorization": f"Bearer {token}"}, "POST").status == 200
        process.terminate()
        assert process.wait(WAIT_SECONDS_MAX) == 0
    return process.pid


@pytest.mark.parametrize("load", [check, start_and_reload])
def test_no_function_grows_faster_than_the_file(load, tmp_path):
    # A running balancer would check the health of the addresses for as long as it runs.
    kinds = [kind for kind in large_files.KINDS if load is check or kind is not large_files.addresses]

    def measure(count):
        folder = tmp_path / str(count)
        variables = large_files.write(folder, kinds, count)
        return instructions(folder / f"counts.{load(folder, os.environ | variables)}")

    small, large = measure(SMALL), measure(LARGE)
    assert len(small) > 100, "the functions must be recognized"
    if load is start_and_reload:
        for pattern in LOADING:
            assert any(small[name] for name in fnmatch.filter(small, pattern)), f"nothing was counted in {pattern}"
    faster = [
        f"{function}: {small[function]} and {count} instructions"
        for function, count in large.items()
        if count > GROWTH_MAX * small[function] + INSTRUCTIONS_PER_PAIR_MIN * LARGE**2
    ]
    assert not faster, "\n".join(faster)
