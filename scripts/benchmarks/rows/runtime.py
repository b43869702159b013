"""The rows of the same async servers on Ringwise and on other runtimes. runtimes.py describes the servers."""

import os
from functools import partial

from support.waiting import until

from benchmarks import runtimes
from benchmarks.ratios import PER_CPU_SECOND, PER_SECOND, Sample
from benchmarks.setups import Setup, Special
from benchmarks.testbed import CLIENT_CPUS, Server, Testbed

TITLES = {"echo": "echo", "http": "hyper", "proxy": "TCP proxy"}


def program(bed: Testbed) -> str:
    return f"{bed.tools['runtime_bench']}/runtime_bench"


def start(bed: Testbed, name: str, workload: str) -> Server:
    if workload == "proxy" and not bed.origin:
        bed.origin = runtimes.built_in(program(bed), "tokio", "echo").start(bed, CLIENT_CPUS)
    contestant = runtimes.built_in(program(bed), name.lower(), workload)
    return contestant.start(bed, bed.cpus, bed.origin and bed.origin.port)


def closed_loop(bed: Testbed, server: Server, workload: str, connections: int = 1) -> Sample:
    sample = runtimes.apply_load(bed, program(bed), server, workload, bed.scaled(connections))
    # Closing the connections must not disturb the next measurement, and the next proxy needs the origin's descriptors.
    for each in filter(None, [server, bed.origin]):
        descriptors = f"/proc/{each.processes[0].pid}/fd"
        until(lambda path=descriptors: len(os.listdir(path)) < runtimes.SPARE_FILES, "the connections to close")
    return {unit: sample[unit] for unit in (PER_CPU_SECOND, PER_SECOND)}


def setup(workload: str) -> Setup:
    # A proxy needs two descriptors for each connection, and the limit is often 20,000.
    counts = 1, 50, 9900 if workload == "proxy" else 10_000
    rows = [
        Special(
            f"runtime-{workload}-{count}",
            f"{TITLES[workload]}, {count:,} connection{'s' * (count > 1)}",
            partial(closed_loop, workload=workload, connections=count),
            "",
        )
        for count in counts
    ]
    peers = [peer for peer in runtimes.PEERS if runtimes.exists(peer, workload)]
    start_server = partial(start, workload=workload)
    return Setup("one core", ["Ringwise", *peers], start_server, rows, has_one_core=True, tools="runtime_bench")


SETUPS = list(map(setup, runtimes.WORKLOADS))
