"""The list of all measurements.

A set-up is a group of servers that are compared with each other: our program and its peers (similar programs, such as
Redis). These servers are called contestants. A row is one benchmark, which applies the same load to each contestant of
a set-up in turn.
"""

import dataclasses
from collections.abc import Callable
from functools import partial

import loads
from loads import h2load, p99, replicated_writes, tasks, throughput, valkey_benchmark
from measure import CPUS
from ratios import Sample
from servers import IO_THREADS, proxy, store, task_service, three_nodes, tool_of
from testbed import Server, Testbed
from tools import Unusable


@dataclasses.dataclass
class Row:
    name: str
    title: str
    load: Callable[[Testbed, Server], Sample]
    tools: str = "loadgen"
    # An extra row runs only with --all or --only.
    is_extra: bool = False
    # Whether --profile includes this row. It is False if the result does not depend on CPU time, as for memory use.
    has_profile: bool = True


@dataclasses.dataclass
class Setup:
    title: str
    # The first contestant is our program.
    contestants: list[str]
    start: Callable[[Testbed, str], Server]
    rows: list[Row]
    has_one_core: bool = False
    tools: str = ""

    @property
    def cpus(self) -> list[int]:
        return CPUS[:1] if self.has_one_core else CPUS

    def tools_of(self, row: Row) -> set[str]:
        return {*map(tool_of, self.contestants), *self.tools.split(), *row.tools.split()}


STORES = ["dht", "Valkey", "Redis"]
THREADED_STORES = [*STORES, "Valkey" + IO_THREADS, "Redis" + IO_THREADS]
PROXIES = ["balancer", "HAProxy", "nginx", "Caddy"]
VALKEY_BENCHMARK = "loadgen valkey-benchmark"
Extra = partial(Row, is_extra=True)


def gets(options: str = "", **settings) -> Callable:
    return partial(throughput, options=f"--mix get=1 {options}", **settings)


def sets(options: str = "") -> Callable:
    return partial(throughput, options=f"--mix set=1 {options}")


def store_rows(prefix: str) -> list[Row]:
    return [
        Row(f"{prefix}-get", "GET", gets()),
        Row(f"{prefix}-get-check", "GET by valkey-benchmark", partial(valkey_benchmark, depth=1), VALKEY_BENCHMARK),
        Row(f"{prefix}-get16", "GET, depth 16", gets("-P 16")),
        Row(f"{prefix}-get16-check", "GET, depth 16, by valkey-benchmark", partial(valkey_benchmark, depth=16),
            VALKEY_BENCHMARK),
        Extra(f"{prefix}-set", "SET", sets()),
        Extra(f"{prefix}-set16", "SET, depth 16", sets("-P 16")),
    ]  # fmt: skip


def proxy_rows(prefix: str) -> list[Row]:
    return [
        Row(f"{prefix}-http1", "HTTP/1.1", throughput),
        Row(f"{prefix}-tls", "HTTP/1.1 with TLS", partial(throughput, has_tls=True)),
        Row(f"{prefix}-http2", "HTTP/2 with TLS", h2load, "h2load"),
    ]


