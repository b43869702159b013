"""Tests that a blocked XREAD with `$` or `+` misses no entry when it continues on another leader."""

import signal

import pytest
from support.processes import freeze
from support.programs import DHT
from support.resp import decoded
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.shards import ShardedCluster, stream

OTHER_SHARD = 1
MEMBERS = (2, 3, 4)


@pytest.fixture(scope="module")
def cluster():
    """Shard b has all slots. Its followers forward requests through pipes, and shard a through relays."""
    with ShardedCluster(DHT, *STABLE_ELECTIONS) as shards:
        shards.add_shard("a", [OTHER_SHARD])
        shards.add_shard("b", MEMBERS)
        shards.await_shards()
        shards.move(OTHER_SHARD, "DRAIN", "a")
        yield shards


@pytest.mark.parametrize(
    "through, handover, last",
    [
        *((through, "transfer", last) for through in ("follower", "shard") for last in "$+"),
        # This case must come last, because the node that it restarts is killed when the test ends.
        ("follower", "stop", "$"),
    ],
)
def test_entries_that_are_added_during_a_handover_are_read(cluster, through, handover, last):
    old = cluster.leader(MEMBERS)
    follower, new = sorted(set(MEMBERS) - {old})
    entry = follower if through == "follower" else OTHER_SHARD
    cluster.ask(old, "DEL", "events")
    if last == "$":
        assert cluster.ask(old, "XADD", "events", "1-1", "n", 1) == b"1-1"
    with cluster.connect(entry) as reader:
        reader.send(stream("EXISTS absent", f"XREAD BLOCK 0 STREAMS events {last}", "XLEN events"))
        cluster.await_blocked(old, 1)
        freeze(cluster.processes[entry])
        try:
            # A leader that stops prefers the successor with the longest log, so the suspended follower must lag.
            assert cluster.ask(old, "SET", "lag", 1) == b"OK"
            if handover == "transfer":
                cluster.transfer(new)
            else:
                cluster.stop(old)
                cluster.start(old)
            until(lambda: cluster.ask(new, "XADD", "events", "2-1", "n", 2) == b"2-1", "a write on the new leader")
            assert cluster.ask(new, "XADD", "events", "3-1", "n", 3) == b"3-1"
        finally:
            cluster.processes[entry].send_signal(signal.SIGCONT)
        added = [[b"2-1", [b"n", b"2"]], [b"3-1", [b"n", b"3"]]]
        assert [decoded(reader.reply()) for _ in range(3)] == [0, [[b"events", added]], 2 + (last == "$")]
    cluster.await_agreement()
