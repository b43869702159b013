"""Tests that data and the state of clients stay correct while slots move between two shards.

With `--full`, it also moves values of hundreds of megabytes under a flood of writes.
"""

import contextlib
import itertools
import json
import os
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from _ports import own_host
from _replicas import PORT, Cluster, ask, until
from _resp import Wire, decoded, encoded
from _server import run

SOURCE, TARGET, TARGET_REPLICA = 1, 2, 3
CLUSTER_PORT = PORT + 1
IS_FULL = "--full" in sys.argv
# At this many bytes per second, the transfer of the slot of {t} does not end.
STALLED = 1
UNLIMITED = 0
YEAR_2100_MS = 4102444800000

FILL = """
for i = ARGV[1], ARGV[2] do
    local text = string.rep('x', 40) .. i
    redis.call('append', '{t}string', text)
    redis.call('rpush', '{t}list', text)
    redis.call('hset', '{t}hash', text, i)
    redis.call('sadd', '{t}set', text)
    redis.call('zadd', '{t}zset', i, text)
    redis.call('xadd', '{t}stream', i .. '-1', 'field', text)
end
"""


class Shards(Cluster):
    def launch(self, node: int, *options: object) -> None:
        self.addresses[node] = (own_host(), PORT)
        command = [self.program, "serve", "--listen", self.addresses[node][0], "--port", PORT, *self.options, *options]
        command += ["--data", self.data(node), "--key-file", self.key, "--shard", "a" if node == SOURCE else "b"]
        self.commands[node] = [*command, "--cluster-client-port", CLUSTER_PORT, "--join", self.endpoint(SOURCE)]
        self.start(node)
        until(lambda: self.check_running() or self.ask(node, "GET", "absent") is None, f"node {node}")

    def ask(self, node: int, *words: object):
        return ask(self.addresses[node], *words)


def direct(shards: Shards, node: int) -> Wire:
    """Connects to the port at which a node serves only its own shard."""
    return Wire((shards.addresses[node][0], CLUSTER_PORT))


def call(wire: Wire, *lines: str) -> list:
    wire.send(b"".join(encoded(line.encode().split()) for line in lines))
    return [decoded(wire.reply()) for _ in lines]


def operation(shards: Shards) -> dict | None:
    shards.check_running()
    return json.loads(shards.ask(SOURCE, "SHARDING", "STATUS"))["operation"]


def drain(shards: Shards, rate: int) -> None:
    command = ["SHARDING", "DRAIN", "a", "RATE", rate, "CONFIRM"]
    until(lambda: shards.ask(SOURCE, *command).startswith(b"{"), "the start of the drain")


def begin_stalled_drain(shards: Shards) -> None:
    """Returns once the target has a part of the slot of {t}."""
    assert shards.ask(SOURCE, "SETRANGE", "{t}long", 4_000_000, "x") == 4_000_001
    drain(shards, STALLED)
    await_import(shards, TARGET)


def finish_drain(shards: Shards) -> None:
    drain(shards, UNLIMITED)
    until(lambda: not operation(shards), "the end of the drain")


def dataset_bytes(shards: Shards, node: int) -> int:
    return int(shards.ask(node, "INFO", "memory").split(b"used_memory_dataset:")[1].split()[0])


def await_import(shards: Shards, node: int) -> None:
    until(lambda: dataset_bytes(shards, node) > 0, "the first imported key")


@contextlib.contextmanager
def two_shards(*options: str) -> Iterator[Shards]:
    with Shards(sys.argv[1], *options) as shards:
        shards.launch(SOURCE)
        shards.launch(TARGET)
        yield shards
        shards.check_running()


def contents(wire: Wire) -> list:
    found = []
    for database in (3, 0):
        found += call(wire, f"SELECT {database}", "GET {t}string", "LRANGE {t}list 0 -1", "PEXPIRETIME {t}list")
        found += call(wire, "ZRANGE {t}zset 0 -1 WITHSCORES", "XRANGE {t}stream - +", "XPENDING {t}stream group")
        found += map(sorted, call(wire, "HGETALL {t}hash", "SMEMBERS {t}set", "HPEXPIRETIME {t}hash FIELDS 1 f"))
    return found


def test_all_types_arrive_with_the_changes_during_the_move_and_survive_a_restart() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        for database, count in ((3, 5), (0, 1600)):
            call(source, f"SELECT {database}", "HSET {t}hash f v", f"HPEXPIREAT {{t}}hash {YEAR_2100_MS} FIELDS 1 f")
            assert decoded(source.ask("EVAL", FILL, 0, 1, count)) is None
            call(source, f"PEXPIREAT {{t}}list {YEAR_2100_MS}", "XGROUP CREATE {t}stream group 0")
            call(source, "XREADGROUP GROUP group first COUNT 2 STREAMS {t}stream >")
        begin_stalled_drain(shards)
        assert call(target, "DBSIZE", "KEYS *", "RANDOMKEY", "FLUSHALL") == [0, [], None, b"OK"]

        # The new node receives the unfinished import in a snapshot, and has another number of cores.
        shards.launch(TARGET_REPLICA, "--cores", min(os.sched_getaffinity(0)))
        await_import(shards, TARGET_REPLICA)
        assert decoded(source.ask("EVAL", FILL, 0, 1601, 1700)) is None
        call(source, "LPOP {t}list 7", "SPOP {t}set 7", "XREADGROUP GROUP group second COUNT 2 STREAMS {t}stream >")
        expected = contents(source)
        finish_drain(shards)
        assert contents(target) == expected
        assert call(source, "DBSIZE") == [0]

        def has_everything(node: int) -> bool:
            with direct(shards, node) as wire:
                return call(wire, "READONLY") == [b"OK"] and contents(wire) == expected

        until(lambda: has_everything(TARGET_REPLICA), "the data on the replica")
        for node in (TARGET_REPLICA, TARGET):
            shards.kill(node)
            shards.start(node)
            until(lambda node=node: has_everything(node), "the data after a restart")