SETUPS = [
    Setup("all cores", THREADED_STORES, store, [
        *store_rows("dht-default"),
        Row("dht-p99-low", "p99 at 1,000 requests per second", partial(p99, options="--rate 1k", length=2.5)),
        Row("dht-p99-medium", "p99 at 20,000 requests per second", partial(p99, options="--rate 20k")),
    ]),
    Setup("one core", STORES, store, has_one_core=True, rows=[
        *store_rows("dht-core"),
        Extra("dht-core-thousand", "GET, 1,000 connections", gets("-c 1000", length=2)),
        Extra("dht-ten-thousand", "GET, 10,000 connections", gets("-c 10000 --timeout 30s", length=6)),
        Extra("dht-skew", "p99 at 30,000 per second, zipfian keys", partial(p99, options="-r 30k --key-choice zipfian")),
    ]),
    Setup("with a log", THREADED_STORES, partial(store, durability="batch"), [
        Row("dht-log-set", "SET", sets()),
        Row("dht-log-set16", "SET, depth 16", sets("-P 16")),
    ]),
    Setup("with a log", THREADED_STORES, partial(store, durability="sync"), [
        Extra("dht-sync-set", "SET, fsync before each reply", sets()),
    ]),
    Setup("with TLS", THREADED_STORES, partial(store, has_tls=True), tools="openssl", rows=[
        Row("dht-tls-get", "GET", gets(has_tls=True)),
        Extra("dht-tls-handshakes", "a new connection for each GET", gets("--reconnect", has_tls=True)),
    ]),
    Setup("three nodes", ["dht", "Valkey"], three_nodes, [
        Row("dht-replicated-set", "SET", partial(replicated_writes, depth=1), "valkey-benchmark"),
        Row("dht-replicated-set16", "SET, depth 16", partial(replicated_writes, depth=16), "valkey-benchmark"),
        # This row must be the last of its set-up, because it replaces the leader.
        Row("dht-failover", "failover (Sentinel waits 1 s)", loads.failover, has_profile=False),
    ]),
    Setup("all cores", STORES, store, [Row("dht-memory", "memory per key", loads.memory, has_profile=False)]),
    Setup("all cores", STORES, store, [
        Row("dht-bullmq", "BullMQ jobs", loads.bullmq, "Node BullMQ"),
        Row("dht-celery", "Celery tasks", loads.celery, "Celery"),
    ]),
    Setup("one core", STORES, store, has_one_core=True, rows=[
        Extra("dht-celery-core", "Celery tasks", loads.celery, "Celery"),
    ]),
    Setup("all cores", PROXIES, proxy, proxy_rows("balancer-default"), tools="nginx openssl"),
    Setup("one core", PROXIES, proxy, has_one_core=True, tools="nginx openssl", rows=[
        *proxy_rows("balancer-core"),
        Row("balancer-core-http1-check", "HTTP/1.1 by wrk", loads.wrk, "wrk"),
        Extra("balancer-core-thousand", "HTTP/1.1, 1,000 connections", partial(throughput, options="-c 1000", length=3)),
        Extra("balancer-core-handshakes", "a new TLS connection for each request",
              partial(throughput, options="--reconnect", has_tls=True, length=3)),
    ]),
    Setup("with its log", ["faas", "Celery"], task_service, tools="Redis", rows=[
        Row("faas-batch", "a batch (Celery sends tasks singly)", tasks, "Celery"),
        Row("faas-single", "median latency of a single task", partial(tasks, mode="single"), "Celery"),
    ]),
    Setup("on Redis", ["faas", "Celery"], partial(task_service, shares_store=True), tools="Redis", rows=[
        Extra("faas-redis-batch", "a batch (Celery sends tasks singly)", tasks, "Celery"),
    ]),
]  # fmt: skip
NAMES = [row.name for setup in SETUPS for row in setup.rows]
PEERS = sorted({tool_of(peer).lower() for setup in SETUPS for peer in setup.contestants[1:]})
# --only also accepts these names, which earlier releases used for the `dht-core` rows.
ALIASES = {"closed": "dht-core", "dht-closed": "dht-core"}


def matching(pattern: str) -> list[str]:
    names = [pattern] if pattern in NAMES else [name for name in NAMES if ALIASES.get(pattern, pattern) in name]
    if not names:
        raise Unusable("\n  ".join([f"--only {pattern} matches nothing. The choices are:", *NAMES, "stall"]))
    return names


def select(patterns: list[str], peers: list[str], has_extras: bool) -> list[Setup]:
    """Returns the set-ups, reduced to the chosen rows and peers.

    If `patterns` is empty, all rows are chosen, but rows with `is_extra` only if `has_extras` is true. If `peers` is
    empty, all peers are chosen.
    """
    if unknown := set(peers) - set(PEERS):
        raise Unusable(f"--peers {min(unknown)} is unknown; the choices are {', '.join(PEERS)}")
    names = {name for pattern in patterns for name in matching(pattern)}
    chosen = []
    for setup in SETUPS:
        rows = [row for row in setup.rows if (row.name in names if names else has_extras or not row.is_extra)]
        ours, *others = setup.contestants
        others = [peer for peer in others if tool_of(peer).lower() in (peers or PEERS)]
        if rows and others:
            chosen.append(dataclasses.replace(setup, rows=rows, contestants=[ours, *others]))
    if not chosen:
        suitable = {tool_of(peer) for setup in select(patterns, [], has_extras) for peer in setup.contestants[1:]}
        raise Unusable(f"The chosen rows can only be compared with {', '.join(sorted(suitable))}. Change --peers.")
    return chosen
