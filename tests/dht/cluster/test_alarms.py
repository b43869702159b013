"""Tests that a replicated cluster reports nodes whose data differ, and does not mistake a busy node for a dead one."""

import math
import os
import re
import time
from pathlib import Path

import pytest
import redis
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import Cluster

VALUE = b"a value that occurs nowhere else"
CHUNK_BYTES = 1 << 24
# The start of a checksum abandons the previous one, so the interval must far exceed the time that a checksum takes.
CHECKSUM_INTERVAL = "3s"
# The long command must block the leader for this long. That is twice the longest election timeout of a follower.
STALL_SECONDS = 4


@pytest.fixture(scope="module")
def cluster():
    # Each node has a single core, so a long command blocks the core that sends heartbeats.
    one_core = ("--cores", min(os.sched_getaffinity(0)))
    with Cluster(DHT, "--checksum-interval", CHECKSUM_INTERVAL, *one_core, *QUICK_ELECTIONS) as three:
        three.form()
        yield three


def client(cluster, node):
    return redis.Redis(*cluster.addresses[node], socket_timeout=WAIT_SECONDS_MAX)


def corrupt_memory(pid, old, new):
    """Replaces each occurrence of some bytes in the heap of a running process, as faulty memory would."""
    maps = Path(f"/proc/{pid}/maps").read_text()
    regions = re.findall(r"^(\w+)-(\w+) rw-p \w+ 00:00 0 *(?:\[anon.*)?$", maps, re.MULTILINE)
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        for start, end in ((int(start, 16), int(end, 16)) for start, end in regions):
            for offset in range(start, end, CHUNK_BYTES):
                memory.seek(offset)
                for match in re.finditer(re.escape(old), memory.read(min(CHUNK_BYTES + len(old), end - offset))):
                    memory.seek(offset + match.start())
                    memory.write(new)


def differing(cluster, node):
    return [member["address"] for member in cluster.status(node)["members"] if member["data_differs"]]


def test_a_changed_value_raises_an_alarm_for_its_node_alone(cluster):
    leader = cluster.settle()
    faulty = next(node for node in cluster.members if node != leader)
    with client(cluster, leader) as writer:
        writer.set("small", VALUE)
        writer.set("long", "x" * 100_000, ex=100_000)
        for size in (10, 10_000):
            elements = {f"element {number}": number for number in range(size)}
            writer.hset(f"hash {size}", mapping=elements)
            writer.sadd(f"set {size}", *elements)
            writer.zadd(f"sorted set {size}", elements)
            writer.rpush(f"list {size}", *elements)
            writer.xadd(f"stream {size}", elements)
    with client(cluster, faulty) as reader:
        reader.execute_command("READONLY")
        until(lambda: reader.get("small") == VALUE, "the value on the follower")
        # A follower that is still applying the large writes could free or reuse memory during the scan.
        until(lambda: reader.exists("stream 10000"), "the last write on the follower")
        corrupt_memory(cluster.processes[faulty].pid, VALUE, VALUE.upper())
        assert reader.get("small") == VALUE.upper()
    until(lambda: differing(cluster, leader), "the alarm")
    until(lambda: len(differing(cluster, faulty)) == 2, "the faulty node to differ from both others")
    assert differing(cluster, leader) == [cluster.endpoint(faulty)]
    cluster.await_log(leader, "differ from those of this node")
    with client(cluster, leader) as writer:
        writer.set("small", "repaired")
    until(lambda: not differing(cluster, leader), "the end of the alarm")


def test_a_long_command_causes_no_election(cluster):
    leader = cluster.settle()
    term = cluster.status(leader)["term"]
    with client(cluster, leader) as busy:
        busy.rpush("numbers", *range(20_000))
        # Raise the number of SORTs in one transaction until the transaction takes at least STALL_SECONDS.
        repeats, seconds = 8, 0
        while seconds < STALL_SECONDS:
            transaction = busy.pipeline()
            for _ in range(repeats):
                transaction.sort("numbers", start=0, num=1, by="weight *")
            start = time.monotonic()
            assert len(transaction.execute()) == repeats
            seconds = time.monotonic() - start
            repeats = math.ceil(repeats * 1.3 * STALL_SECONDS / seconds)
        assert busy.delete("numbers") == 1
    assert (cluster.leader(), cluster.status(leader)["term"]) == (leader, term)
