"""The rows of the same async servers on Ringwise and on other runtimes. runtimes.py describes the servers."""

import os
from functools import partial

from support.waiting import until

from benchmarks import runtimes
from benchmarks.ratios import PER_CPU_SECOND, PER_SECOND, Sample
from benchmarks.setups import Setup, Special
from benchmarks.testbed import CLIENT_CPUS, Server, Testbed

TITLES = {
    "echo": "echo",
    "http": "hyper",
    "proxy": "TCP proxy",
    "receive": "receiving 4 MiB",
    "send": "sending 4 MiB",
    "bulk-proxy": "TCP proxy of 4 MiB",
    "small-file": "sending a file of 4 KiB",
    "large-file": "sending a file of 4 MiB",
}


def program(bed: Testbed) -> str:
    return f"{bed.tools['runtime_bench']}/runtime_bench"


def start(bed: Testbed, name: str, workload: str) -> Server:
    if workload in runtimes.UPSTREAMS and not bed.origin:
        bed.origin = runtimes.built_in(program(bed), "tokio", runtimes.UPSTREAMS[workload]).start(bed, CLIENT_CPUS)
    contestant = runtimes.built_in(program(bed), name.lower(), workload)
    return contestant.start(bed, bed.cpus, bed.origin.port if bed.origin else None)


def closed_loop(bed: Testbed, server: Server, workload: str, connections: int = 1) -> Sample:
    sample = runtimes.apply_load(bed, program(bed), server, workload, bed.scaled(connections))
    if workload in runtimes.UPSTREAMS:
        # Some proxies keep their connections to the origin after a client's reset.
        server.processes[0].kill_tree()
    # Closing the connections must not disturb the next measurement.
    descriptors = f"/proc/{(bed.origin or server).processes[0].pid}/fd"
    until(lambda: len(os.listdir(descriptors)) < runtimes.SPARE_FILES, "the connections to close")
    return {unit: sample[unit] for unit in (PER_CPU_SECOND, PER_SECOND)}


def setup(workload: str, count: int) -> Setup:
    """Each row has its own set-up, because a proxy is killed after its load."""
    title = f"{TITLES[workload]}, {count:,} connection{'s' * (count > 1)}"
    load = partial(closed_loop, workload=workload, connections=count)
    row = Special(f"runtime-{workload}-{count}", title, load, "", has_profile=workload not in runtimes.UPSTREAMS)
    peers = [peer for peer in runtimes.PEERS if runtimes.exists(peer, workload)]
    start_server = partial(start, workload=workload)
    return Setup("one core", ["Ringwise", *peers], start_server, [row], has_one_core=True, tools="runtime_bench")


def connection_counts(workload: str) -> list[int]:
    if workload in runtimes.BULK_WORKLOADS:
        return [runtimes.BULK_CONNECTIONS]
    # A proxy needs two descriptors for each connection, and the limit is often 20,000.
    return [1, 50, 9900 if workload == "proxy" else 10_000]


SETUPS = [setup(workload, count) for workload in runtimes.WORKLOADS for count in connection_counts(workload)]
