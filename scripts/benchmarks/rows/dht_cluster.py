"""The rows of several nodes of dht: replicated writes, failover and moving keys to a new shard."""

import json
import random
import signal
import time
from functools import partial

from support.waiting import until

from benchmarks.clients import (
    CLIENT_SECONDS_MAX,
    checked_report,
    interrupt,
    run_loadgen,
    start_benchmark,
    start_client,
    start_loadgen,
)
from benchmarks.clusters import THREE, Dht, Valkey
from benchmarks.loads import WARM_UP_SECONDS, fill, latency_ms, rates
from benchmarks.ratios import MILLISECONDS, Sample
from benchmarks.setups import Experiment, Setup, Slow, Undivided
from benchmarks.testbed import CPUS, CpuTimer, Server, Testbed, announced, ask, await_start

# loadgen reports a gap between writes only if the gap is at least this long. If loadgen reports no gap for a round,
# this value is used as the round's result.
GAP_SECONDS_MIN = 0.003
APPEND_OPTIONS = f"--sentinel mymaster --rate 2k --timeout 100ms --outage {GAP_SECONDS_MIN * 1000:.0f}ms"
# The fault lasts this much longer than the election, so that the clients find the new leader before the fault ends.
LINGER_SECONDS = 0.4
SHARDS = ["first", "second", "third"]


def server_of(cluster: Dht | Valkey, node: int, scheme: str = "redis") -> Server:
    host, port = cluster.addresses[node]
    return Server(list(cluster.processes.values()), port, scheme, host, cluster=cluster)


def three_nodes(bed: Testbed, name: str) -> Server:
    cluster = (Dht if name == "dht" else Valkey)(bed)
    cluster.form()
    return server_of(cluster, cluster.settle())


def replicated_writes(bed: Testbed, server: Server, depth: int) -> Sample:
    """Writes new keys with valkey-benchmark, because loadgen cannot send WAITAOF.

    At the end of a load, Valkey can stall for a second while its last clients wait in WAITAOF. To exclude that stall,
    the rate is computed from two DBSIZE readings that are taken while the load is still running.
    """
    batch = [f"SET {depth}:__rand_int__ {'x' * 32}"] * depth + ["WAITAOF 1 1 0"] * isinstance(server.cluster, Valkey)
    options = f"-c 50 -n 2000000000 -r 2000000000 -- {' ; '.join(batch)}"
    timer, initial = CpuTimer(server), ask(server.address, "DBSIZE")
    client = start_benchmark(bed, server, options)
    until(lambda: client.poll() is not None or ask(server.address, "DBSIZE") > initial, "the first write")
    readings = []
    for seconds in WARM_UP_SECONDS, 2 * bed.seconds:
        time.sleep(seconds)
        readings.append((ask(server.address, "DBSIZE"), time.monotonic(), timer.seconds()))
    assert client.poll() is None, f"valkey-benchmark has failed: {client.logged()}"
    client.kill_tree()
    return rates(*(after - before for before, after in zip(*readings, strict=True)))


def failover(bed: Testbed, server: Server, number: signal.Signals) -> Sample:
    """Ends the leader with a signal while loadgen writes. Returns the longest gap between acknowledged writes."""
    cluster = server.cluster
    url = "redis://" + ",".join("{}:{}".format(*address) for address in cluster.sentinels.values())
    loadgen = start_client(bed, [bed.tools["loadgen"], "append", url, "--json", *APPEND_OPTIONS.split()], CPUS)
    announced(loadgen, "running")
    cluster.settle()
    # The delay is random, so that the fault does not always occur at the same point of the servers' timer cycles.
    time.sleep(random.uniform(0.2, 0.4))
    leader = cluster.leader(THREE)
    start = time.time()
    cluster.kill(leader, number)
    cluster.leader(tuple(node for node in THREE if node != leader))
    time.sleep(LINGER_SECONDS)
    end = time.time()
    cluster.start(leader)
    cluster.settle()
    report = json.loads(interrupt(loadgen))
    gaps = [gap for gap in report["outages"] if start - gap["seconds"] < gap["start_unix"] < end]
    assert all(gap["recovered"] for gap in gaps), f"writes never resumed after the fault: {gaps}"
    # Valkey replicates asynchronously, and may lose acknowledged writes.
    assert isinstance(cluster, Valkey) or report["verdict"] == "strictly_serializable", report
    return {MILLISECONDS: 1000 * max((gap["seconds"] for gap in gaps), default=GAP_SECONDS_MIN)}


