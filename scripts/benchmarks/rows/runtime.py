"""The rows of the same async servers on Ringwise and on other runtimes. runtimes.py describes the servers."""

from functools import partial

from benchmarks import runtimes
from benchmarks.ratios import Sample
from benchmarks.setups import LONG_TURN_SECONDS, TURN_SECONDS, Setup, Special
from benchmarks.testbed import Server, Testbed

# With more connections than this, a short turn would end before each has sent its second request.
SHORT_TURN_CONNECTIONS_MAX = 1000
TITLES = {
    "echo": "echo",
    "http": "hyper",
    "proxy": "TCP proxy",
    "receive": "receiving 4 MiB",
    "receive-exact": "receiving 4 MiB with a known length",
    "send": "sending 4 MiB",
    "bulk-proxy": "TCP proxy of 4 MiB",
    "small-file": "sending a file of 4 KiB",
    "large-file": "sending a file of 4 MiB",
    "send-file": "a file of 4 MiB with send_file",
}


def client_program(bed: Testbed) -> str:
    """Returns the program of the client, and of the server behind a proxy."""
    return f"{(bed.tools | bed.replaced_tools)['runtime_bench']}/runtime_bench"


def start(bed: Testbed, name: str, workload: str) -> Server:
    program = f"{bed.tools['runtime_bench']}/runtime_bench"
    contestant = runtimes.built_in(program, name.lower().replace(" ", "-"), workload)
    return runtimes.start(bed, client_program(bed), contestant)


def closed_loop(bed: Testbed, server: Server, workload: str, connections: int = 1) -> Sample:
    if not server.client:
        runtimes.connect(bed, client_program(bed), server, workload, bed.scaled(connections))
    return runtimes.apply_load(bed, server, workload)


def setup(workload: str, count: int) -> Setup:
    """Each row has its own set-up, because its connections stay open until the end of the round."""
    title = f"{TITLES[workload]}, {count:,} connection{'s' * (count > 1)}"
    load = partial(closed_loop, workload=workload, connections=count)
    row = Special(f"runtime-{workload}-{count}", title, load, "", has_profile=workload not in runtimes.UPSTREAMS)
    row.turn_seconds = LONG_TURN_SECONDS if count > SHORT_TURN_CONNECTIONS_MAX else TURN_SECONDS
    peers = [peer for peer in runtimes.PEERS if runtimes.exists(peer, workload)]
    start_server = partial(start, workload=workload)
    return Setup("one core", ["Ringwise", *peers], start_server, [row], has_one_core=True, tools="runtime_bench")


def connection_counts(workload: str) -> list[int]:
    if workload in runtimes.BULK_WORKLOADS:
        return [runtimes.BULK_CONNECTIONS]
    # A proxy needs two descriptors for each connection, and the limit is often 20,000.
    return [1, 50, 9900 if workload == "proxy" else 10_000]


SETUPS = [setup(workload, count) for workload in runtimes.WORKLOADS for count in connection_counts(workload)]
