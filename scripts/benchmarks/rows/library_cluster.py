"""The rows of a key-value store on three nodes: the library's example `cluster`, etcd, and openraft on tokio.

Each acknowledges a write once two nodes have synced it, and takes a silent node for failed after a second. The peers have
one leader, to which all clients connect. Our clients are spread over the nodes, which forward most requests.
scripts/raft_bench has the server on openraft, and the client.
"""

import os
import subprocess
import time
from functools import partial

from support.processes import Process, resident
from support.resp import Wire
from support.waiting import until

from benchmarks.clients import Http
from benchmarks.loads import idle, rates
from benchmarks.ratios import MILLISECONDS, Sample
from benchmarks.runtimes import replies
from benchmarks.servers import etcd
from benchmarks.setups import Experiment, Row, Setup, SlowSpecial
from benchmarks.testbed import CLIENT_CPUS, DiskTimer, Server, Testbed, ask, await_start

NODES = range(3)
VALUES = {"small": 100, "large": 4096}


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


def is_leader(server: Server, port: int) -> bool:
    if server.scheme == "http":
        status = Http((server.host, port)).json("POST", "/v3/maintenance/status", {})
        return bool(status.get("leader") == status["header"]["member_id"])
    with Wire((server.host, port)) as wire:
        return bool(wire.ask("SET", "key", "value") == b"+OK\r\n")


def find_leader(server: Server) -> int:
    """Returns the port of the leader. Each of our nodes leads some partitions, so it is that of the first."""
    ports: list[int] = server.cluster
    return until(lambda: next((port for port in ports if is_leader(server, port)), None), "a leader")


def start_client(bed: Testbed, server: Server, ports: list[int]) -> Process:
    protocol = "etcd" if server.scheme == "http" else "redis"
    command = [f"{bed.tools['raft_bench']}/raft_bench", "client", protocol, *map(address, ports)]
    return bed.spawn(command, CLIENT_CPUS, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def three_nodes(bed: Testbed, name: str, partitions: int = 16) -> Server:
    if name == "etcd":
        server = etcd(bed, len(NODES))
    else:
        ports, peers = [bed.port() for _ in NODES], [address(bed.port()) for _ in NODES]
        ours = ["env", f"CLUSTER_KEY={os.urandom(16).hex()}", f"PARTITIONS={partitions}", bed.tools["cluster"]]
        commands = [
            [*ours, address(port), "data", node, ",".join(peers)]
            if name == "Ringwise"
            else [f"{bed.tools['raft_bench']}/raft_bench", "serve", node, address(port), *peers]
            for node, port in enumerate(ports)
        ]
        server = Server([bed.serve(command) for command in commands], ports[0], cluster=ports)
    if name == "Ringwise":
        for process, port in zip(server.processes, server.cluster, strict=True):
            await_start(process, partial(ask, (server.host, port), "CLUSTER", "SETTLED"))
    server.client = start_client(bed, server, server.cluster if name == "Ringwise" else [find_leader(server)])
    replies(server.client, "recover")
    return server


def writes(bed: Testbed, server: Server, clients: int, value_bytes: int) -> Sample:
    """The first write of each client is a warm-up, which also connects it."""
    assert server.client, "the client has not started"
    load = f"load {bed.scaled(clients)} {value_bytes}"
    replies(server.client, f"{load} 0")
    timer, began = DiskTimer(server), time.monotonic()
    count = replies(server.client, f"{load} {bed.seconds}")
    return rates(count, time.monotonic() - began, timer.seconds())


def failover(bed: Testbed, server: Server) -> Sample:
    """Kills the leader, and returns the time until the other nodes have stored 256 different keys."""
    leader = find_leader(server)
    client = start_client(bed, server, [port for port in server.cluster if port != leader])
    victim = server.processes.pop(server.cluster.index(leader))
    began = time.monotonic()
    victim.kill()
    replies(client, "recover")
    return {MILLISECONDS: 1000 * (time.monotonic() - began)}


def idle_nodes(bed: Testbed, server: Server) -> Sample:
    return idle(bed, server) | {"MiB on each node": sum(map(resident, server.processes)) / len(NODES) / 2**20}


def write_row(size: str, clients: int) -> Row:
    title = f"writes of {VALUES[size]:,} bytes, {clients:,} at a time"
    load = partial(writes, clients=clients, value_bytes=VALUES[size])
    return SlowSpecial(f"library-cluster-{size}-{clients}", title, load, "")


SETUPS = [
    Setup("three nodes", ["Ringwise", "etcd", "openraft"], three_nodes, tools="cluster raft_bench", rows=[
        *(write_row(size, clients) for size in VALUES for clients in (1, 50, 1000)),
        # This row must be the last of its set-up, because it kills a node.
        Experiment("library-cluster-failover", "failover after a kill", failover, ""),
    ]),
    *(Setup("three nodes", ["Ringwise"], partial(three_nodes, partitions=count), tools="cluster raft_bench", rows=[
        Experiment(f"library-cluster-idle-{count}", f"CPU time per second of {count:,} idle partitions", idle_nodes, ""),
    ]) for count in (16, 1000)),
]  # fmt: skip
