"""A server loads its data within the memory in which it has served them."""

import os
import random

import pytest
from redis.crc import key_slot
from support.programs import DHT
from support.resp import Error, Wire
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import Cluster, ask
from dht.contents import ask_all
from dht.memory import MIB, peak_mib
from dht.server import AS_CLUSTER, Server

DATA_MIB = 96
# This is the sizing rule of the manual, with less room for the buffers of the cores.
PEAK_MIB = DATA_MIB * 1.15 + 30
OPTIONS = [*AS_CLUSTER, "--snapshot-after", 0, "--log-segment", "8mb"]
WRITES = {
    "string": lambda key, value: ("SET", key, value),
    "hash": lambda key, value: ("HSET", key, "field", value),
    "list": lambda key, value: ("RPUSH", key, value),
    "set": lambda key, value: ("SADD", key, value),
    "zset": lambda key, value: ("ZADD", key, 1, value),
    "stream": lambda key, value: ("XADD", key, "*", "field", value),
}


def cores(count):
    return ["--cores", ",".join(map(str, sorted(os.sched_getaffinity(0))[:count]))]


@pytest.fixture(scope="module")
def key_of_each_core():
    with Server(*AS_CLUSTER, *cores(2)) as server:
        ranges = ask(server.cores[0], "CLUSTER", "SLOTS")
    ports = {slot: at[1] for first, last, at in ranges for slot in range(first, last + 1)}
    return [next(key for key in range(100) if ports[key_slot(b"%d" % key)] == port) for _, port in server.cores]


def execute(at, commands):
    with Wire(at) as wire:
        for start in range(0, len(commands), 100):
            assert not any(isinstance(reply, Error) for reply in ask_all(wire, commands[start : start + 100]))


def fill(at, write):
    value = b"x" * 4000
    keys = [f"old:{number}" for number in range(DATA_MIB * MIB // 4400)]
    execute(at, [write(key, value) for key in keys])
    return keys


def replace_with_larger_values(at, write, keys):
    """Replaces five sixths of the data. The remaining keys are scattered over nearly all pages of the allocator."""
    value = b"x" * 8000
    removed = random.Random(1).sample(keys, len(keys) * 5 // 6)
    pairs = zip(removed[::2], removed[1::2])
    execute(at, [command for a, b in pairs for command in [("DEL", a), ("DEL", b), write(f"new:{a}", value)]])


def check_restart(data, count, keys):
    with Server("--data", data, *OPTIONS, *cores(count)) as server:
        assert ask(server.resp, "DBSIZE") == keys
        assert peak_mib(server.process) < PEAK_MIB


@pytest.mark.parametrize("kind", WRITES)
def test_replaced_values_leave_no_memory_behind(tmp_path, kind):
    with Server("--data", tmp_path, *OPTIONS, *cores(1)) as server:
        keys = fill(server.resp, WRITES[kind])
        assert ask(server.resp, "SAVE") == b"OK"
        replace_with_larger_values(server.resp, WRITES[kind], keys)
        count = ask(server.resp, "DBSIZE")
    for core_count in (1, 2):
        check_restart(tmp_path, core_count, count)


def test_cores_do_not_load_keys_that_never_existed_together(tmp_path, key_of_each_core):
    first, second = key_of_each_core
    # The searches delay only the first core.
    pushes = lambda key: [("RPUSH", key, b"x" * 16_000)] * (DATA_MIB * 64)
    searches = [("RPUSH", first, "last"), ("LREM", first, 1, "last")] * 150
    with Server("--data", tmp_path, *OPTIONS, *cores(1)) as server:
        execute(server.resp, [*pushes(first), *searches, ("DEL", first), *pushes(second)])
    check_restart(tmp_path, 2, 1)


def test_a_long_transaction_is_buffered_only_by_the_cores_that_need_it(tmp_path, key_of_each_core):
    first, second = key_of_each_core
    value = b"x" * 100_000
    with Server("--data", tmp_path, *OPTIONS, *cores(1)) as server:
        writes = [command for _ in range(1200) for command in [("SET", first, value), ("RPUSH", second, 1)]]
        execute(server.resp, [("MULTI",), *writes, ("EXEC",)])
    with Server("--data", tmp_path, *OPTIONS, *cores(1)) as server:
        alone = peak_mib(server.process)
    with Server("--data", tmp_path, *OPTIONS, *cores(2)) as server:
        assert [ask(server.resp, "GET", first), ask(server.resp, "LLEN", second)] == [value, 1200]
        assert peak_mib(server.process) < alone + 70


def test_loaded_memory_is_reused_after_the_keys_have_moved_to_one_core(tmp_path):
    server = Server("--data", tmp_path, *OPTIONS, *cores(2))
    with server:
        keys = fill(server.resp, WRITES["string"])
    with server:
        replace_with_larger_values(server.resp, WRITES["string"], keys)
        assert peak_mib(server.process) < PEAK_MIB + 30


def test_replicated_nodes_load_their_log_and_the_snapshot_of_the_leader():
    with Cluster(DHT, *STABLE_ELECTIONS, *OPTIONS, *cores(1), "--replication-backlog", "1mb") as cluster:
        cluster.form((1, 2))
        keys = fill(cluster.addresses[1], WRITES["string"])
        cluster.settle()
        cluster.stop(2)
        replace_with_larger_values(cluster.addresses[1], WRITES["string"], keys)
        count = cluster.ask(1, "DBSIZE")
        cluster.stop(1)
        cluster.start(1)
        until(lambda: cluster.ask(1, "DBSIZE") == count, "the leader to load its log")
        assert peak_mib(cluster.processes[1]) < PEAK_MIB
        cluster.start(2)
        cluster.await_log(2, "received a snapshot")
        assert peak_mib(cluster.processes[2]) < PEAK_MIB + 20
