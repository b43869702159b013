"""Sends the same generated operations to a service on the embedded log and to one on Redis, and compares the outcomes.

RINGWISE_SEEDS takes a number of seeds or a range such as `100..200`, and RINGWISE_SEED repeats one seed.
"""

import collections
import os
import random

import pytest
import redis
from support.seeds import selected_seeds
from support.waiting import until

from faas.compare.operations import Operations, choose_limits
from faas.compare.pair import ABSENT, Pair
from faas.compare.service import Service
from faas.compare.shared_names import SharedNames
from faas.server import Faas
from faas.stores import Stores

STEPS = 60
# One test runs this many seeds, which keeps it within its time limit.
BLOCK = 20
SEEDS = selected_seeds(BLOCK)

# The kinds of keys that do not belong to tasks. Each is bounded by a limit, or by the number of services.
LASTING_KEYS = {"totals", "leases", "dispatchers", "worker_lists", "seen_kinds", "receipts", "receipt_times"}
LASTING_KEYS |= {"functions", "code", "function_digests", "function_use", "run_times"}
# A start under a rate limit is remembered for a day.
LASTING_KEYS |= {"last_starts"}
# An upload is protected for 30 s, which the test does not wait for.
LASTING_KEYS |= {"data", "chunks", "unused_data"}

OUTCOMES = {"queued", "delayed", "waiting", "completed", "failed", "cancelled", "dead", "evicted"}
OUTCOMES |= {
    "429 tasks-max",
    "429 bytes-max",
    "413 bytes-max",
    "429 functions-max",
    "429 data-bytes-max",
    "413 data-max",
}


def compare(seed: int, log: str, shared: str, kind: type[Operations] = Operations) -> collections.Counter[str]:
    """Runs one seed, cancels its remaining tasks, and returns the outcomes that have occurred."""
    rng = random.Random(seed)
    limits = choose_limits(rng) if kind is Operations else {"bytes-max": 1_000_000, "data-max": 1000}
    options = ["--api-profile=lax", "--created-status=201", *(f"--{name}={value}" for name, value in limits.items())]
    # The log divides its limits among the cores, so each service gets one.
    core = random.choice(list(os.sched_getaffinity(0)))
    with Service(log, options, core) as first, Service(shared, options, core) as second:
        operations = kind(Pair(first, second), limits, rng)
        try:
            operations.run(STEPS)
            operations.ask("POST", "/cancel", {"task_ids": [ABSENT, *operations.pair.tasks]})
            operations.settle()
        except AssertionError as error:
            raise AssertionError(f"{error}\nRINGWISE_SEED={seed} repeats this, with the limits {limits}") from error
    return operations.seen


def check_nothing_remains(url: str) -> None:
    """Restarts a store's service with a TTL that has expired, and waits until the store has no trace of any task."""
    server, _, prefix = url.partition("?prefix=")
    with Faas("--result-ttl", "1ms", "--dispatch-port", "0", store=url) as faas:
        until(lambda: faas.get("/tasks").json()["count"] == 0, "all tasks to expire")
        assert faas.get("/").json()["bytes"] == 0
        if prefix:
            with redis.Redis.from_url(server, protocol=2, decode_responses=True) as store:

                def remaining() -> set[str]:
                    return {key.split(":")[1] for key in store.keys(f"{{{prefix}}}:*")} - LASTING_KEYS

                until(lambda: not remaining(), lambda: f"the keys {remaining()} to be deleted")
                assert store.hlen(f"{{{prefix}}}:data") == store.zcard(f"{{{prefix}}}:unused_data")
                assert not {"fetched_bytes", "pinned_bytes"} & store.hgetall(f"{{{prefix}}}:totals").keys()


@pytest.mark.parametrize("seeds", [SEEDS[at : at + BLOCK] for at in range(0, len(SEEDS), BLOCK)], ids=str)
def test_stores_agree_and_keep_nothing_of_expired_tasks(shared_stores: Stores, seeds: range) -> None:
    seen: collections.Counter[str] = collections.Counter()
    for seed in seeds:
        with Stores("log") as logs:
            urls = logs.new(), shared_stores.new()
            seen += compare(seed, *urls)
            if seed % 4 == 0:
                for url in urls:
                    check_nothing_remains(url)
    if seeds == range(BLOCK):
        assert not OUTCOMES - seen.keys(), "the first seeds should reach every limit"


@pytest.mark.parametrize("seeds", [SEEDS[at : at + BLOCK : 3] for at in range(0, len(SEEDS), BLOCK)], ids=str)
def test_stores_agree_on_the_limits_and_retries_of_functions(shared_stores: Stores, seeds: range, full: bool) -> None:
    seen: collections.Counter[str] = collections.Counter()
    is_default = seeds == range(0, BLOCK, 3)
    for seed in seeds[:2] if is_default and not full else seeds:
        url = shared_stores.new()
        seen += compare(seed, "memory", url, SharedNames)
    check_nothing_remains(url)
    if is_default:
        assert {"concurrency limit", "rate limit", "retried", "not retried"} <= (+seen).keys()
