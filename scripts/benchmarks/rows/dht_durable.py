"""The rows of dht's default durability: beside peers that also sync each write, and beside servers that store nothing."""

from functools import partial

from benchmarks.clients import start_benchmark
from benchmarks.loads import KEYS, fill, throughput
from benchmarks.ratios import Sample
from benchmarks.rows.dht import gets, sets
from benchmarks.servers import STORES, store
from benchmarks.setups import Row, Setup, Slow
from benchmarks.testbed import Server, Testbed

PREFIX = "dht-sync-"
AS_CACHE = " as a cache"
# The rate is fixed, because a faster writer would take more from the readers of a cache.
WRITES_PER_SECOND = 1000

small_sets = partial(sets, value_size=100)
large_sets = partial(sets, value_size=4096)


def durable_store(bed: Testbed, name: str) -> Server:
    return store(bed, name, None if name.endswith(AS_CACHE) else "sync")


def gets_beside_writer(bed: Testbed, server: Server) -> Sample:
    fill(bed, server)
    writer = start_benchmark(bed, server, f"-c 8 --rps {WRITES_PER_SECOND} -r {KEYS} -d 100 -l -t set")
    sample = throughput(bed, server, "--mix get=1")
    assert writer.poll() is None, "the writer has ended early"
    writer.kill_tree()
    return sample


SETUPS = [
    Setup("fsync before each reply", STORES, durable_store, [
        Row("dht-sync-single", "SET, 1 connection", partial(small_sets, connections=1)),
        Row("dht-sync-few", "SET, 8 connections", partial(small_sets, connections=8)),
        Row("dht-sync-set", "SET, 50 connections", small_sets),
        Row("dht-sync-set16", "SET, 50 connections, depth 16", partial(small_sets, depth=16)),
        Row("dht-sync-4kb-few", "SET of 4 kB, 8 connections", partial(large_sets, connections=8)),
        Row("dht-sync-4kb-many", "SET of 4 kB, 50 connections", large_sets),
    ]),
    Setup("the default beside a Valkey that stores nothing", ["dht", "Valkey" + AS_CACHE], durable_store, [
        Row("dht-sync-price", "SET, 50 connections", small_sets),
    ]),
    Setup("the default beside `--durability memory`", ["dht", "dht" + AS_CACHE], durable_store, [
        Row("dht-sync-get", "GET", gets),
        Slow("dht-sync-get-writer", "GET beside 1,000 SETs per second of other keys", gets_beside_writer,
             "loadgen valkey-benchmark"),
    ]),
]  # fmt: skip
