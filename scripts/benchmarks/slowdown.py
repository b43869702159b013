"""Slows a running server by a known share, for `scripts/bench --check-method`.

A companion process runs on the server's CPUs, and counts as a part of the server. It spins for 1 ms for every 9 ms of
CPU time that the server uses, so the two together answer a tenth fewer requests per CPU-second. It sleeps on the
server's CPU clock, and therefore never wakes up while the server is idle.
"""

import ctypes
import os
import sys
import time

from benchmarks.testbed import Server, Testbed, announced, cpu_clock, cpu_seconds

# The share of the requests per CPU-second that a slowed server loses.
SHARE = 0.1
# The companion catches up whenever the server has used this much CPU time.
STEP_NANOSECONDS = 2_000_000


def attach(bed: Testbed, server: Server) -> None:
    command = [sys.executable, "-B", "-m", "benchmarks.slowdown", *server.pids()]
    companion = bed.spawn(command, bed.cpus, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)})
    announced(companion, "READY")
    server.processes.append(companion)


def accompany(pids: list[int]) -> None:
    """Spins in proportion to the CPU time of all `pids`, until the first of them has exited."""
    sleep = ctypes.CDLL(None).clock_nanosleep
    step = (ctypes.c_long * 2)(0, STEP_NANOSECONDS)
    own_start = time.process_time()
    server_start = sum(map(cpu_seconds, pids))
    print("READY", flush=True)
    while sleep(cpu_clock(pids[0]), 0, step, None) == 0:
        due = (sum(map(cpu_seconds, pids)) - server_start) * SHARE / (1 - SHARE)
        while time.process_time() - own_start < due:
            pass


if __name__ == "__main__":
    accompany(list(map(int, sys.argv[1:])))