def test_a_flush_of_the_source_reaches_the_keys_that_were_already_sent() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        call(source, "SELECT 1", "SET {t}kept 1", "SELECT 0", "SET {t}flushed 1")
        begin_stalled_drain(shards)
        assert call(source, "FLUSHDB", "SET {t}later 1") == [b"OK", b"OK"]
        finish_drain(shards)
        assert call(target, "KEYS *", "SELECT 1", "KEYS *") == [[b"{t}later"], b"OK", [b"{t}kept"]]


def test_a_cancellation_or_a_lack_of_memory_leaves_the_keys_on_the_source() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        begin_stalled_drain(shards)
        shards.ask(SOURCE, "SHARDING", "CANCEL")
        until(lambda: not operation(shards) and dataset_bytes(shards, TARGET) == 0, "the end of the import")
        script, sort, swap = call(source, "EVAL return(redis.call('incr','b')) 0", "SORT {t} BY *", "SWAPDB 0 1")
        assert b"non local key" in script and b"denied" in sort and b"not allowed" in swap

        assert call(target, "CONFIG SET maxmemory 2mb maxmemory-policy noeviction") == [b"OK"]
        drain(shards, UNLIMITED)
        until(lambda: "too little memory" in (operation(shards)["obstacle"] or ""), "the reason in the status")
        assert call(source, "APPEND {t}long x") == [4_000_002]
        call(target, "CONFIG SET maxmemory 0")
        until(lambda: not operation(shards), "the end of the drain")
        assert call(target, "STRLEN {t}long") == [4_000_002]


def test_watches_caches_and_waiters_notice_a_move_but_subscribers_do_not() -> None:
    with two_shards() as shards, contextlib.ExitStack() as stack:
        watcher, cache, waiter = (stack.enter_context(direct(shards, SOURCE)) for _ in range(3))
        subscribers = [stack.enter_context(direct(shards, node)) for node in (SOURCE, TARGET)]
        call(watcher, "SET key 1", "WATCH key")
        call(cache, "HELLO 3", "CLIENT TRACKING ON", "GET key")
        waiter.send(b"BLPOP queue 0\r\n")
        until(lambda: b"blocked_clients:1" in shards.ask(SOURCE, "INFO", "clients"), "the blocked client")
        for subscriber in subscribers:
            assert call(subscriber, "CONFIG SET notify-keyspace-events KEAn", "PSUBSCRIBE __key*")[0] == b"OK"
        finish_drain(shards)
        assert call(watcher, "MULTI", "EXEC") == [b"OK", None]
        assert decoded(cache.reply()) == [b"invalidate", [b"key"]]
        assert waiter.reply().startswith(b"-MOVED")
        assert all(call(subscriber, "PING") == [[b"pong", b""]] for subscriber in subscribers)


def test_a_job_that_is_pending_during_the_move_is_delivered_again() -> None:
    with two_shards("--job-queues", "*") as shards, Wire(shards.addresses[SOURCE]) as wire:
        begin_stalled_drain(shards)
        # The pause keeps the source from dropping the pending job after its grace period.
        call(wire, "RPUSH {t}jobs job", "BLPOP {t}jobs 0", "CLIENT PAUSE 600000 WRITE")
        drain(shards, UNLIMITED)
        until(lambda: shards.ask(TARGET, "LRANGE", "{t}jobs", 0, -1) == [b"job"], "the requeued job")


def test_a_queue_that_is_written_faster_than_the_rate_still_moves() -> None:
    size, length = 60_000, 5000 if IS_FULL else 20
    with two_shards("--max-value", "512mb") as shards, Wire(shards.addresses[SOURCE]) as wire:
        # The end of the string travels in the tail, as one effect that is larger than the window.
        ending = b"y" * (size * length // 2)
        wire.ask("SETRANGE", "{t}string", size * length, "x")
        for number in range(length):
            wire.ask("RPUSH", "{t}queue", b"%*d" % (size, number))
        begin_stalled_drain(shards)
        wire.ask("APPEND", "{t}string", ending)
        for number in itertools.takewhile(lambda _: operation(shards), itertools.count()):
            assert decoded(wire.ask("RPUSH", "{t}queue", b"%*d" % (size, length + number))) == length + 1
            assert int(decoded(wire.ask("LPOP", "{t}queue"))) == number
        assert decoded(wire.ask("GETRANGE", "{t}string", size * length, -1)) == b"x" + ending


def test_slots_move_while_commands_keep_the_stores_of_all_cores_busy() -> None:
    with two_shards() as shards, ThreadPoolExecutor(4) as pool:
        has_ended = threading.Event()

        def search_keys() -> None:
            with direct(shards, SOURCE) as wire:
                while not has_ended.is_set():
                    assert call(wire, *["KEYS *absent"] * 50) == [[]] * 50

        shards.ask(SOURCE, "EVAL", "for i = 1, 100 do redis.call('set', '{t}' .. i, i) end", 0)
        searches = [pool.submit(search_keys) for _ in range(4)]
        try:
            finish_drain(shards)
        finally:
            has_ended.set()
        for search in searches:
            search.result()
        assert shards.ask(TARGET, "DBSIZE") == 100


if __name__ == "__main__":
    run(sys.modules[__name__])
