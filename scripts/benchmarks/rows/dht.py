"""The rows of a single node of dht: GET and SET, memory, job queues and idle cost."""

import contextlib
import itertools
import math
import os
import random
import time
from functools import partial

from support.processes import Process, resident, stop
from support.resp import Wire, encoded
from support.waiting import until

from benchmarks.clients import benchmark_rate, run_jobs, spin_until, start_benchmark
from benchmarks.loads import KEYS, fill, idle, p99, paced, rates, throughput
from benchmarks.ratios import BYTES, HIT_RATIO, MILLISECONDS, PER_SECOND, Sample
from benchmarks.rows.faas import celery_worker, tasks
from benchmarks.servers import IO_THREADS, ONE_CORE, STORES, on_epoll, store
from benchmarks.setups import Experiment, Row, Setup, Slow, SlowSpecial, Special, Tier, Undivided
from benchmarks.testbed import CpuTimer, Server, Testbed, ask
from benchmarks.tools import HERE

THREADED_STORES = [*STORES, "Valkey" + IO_THREADS, "Redis" + IO_THREADS]
MEMORY_KEYS = 1_000_000
RESTART_KEYS = 500_000
IDLE_CLIENTS = 10_000
CACHE_BATCH = 100
ZIPF_EXPONENT = 0.99
ON_EPOLL = "dht on epoll"
OWNERS_PORTS = "dht through the port of each key's core"
# The maximum rate of each Valkey program with 10,000 connections. It is measured once, so all rounds have the same load.
VALKEY_RATES: dict[str, float] = {}

gets = partial(throughput, options="--mix get=1")
sets = partial(throughput, options="--mix set=1")
ten_thousand = partial(throughput, options="--mix get=1 --timeout 30s", connections=10_000, length=6)


def store_on_its_driver(bed: Testbed, name: str) -> Server:
    return (on_epoll(store) if name == ON_EPOLL else store)(bed, name)


def checked_gets(bed: Testbed, server: Server, connections: int = 50, depth: int = 1) -> Sample:
    """Repeats `gets` with valkey-benchmark."""
    fill(bed, server)
    # valkey-benchmark does not support durations under a second. Pass a request count instead, which takes the
    # desired time at a typical rate.
    count = math.ceil(bed.seconds * (100_000 if depth == 1 else 800_000))
    assert ask(server.address, "EXISTS", f"k000{KEYS - 1:012}"), "loadgen and valkey-benchmark use different keys"
    timer = CpuTimer(server)
    arguments = f"-c {connections} -P {depth} -n {count} -r {KEYS} GET k000__rand_int__"
    return rates(count, count / benchmark_rate(start_benchmark(bed, server, arguments)), timer.seconds())


def memory(bed: Testbed, server: Server) -> Sample:
    count, before = bed.scaled(MEMORY_KEYS), resident(server.processes[0])
    fill(bed, server, count)
    return {BYTES: (resident(server.processes[0]) - before) / count}


def restart(bed: Testbed, server: Server, keys: int = RESTART_KEYS) -> Sample:
    """Saves a snapshot and stops the server. Measures the time from its next start until it serves all keys."""

    def has_keys() -> bool:
        with contextlib.suppress(OSError):
            return bool(ask(server.address, "DBSIZE") == keys)
        return False

    [old], keys = server.processes, bed.scaled(keys)
    fill(bed, server, keys)
    until(lambda: ask(server.address, "SAVE") == b"OK", "a snapshot")
    folder = os.readlink(f"/proc/{old.pid}/cwd")
    stop(old)
    start = time.monotonic()
    server.processes = [Process(old.args, cwd=folder)]
    spin_until(has_keys, "the keys to be loaded")
    return {MILLISECONDS: (time.monotonic() - start) * 1000}


def bullmq(bed: Testbed, server: Server) -> Sample:
    count = math.ceil(8000 * bed.seconds)
    command = [bed.tools["Node"], HERE / "bullmq_client.js", server.port, count]
    return rates(count, *run_jobs(bed, server, command, NODE_PATH=f"{bed.tools['BullMQ']}/node_modules"))


def celery(bed: Testbed, broker: Server) -> Sample:
    worker = celery_worker(bed, broker)
    sample = tasks(bed, broker)
    worker.kill_tree()
    return sample


def idle_clients(bed: Testbed, server: Server, request: str, counter: str) -> Sample:
    """Measures the idle server while many clients wait. `counter` is the field of INFO that counts them."""
    count = bed.scaled(IDLE_CLIENTS)
    ask(server.address, "CONFIG", "SET", "maxclients", 2 * IDLE_CLIENTS)
    with contextlib.ExitStack() as wires:
        for number in range(count):
            wires.enter_context(Wire(server.address)).send(f"{request.format(number)}\r\n".encode())
        until(lambda: f"\n{counter}:{count}\r".encode() in ask(server.address, "INFO"), "the waiting clients")
        return idle(bed, server)


