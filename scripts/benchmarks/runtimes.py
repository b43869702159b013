"""Compares an echo server, hyper, large transfers, a file server and a TCP proxy on Ringwise and on other runtimes.

Each measurement starts a new server on the first CPU. The client, and the server behind a proxy, use the upper
half of the CPUs. Each connection has one request in flight, an echo has 64 bytes, and every reply is verified.
A large transfer has 4 MiB, in reads and writes of 64 KiB, and runs on four connections. The file server opens,
reads and sends a cached file of 4 KiB or 4 MiB for each request, likewise on four connections.
In receive-exact, each runtime uses its own read_exact. In send-file, Ringwise and glommio use their send_file.

The table has medians. The ratio compares requests per CPU-second with the best runtime other than Ringwise. The memory
of an idle connection is the growth of the resident set from 50 busy connections to all, after one request on each.
"""

import argparse
import collections
import dataclasses
import os
import resource
import shlex
import statistics
import subprocess
import sys
import time
from typing import Any

from support.processes import Process, resident

from benchmarks import tools
from benchmarks.clients import output_of
from benchmarks.loads import rates
from benchmarks.ratios import PER_CPU_SECOND, PER_SECOND, Sample
from benchmarks.testbed import CLIENT_CPUS, CPUS, ClientTimer, CpuTimer, Server, Testbed, log_end

PEERS = ["tokio", "glommio", "monoio", "compio", "compio-multishot"]
RUNTIMES = ["ringwise", *PEERS]
BULK_WORKLOADS = ["receive", "receive-exact", "send", "bulk-proxy", "small-file", "large-file", "send-file"]
WORKLOADS = ["echo", "http", "proxy", *BULK_WORKLOADS]
# The server behind each proxy.
UPSTREAMS = {"proxy": "echo", "bulk-proxy": "send"}
BULK_CONNECTIONS = 4
WARM_UP_CONNECTIONS = 50
WARM_UP_SECONDS = 0.15
# The allocator takes memory in huge pages, so the growth of the resident set is meaningless for fewer connections.
MEMORY_CONNECTIONS_MIN = 5000
# The descriptors that a server may need besides its connections.
SPARE_FILES = 100


@dataclasses.dataclass
class Contestant:
    name: str
    # One of WORKLOADS, or "ping" for a server in the rows of "echo" that answers each line with +PONG.
    kind: str
    command: str

    @property
    def workload(self) -> str:
        return "echo" if self.kind == "ping" else self.kind

    def start(self, bed: Testbed, cpus: list[int], upstream: int | None = None) -> Server:
        port = bed.port()
        words = shlex.split(self.command.format(port=port, upstream=upstream, cpu=cpus[0]))
        # compio sometimes keeps its CPU busy after a load, until the next request arrives.
        return Server([bed.serve(words, port, cpus=cpus)], port, may_spin=self.name.startswith("compio"))


def exists(runtime: str, workload: str) -> bool:
    # compio's adapter for poll-based I/O has no multishot mode, and the pool of that mode suits only short messages.
    return runtime != "compio-multishot" or workload in ("echo", "proxy")


def built_in(program: str, runtime: str, workload: str) -> Contestant:
    upstream = "127.0.0.1:{upstream}" if workload in UPSTREAMS else ""
    return Contestant(runtime, workload, f"{shlex.quote(program)} {runtime} {workload} 127.0.0.1:{{port}} {upstream}")


def replies(client: Process, command: str) -> int:
    print(command, file=client.stdin, flush=True)
    line = output_of(client).readline()
    assert line, log_end(client)
    return int(line)


def start(bed: Testbed, program: str, contestant: Contestant) -> Server:
    """Starts a contestant. Each proxy has its own origin, because one process cannot hold the connections of all."""
    behind = UPSTREAMS.get(contestant.kind)
    origin = built_in(program, "tokio", behind).start(bed, CLIENT_CPUS) if behind else None
    server = contestant.start(bed, bed.cpus, origin.port if origin else None)
    server.origin = origin
    return server