def add_shard(cluster: Dht, name: str) -> None:
    """Starts three nodes on one CPU, and waits until all shards have a leader and their voters."""
    index = SHARDS.index(name)
    for node in THREE:
        cluster.add(3 * index + node, "--shard", name, "--cores", CPUS[index % len(CPUS)])

    def are_healthy() -> bool:
        shards = cluster.query(1, "SHARDING", "STATUS")["shards"]
        return sum(bool(shard["leader"] and shard["tolerated_failures"]) for shard in shards) == index + 1

    until(are_healthy, "all shards to be healthy")


def rebalance(cluster: Dht) -> None:
    plan = cluster.query(1, "SHARDING", "REBALANCE", "CONFIRM")

    def has_ended() -> bool:
        last = cluster.query(1, "SHARDING", "STATUS")["last_operation"]
        return bool(last and last["id"] >= (plan["id"] or 0))

    until(has_ended, "the end of the move", CLIENT_SECONDS_MAX)


def two_shards_and_an_empty_one(bed: Testbed, _name: str) -> Server:
    cluster = Dht(bed)
    for name in SHARDS[:2]:
        add_shard(cluster, name)
    rebalance(cluster)
    add_shard(cluster, SHARDS[2])
    return server_of(cluster, 1, "resp-cluster")


def migration(bed: Testbed, server: Server, keys: int = 10_000_000, rate: int = 5000) -> Sample:
    """Measures the latency of an open loop, first in a quiet cluster, then while a third of the keys moves."""
    keys, nodes = bed.scaled(keys), server.cluster.addresses.values()
    fill(bed, server, keys)
    until(lambda: all(b"bgsave_in_progress:0" in ask(at, "INFO") for at in nodes), "the snapshots", CLIENT_SECONDS_MAX)
    options = f"--keys {keys} --connections 100 --rate {rate} --timeout 60s --duration".split()
    before, _ = run_loadgen(bed, server.url(), [*options, f"{10_000 * bed.seconds:.0f}ms"])
    loadgen = start_loadgen(bed, server.url(), [*options, f"{CLIENT_SECONDS_MAX}s"])
    await_start(loadgen, lambda: any(ask(at, "CLIENT", "LIST").count(b"\n") > 10 for at in nodes))
    start = time.monotonic()
    rebalance(server.cluster)
    sample = {"duration of the move, s": time.monotonic() - start}
    for phase, report in {"before": before, "during": checked_report(interrupt(loadgen))}.items():
        sample |= {f"{name} {phase} the move, ms": latency_ms(report, name) for name in ("p50", "p99", "max")}
    assert ask(server.address, "DBSIZE") == keys, "the number of keys has changed"
    return sample


SETUPS = [
    Setup("three nodes", ["dht", "Valkey"], three_nodes, [
        Slow("dht-replicated-set", "SET", partial(replicated_writes, depth=1), "valkey-benchmark"),
        Slow("dht-replicated-set16", "SET, depth 16", partial(replicated_writes, depth=16), "valkey-benchmark"),
        # These rows must be the last of their set-up, because they replace the leader.
        Undivided("dht-failover", "failover (Sentinel waits 1 s)", partial(failover, number=signal.SIGKILL),
                  has_profile=False),
        Experiment("dht-handover", "failover after SIGTERM", partial(failover, number=signal.SIGTERM)),
    ]),
    Setup("three shards", ["dht"], two_shards_and_an_empty_one, [
        Experiment("dht-migration", "a third of 10 million keys moves", migration),
    ]),
]  # fmt: skip