def eviction(
    bed: Testbed,
    server: Server,
    max_memory: str = "64mb",
    value_size: int = 200,
    requests: int = 1_000_000,
    policy: str = "allkeys-lru",
) -> Sample:
    """Uses the server as a read-through cache with zipfian keys, whose values take twice the memory limit."""
    for name, setting in ("maxmemory", max_memory), ("maxmemory-policy", policy):
        assert ask(server.address, "CONFIG", "SET", name, setting) == b"OK", f"{setting} is no valid {name}"
    keys = range(bed.scaled(2 * int(ask(server.address, "CONFIG", "GET", "maxmemory")[1]) // value_size))
    weights = list(itertools.accumulate((key + 1) ** -ZIPF_EXPONENT for key in keys))
    rng, value, misses = random.Random(bed.seed), b"x" * value_size, []
    with Wire(server.address) as wire:

        def write(batch: list[int]) -> None:
            wire.send(b"".join(encoded([b"SET", b"%d" % key, value]) for key in batch))
            assert all(wire.reply() == b"+OK\r\n" for _ in batch), "a write has failed"

        # Start with a full cache, so that the hit ratio depends on eviction and not on the first read of each key.
        shuffled = rng.sample(keys, len(keys))
        for first in range(0, len(keys), CACHE_BATCH):
            write(shuffled[first : first + CACHE_BATCH])
        for _ in range(math.ceil(bed.scaled(requests) / CACHE_BATCH)):
            batch = rng.choices(keys, cum_weights=weights, k=CACHE_BATCH)
            wire.send(b"".join(b"GET %d\r\n" % key for key in batch))
            missing = [key for key in batch if wire.reply() == b"$-1\r\n"]
            misses.append(len(missing))
            write(missing)
    late = misses[len(misses) // 2 :]
    return {HIT_RATIO: 1 - sum(late) / len(late) / CACHE_BATCH, "resident MiB": resident(server.processes[0]) / 2**20}


def routed_store(bed: Testbed, name: str) -> Server:
    """Starts dht. For OWNERS_PORTS, loadgen acts as a cluster client, so that no request crosses cores."""
    server = store(bed, name, is_cluster=name == OWNERS_PORTS)
    if name == OWNERS_PORTS:
        fill(bed, server)
        server.scheme = "resp-cluster"
    return server


def tail_store(bed: Testbed, name: str) -> Server:
    """Starts a store for `tail`. The first call also measures the maximum rate of Valkey."""
    if bed.tools["Valkey"] not in VALKEY_RATES:
        valkey = store(bed, "Valkey")
        VALKEY_RATES[bed.tools["Valkey"]] = ten_thousand(bed, valkey)[PER_SECOND]
        valkey.processes[0].kill_tree()
    return store(bed, name)


def tail(bed: Testbed, server: Server) -> Sample:
    """Returns the p99 with 10,000 connections at half of Valkey's maximum rate."""
    rate = math.ceil(VALKEY_RATES[bed.tools["Valkey"]] / 2)
    sample = p99(bed, server, f"--rate {rate} -c 10000 --timeout 30s", length=5)
    return sample | {"offered per second": rate}


def store_rows(prefix: str) -> list[Row]:
    checked = partial(Row, tools="loadgen valkey-benchmark")
    return [
        Row(f"{prefix}-get", "GET", gets),
        checked(f"{prefix}-get-check", "GET by valkey-benchmark", checked_gets),
        Row(f"{prefix}-get16", "GET, depth 16", partial(gets, depth=16)),
        checked(f"{prefix}-get16-check", "GET, depth 16, by valkey-benchmark", partial(checked_gets, depth=16)),
        Row(f"{prefix}-set", "SET", sets),
        Row(f"{prefix}-set16", "SET, depth 16", partial(sets, depth=16)),
    ]


SETUPS = [
    Setup("all cores", THREADED_STORES, store, [
        *store_rows("dht-default"),
        Slow("dht-p99-low", "p99 at 1,000 requests per second", partial(p99, options="--rate 1k", length=2.5)),
        Row("dht-p99-medium", "p99 at 20,000 requests per second", partial(p99, options="--rate 20k", length=3)),
    ]),
    Setup("one core", STORES, store, has_one_core=True, rows=[
        *store_rows("dht-core"),
        Slow("dht-core-thousand", "GET, 1,000 connections", partial(gets, connections=1000, length=2)),
        Slow("dht-ten-thousand", "GET, 10,000 connections", ten_thousand),
        SlowSpecial("dht-paced-10000", "20,000 requests per second on 10,000 connections",
                partial(paced, rate=20_000, connections=10_000, options="--arrival poisson --timeout 30s", length=10)),
        Slow("dht-skew", "p99 at 30,000 per second, zipfian keys", partial(p99, options="-r 30k --key-choice zipfian")),
    ]),
    Setup("one core", ["dht", "Valkey"], tail_store, has_one_core=True, tools="Valkey", rows=[
        SlowSpecial("dht-tail-shared", "p99 with 10,000 connections at half of Valkey's rate", tail),
    ]),
    Setup("epoll, all cores", THREADED_STORES, on_epoll(store), [
        Special("dht-epoll-get", "GET", gets),
        Special("dht-epoll-get16", "GET, depth 16", partial(gets, depth=16)),
    ]),
    Setup("epoll, one core", STORES, on_epoll(store), has_one_core=True, rows=[
        SlowSpecial("dht-epoll-10000", "GET, 10,000 connections", ten_thousand),
    ]),
    Setup("io_uring beside our epoll driver, one core", ["dht", ON_EPOLL], store_on_its_driver, has_one_core=True, rows=[
        Special("dht-drivers-get", "GET", gets),
        SlowSpecial("dht-drivers-10000", "GET, 10,000 connections", ten_thousand),
    ]),
    Setup("with a log", THREADED_STORES, partial(store, durability="write"), [
        Row("dht-log-set", "SET", sets),
        Row("dht-log-set16", "SET, depth 16", partial(sets, depth=16)),
    ]),
    Setup("with a log", STORES, partial(store, durability="write"), [
        Row("dht-appendonly-set", "SET, write before each reply", sets),
        Row("dht-appendonly-single", "SET, write before each reply, 1 connection", partial(sets, connections=1)),
    ]),
    Setup("with TLS", THREADED_STORES, partial(store, has_tls=True), tools="openssl", rows=[
        Row("dht-tls-get", "GET", partial(gets, has_tls=True)),
        Row("dht-tls-handshakes", "a new connection for each GET",
            partial(throughput, options="--mix get=1 --reconnect", has_tls=True)),
    ]),
    Setup("all cores", STORES, store, [Undivided("dht-memory", "memory per key", memory, has_profile=False)]),
    Setup("all cores", STORES, partial(store, durability="memory"), [
        Undivided("dht-restart", "a restart with 500,000 keys", restart, has_profile=False),
    ]),
    Setup("all cores", STORES, store, [
        Undivided("dht-hit-ratio", "a cache of 16 MiB with allkeys-lru",
            partial(eviction, max_memory="16mb", requests=100_000), "", has_profile=False),
    ]),
    Setup("all cores", STORES, store, [
        Slow("dht-bullmq", "BullMQ jobs", bullmq, "Node BullMQ"),
        Slow("dht-celery", "Celery tasks", celery, "Celery"),
    ]),
    Setup("one core", STORES, store, has_one_core=True, rows=[
        Slow("dht-celery-core", "Celery tasks", celery, "Celery"),
    ]),
    Setup("all cores", STORES, store, [
        Experiment("dht-idle-empty", "CPU time per second without clients", idle, ""),
        Experiment("dht-idle-blocked", "CPU time per second with 10,000 blocked clients",
                   partial(idle_clients, request="BRPOP queue:{} 0", counter="blocked_clients"), ""),
        Experiment("dht-idle-subscribers", "CPU time per second with 10,000 subscribers",
                   partial(idle_clients, request="SUBSCRIBE {}", counter="pubsub_channels"), ""),
        Undivided("dht-low-rate", "100 requests per second on one connection", paced, tier=Tier.SPECIAL),
    ]),
    Setup("one core", STORES, store, has_one_core=True, rows=[
        Experiment("dht-eviction", "a cache of 64 MiB", eviction, ""),
    ]),
    Setup("all cores", ["dht", "dht" + ONE_CORE], store, [
        SlowSpecial("dht-sharding-cost", "20,000 requests per second on 1,000 connections",
                partial(paced, rate=20_000, connections=1000)),
        SlowSpecial("dht-spread-bullmq", "BullMQ jobs", bullmq, "Node BullMQ"),
        SlowSpecial("dht-spread-celery", "Celery tasks", celery, "Celery"),
        *(Special(f"dht-spread-rate-{rate}", f"{rate:,} requests per second on 50 connections",
                  partial(paced, rate=rate, connections=50)) for rate in (1000, 20_000, 60_000)),
    ]),
    Setup("all cores", ["dht", OWNERS_PORTS], routed_store, [
        Special("dht-hops-1", "GET through the shared port", gets),
        Special("dht-hops-16", "GET through the shared port, depth 16", partial(gets, depth=16)),
    ]),
]  # fmt: skip