def connect(bed: Testbed, program: str, server: Server, kind: str, connections: int) -> float:
    """Starts `server.client`, and returns the server's memory per idle connection."""
    words = [program, "client", UPSTREAMS.get(kind, kind), f"127.0.0.1:{server.port}"]
    server.client = bed.spawn(words, CLIENT_CPUS, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    replies(server.client, f"open {min(connections, WARM_UP_CONNECTIONS)}")
    replies(server.client, f"load {WARM_UP_SECONDS}")
    before = resident(server.processes[0])
    added = replies(server.client, f"open {connections}")
    growth: int = resident(server.processes[0]) - before
    return growth / max(added, 1)


def apply_load(bed: Testbed, server: Server, kind: str) -> Sample:
    assert server.client, "the client has not connected"
    # One request on all connections at once lets the server's queues grow before the measurement.
    replies(server.client, "load 0")
    client_timer = ClientTimer(bed, server) if kind in BULK_WORKLOADS else None
    timer = CpuTimer(server)
    began = time.monotonic()
    count = replies(server.client, f"load {bed.seconds}")
    return rates(count, time.monotonic() - began, timer.seconds(), client_timer)


def measure(bed: Testbed, program: str, contestant: Contestant, connections: int) -> Sample:
    server = start(bed, program, contestant)
    idle = connect(bed, program, server, contestant.kind, connections)
    return apply_load(bed, server, contestant.kind) | {"idle": idle, "resident": resident(server.processes[0])}


def print_table(results: dict[tuple[str, int], dict[str, list[dict[str, Any]]]]) -> None:
    print(
        "| server | connections | runtime | requests per second | per CPU-second | range | ratio "
        "| bytes per idle connection | MiB after the load |\n|---|--:|---|--:|--:|--:|--:|--:|--:|"
    )
    for (workload, connections), row in results.items():
        medians = {
            name: {key: statistics.median(sample[key] for sample in samples) for key in samples[0]}
            for name, samples in row.items()
        }
        best = max((medians[name][PER_CPU_SECOND] for name in row if name in PEERS), default=None)
        for name, median in medians.items():
            measured = [sample[PER_CPU_SECOND] for sample in row[name]]
            ratio = f"{median[PER_CPU_SECOND] / best:.2f}" if best else ""
            idle = f"{median['idle']:,.0f}" if connections >= MEMORY_CONNECTIONS_MIN else ""
            print(
                f"| {workload:10} | {connections:6,} | {name:16} | {median[PER_SECOND]:7,.0f} "
                f"| {median[PER_CPU_SECOND]:7,.0f} "
                f"| {min(measured):7,.0f} to {max(measured):7,.0f} | {ratio} | {idle:>6} | {median['resident'] / 2**20:3.0f} |"
            )


def fitted(workload: str, connections: int) -> int:
    """Returns as many of the connections as the limit on descriptors allows."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    possible = (files - SPARE_FILES) // (2 if workload == "proxy" else 1)
    if possible < connections:
        print(f"With {files:,} descriptors, {workload} gets {possible:,} connections instead of {connections:,}.\n")
    return min(connections, possible)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "scripts/runtime_bench/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--servers", nargs="+", choices=WORKLOADS, default=WORKLOADS)
    add("--runtimes", nargs="+", choices=RUNTIMES, default=RUNTIMES)
    add("--connections", nargs="+", type=int, default=[1, 50, 10_000], help="default: 1 50 10000")
    add("--rounds", type=int, default=3, help="default: %(default)s")
    add("--seconds", type=float, default=0.8, help="the length of one measurement; default: %(default)s")
    add("--program", type=os.path.abspath, help="uses this runtime_bench instead of building one")
    add(
        "--external", nargs=3, action="append", default=[], metavar=("NAME", "KIND", "COMMAND"),
        help="adds a server on 127.0.0.1. KIND is echo, http, proxy, or ping for an echo server that answers each line "
        "with +PONG. COMMAND needs absolute paths, and may contain {port}, {cpu} and the port {upstream}",
    )  # fmt: skip
    options = parser.parse_args()
    if min(options.rounds, options.seconds, *options.connections) <= 0:
        parser.error("--rounds, --seconds and --connections must be positive")
    if any(name in RUNTIMES or kind not in [*WORKLOADS, "ping"] for name, kind, _ in options.external):
        parser.error("--external needs a name of its own, and the kind echo, ping, http or proxy")
    return options


def main() -> None:
    options = parse_options()
    program = options.program or f"{tools.find_crate('runtime_bench', may_install=True)}/runtime_bench"
    contestants = [
        built_in(program, runtime, workload)
        for runtime in options.runtimes
        for workload in WORKLOADS
        if exists(runtime, workload)
    ] + [Contestant(*words) for words in options.external]
    rows = [
        (workload, fitted(workload, count))
        for workload in options.servers
        for count in ([BULK_CONNECTIONS] if workload in BULK_WORKLOADS else options.connections)
    ]
    results: dict[tuple[str, int], Any] = {row: collections.defaultdict(list) for row in rows}
    failures = []
    for index in range(options.rounds):
        for (workload, connections), row in results.items():
            print(f"round {index + 1}: {workload} at {connections:,}", file=sys.stderr)
            order = [each for each in contestants if each.workload == workload]
            for contestant in reversed(order) if index % 2 else order:
                try:
                    with Testbed({}, CPUS[:1], options.seconds) as bed:
                        sample = measure(bed, program, contestant, connections)
                    row[contestant.name].append(sample)
                except (AssertionError, OSError) as error:
                    failures.append(f"failed: {contestant.name}, {workload} at {connections:,}: {error}")
    print_table(results)
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
