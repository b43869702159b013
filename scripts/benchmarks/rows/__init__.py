"""The list of all measurements. Each module of this package has the servers, loads and rows of one topic."""

import dataclasses

from benchmarks.rows import (
    balancer,
    balancer_paths,
    balancer_site,
    dht,
    dht_bounds,
    dht_cluster,
    dht_command_costs,
    dht_commands,
    dht_durable,
    faas,
    library,
    library_axum,
    library_bank,
    library_cluster,
    library_operations,
    library_simulator,
    library_tasks,
    loadgen,
    runtime,
    scheduler,
    waves,
)
from benchmarks.setups import Setup, Tier, has_peer, tool_of
from benchmarks.tools import Unusable

TOPICS = [
    *(runtime, dht, dht_durable, dht_cluster, dht_commands, dht_command_costs, dht_bounds, balancer, balancer_site),
    *(balancer_paths, faas, scheduler, waves, library, library_axum, library_bank, library_tasks),
    *(library_operations, library_cluster, library_simulator, loadgen),
]
SETUPS = [setup for topic in TOPICS for setup in topic.SETUPS]
ROWS = {row.name: row for setup in SETUPS for row in setup.rows}
NAMES = list(ROWS)
# The rows of ordinary use, in which every server has all cores and shares them with the client.
HEADLINE = [
    *("dht-default-get", "dht-default-get16", "dht-p99-medium", "dht-memory", "dht-restart", "dht-hit-ratio"),
    *("dht-bullmq", "dht-celery"),
    *(f"dht-everyday-default-{name}" for name in ("one", "write-20kb", "read-200kb", "mget", "script")),
    *("balancer-default-http1", "balancer-default-http2", "balancer-everyday-small-1", "balancer-everyday-medium"),
    *("balancer-files-1kB", "balancer-files-gzip", "faas-app-sync"),
]
for headline in HEADLINE:
    ROWS[headline].tier = Tier.HEADLINE
# The rows of the README's table, with their titles. They are chosen before a run, so that the README cannot show only wins.
SUMMARY = {
    "runtime-echo-1": "The runtime: echo, one connection",
    "runtime-http-10000": "The runtime: hyper, 10,000 connections on one core",
    "library-spawn-256": "The library: spawning and joining tasks",
    "library-calls-256": "The library: calls to another core",
    "library-counter-all-cores-64": "The library: the counting server above",
    "dht-default-get": "`dht`: GET, 50 connections",
    "dht-default-get16": "`dht`: GET, 50 connections with 16 pipelined requests each",
    "dht-ten-thousand": "`dht`: GET, 10,000 connections on one core",
    "dht-drivers-10000": "The same load: io_uring beside our own epoll driver",
    "dht-sync-set": "`dht`: SET, 50 connections, with fsync on both sides",
    "dht-sync-price": "The same load beside a Valkey that stores nothing",
    "balancer-default-http1": "`balancer`: proxied HTTP/1.1 requests",
    "faas-app-sync": "`faas`: tasks, with fsync on both sides",
}
# Every row with a peer is published, however it comes out, unless its name contains one of these patterns.
UNPUBLISHED = [
    # These repeat published rows with another client, or on one core.
    *("-check", "dht-core-", "dht-celery-core", "dht-everyday-core-", "balancer-core-"),
    # The experiment `latency` has this load at several rates.
    "dht-paced-",
    # On a shared machine, this row mostly measures the time slices of other processes.
    "dht-tail-",
]
# These rows have no peer, and are published too. The experiments have the recovery from kills.
PUBLISHED_ALONE = ["dht-drivers-", dht_durable.PREFIX, dht_bounds.PREFIX, "scheduler-alone"]


def is_published(setup: Setup, name: str) -> bool:
    if has_peer(setup.contestants):
        return not any(pattern in name for pattern in UNPUBLISHED)
    return any(pattern in name for pattern in PUBLISHED_ALONE)


PUBLISHED = [row.name for setup in SETUPS for row in setup.rows if is_published(setup, row.name)]
PEERS = sorted({tool_of(peer).lower() for setup in SETUPS for peer in setup.contestants[1:]})


def matching(pattern: str) -> list[str]:
    part = pattern.lower()
    names = [name for name in NAMES if name.lower() == part] or [name for name in NAMES if part in name.lower()]
    if not names:
        raise Unusable("\n  ".join([f"--only {pattern} matches nothing. The choices are:", *NAMES]))
    return names


def select(patterns: list[str], peers: list[str], tier: Tier) -> list[Setup]:
    """Returns the set-ups, reduced to the chosen rows and peers.

    If `patterns` is empty, all rows up to `tier` are chosen. If `peers` is empty, all peers are chosen.
    """
    if unknown := set(peers) - set(PEERS):
        raise Unusable(f"--peers {min(unknown)} is unknown; the choices are {', '.join(PEERS)}")
    names = {name for pattern in patterns for name in matching(pattern)}
    chosen = []
    for setup in SETUPS:
        rows = [row for row in setup.rows if (row.name in names if names else row.tier <= tier)]
        ours, *others = setup.contestants
        others = [peer for peer in others if tool_of(peer).lower() in (peers or PEERS)]
        if rows and (others or len(setup.contestants) == 1):
            chosen.append(dataclasses.replace(setup, rows=rows, contestants=[ours, *others]))
    if not chosen:
        suitable = {tool_of(peer) for setup in select(patterns, [], tier) for peer in setup.contestants[1:]}
        raise Unusable(f"The chosen rows can only be compared with {', '.join(sorted(suitable))}. Change --peers.")
    return chosen
