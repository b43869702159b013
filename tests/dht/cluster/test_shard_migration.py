"""Tests that data and the state of clients stay correct while slots move between two shards.

With `--full`, it also moves values of hundreds of megabytes under a flood of writes.
"""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from support.processes import freeze
from support.programs import DHT
from support.resp import Wire, decoded
from support.timeouts import STABLE_ELECTIONS, WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.shards import CLUSTER_PORT, ShardedCluster, pipeline

SOURCE, TARGET, TARGET_REPLICA = 1, 2, 3
# Rate limits for a drain, which moves all slots off a shard, in bytes per second. The keys with the hash tag {t} share
# one slot. At the rate STALLED, that slot does not finish moving during a test.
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


def direct(shards: ShardedCluster, node: int) -> Wire:
    """Connects to the port at which a node serves only its own shard."""
    return shards.connect(node, CLUSTER_PORT)


def operation(shards: ShardedCluster) -> dict:
    return shards.sharding("STATUS", node=SOURCE)["operation"] or {}


def drain(shards: ShardedCluster, rate: int) -> dict:
    return shards.sharding("DRAIN", "a", "RATE", rate, "CONFIRM", node=SOURCE)


def begin_stalled_drain(shards: ShardedCluster) -> None:
    """Starts a very slow drain, and returns once the target has received some of the data of the {t} keys."""
    assert shards.ask(SOURCE, "SETRANGE", "{t}long", 4_000_000, "x") == 4_000_001
    drain(shards, STALLED)
    await_import(shards, TARGET)


def finish_drain(shards: ShardedCluster) -> None:
    shards.move(SOURCE, "DRAIN", "a", "RATE", UNLIMITED)


def dataset_bytes(shards: ShardedCluster, node: int) -> int:
    return int(shards.ask(node, "INFO", "memory").split(b"used_memory_dataset:")[1].split()[0])


def await_import(shards: ShardedCluster, node: int) -> None:
    until(lambda: dataset_bytes(shards, node) > 0, "the first imported key")


@contextlib.contextmanager
def two_shards(*options: str) -> Iterator[ShardedCluster]:
    with ShardedCluster(DHT, "--cluster-client-port", CLUSTER_PORT, *STABLE_ELECTIONS, *options) as shards:
        shards.launch(SOURCE, "a")
        shards.launch(TARGET, "b")
        yield shards
        shards.check_running()


def contents(wire: Wire) -> list:
    found = []
    for database in (3, 0):
        found += pipeline(wire, f"SELECT {database}", "GET {t}string", "LRANGE {t}list 0 -1", "PEXPIRETIME {t}list")
        found += pipeline(wire, "ZRANGE {t}zset 0 -1 WITHSCORES", "XRANGE {t}stream - +", "XPENDING {t}stream group")
        found += map(sorted, pipeline(wire, "HGETALL {t}hash", "SMEMBERS {t}set", "HPEXPIRETIME {t}hash FIELDS 1 f"))
    return found


def test_all_types_arrive_with_the_changes_during_the_move_and_survive_a_restart() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        for database, count in ((3, 5), (0, 1600)):
            pipeline(source, f"SELECT {database}", "HSET {t}hash f v")
            pipeline(source, f"HPEXPIREAT {{t}}hash {YEAR_2100_MS} FIELDS 1 f")
            assert decoded(source.ask("EVAL", FILL, 0, 1, count)) is None
            pipeline(source, f"PEXPIREAT {{t}}list {YEAR_2100_MS}", "XGROUP CREATE {t}stream group 0")
            pipeline(source, "XREADGROUP GROUP group first COUNT 2 STREAMS {t}stream >")
        messages = [f"XADD {{t}}once IDMP producer {name} * f v" for name in ("before", "during")]
        ids = pipeline(source, "XADD {t}once * f v", "XCFGSET {t}once IDMP-DURATION 5000", messages[0])[2:]
        begin_stalled_drain(shards)
        assert pipeline(target, "DBSIZE", "KEYS *", "RANDOMKEY", "FLUSHALL") == [0, [], None, b"OK"]

        # The new replica gets a snapshot that includes the data of the partly moved slot. The replica runs on one core,
        # so that its number of cores differs from that of the target's leader.
        shards.launch(TARGET_REPLICA, "b", "--cores", min(os.sched_getaffinity(0)))
        await_import(shards, TARGET_REPLICA)
        assert decoded(source.ask("EVAL", FILL, 0, 1601, 1700)) is None
        pipeline(source, "LPOP {t}list 7", "SPOP {t}set 7", "XREADGROUP GROUP group second COUNT 2 STREAMS {t}stream >")
        ids += pipeline(source, messages[1])
        expected = contents(source)
        finish_drain(shards)
        assert contents(target) == expected
        assert pipeline(target, "SELECT 0", *messages)[1:] == ids
        assert pipeline(source, "DBSIZE") == [0]

        def has_everything(node: int) -> bool:
            with direct(shards, node) as wire:
                return pipeline(wire, "READONLY") == [b"OK"] and contents(wire) == expected

        until(lambda: has_everything(TARGET_REPLICA), "the data on the replica")
        for node in (TARGET_REPLICA, TARGET):
            shards.kill(node)
            shards.start(node)
            until(lambda node=node: has_everything(node), "the data after a restart")


def test_a_flush_of_the_source_reaches_the_keys_that_were_already_sent() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        pipeline(source, "SELECT 1", "SET {t}kept 1", "SELECT 0", "SET {t}flushed 1")
        begin_stalled_drain(shards)
        assert pipeline(source, "FLUSHDB", "SET {t}later 1") == [b"OK", b"OK"]
        finish_drain(shards)
        assert pipeline(target, "KEYS *", "SELECT 1", "KEYS *") == [[b"{t}later"], b"OK", [b"{t}kept"]]


def test_a_cancellation_or_a_lack_of_memory_leaves_the_keys_on_the_source() -> None:
    with two_shards() as shards, direct(shards, SOURCE) as source, direct(shards, TARGET) as target:
        begin_stalled_drain(shards)
        shards.sharding("CANCEL", node=SOURCE)
        until(lambda: not operation(shards) and dataset_bytes(shards, TARGET) == 0, "the end of the import")
        script, sort, swap = pipeline(source, "EVAL return(redis.call('incr','b')) 0", "SORT {t} BY *", "SWAPDB 0 1")
        assert b"non local key" in script and b"denied" in sort and b"not allowed" in swap

        assert pipeline(target, "CONFIG SET maxmemory 2mb maxmemory-policy noeviction") == [b"OK"]
        plan = drain(shards, UNLIMITED)
        until(lambda: "too little memory" in (operation(shards).get("obstacle") or ""), "the reason in the status")
        assert pipeline(source, "APPEND {t}long x") == [4_000_002]
        pipeline(target, "CONFIG SET maxmemory 0")
        shards.await_end(plan)
        shards.await_agreement()
        assert pipeline(target, "STRLEN {t}long") == [4_000_002]


def resume(shards: ShardedCluster, node: int) -> None:
    shards.processes[node].send_signal(signal.SIGCONT)


def copy_suspended(shards: ShardedCluster) -> list[str]:
    folder = tempfile.mkdtemp(dir=shards.folder)
    return [str(shutil.copytree(shards.data(node), f"{folder}/{node}")) for node in (SOURCE, TARGET)]


def copy_directories(shards: ShardedCluster) -> list[str]:
    """Copies the directories of both shards as they are at one moment."""
    for node in (SOURCE, TARGET):
        freeze(shards.processes[node])
    copies = copy_suspended(shards)
    for node in (SOURCE, TARGET):
        resume(shards, node)
    return copies


def export(*words: str, error: str = "") -> bytes:
    ended = subprocess.run([DHT, "export", *words], capture_output=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert ended.returncode == (5 if error else 0) and error.encode() in ended.stderr, (words, ended.stderr)
    return ended.stdout


def test_an_export_of_stopped_shards_is_whole_or_fails() -> None:
    keys = 500
    with two_shards("--log-segment", "1mb") as shards, shards.connect(SOURCE) as source:
        pipeline(source, *(f"SET {key} exported" for key in range(keys)))
        before = copy_directories(shards)
        shards.move(SOURCE, "REBALANCE")
        a, b = copy_directories(shards)
        assert export(a).count(b"exported") + export(b).count(b"exported") == keys
        assert export("--rdb", b, a).count(b"exported") == keys
        export(a, b, a, error="both belong to shard a")
        export(a, b + "-typo", error="there is no directory")
        export(before[0], b, error="slots are both in")
        export(a, before[1], error="lack 8192 slots")
        assert 0 < export("--allow-partial", a, before[1]).count(b"exported") < keys

        plan = drain(shards, STALLED)
        until(lambda: shards.sharding("STATUS", node=TARGET)["operation"], "the drain")
        a, b = copy_directories(shards)
        export(a, error="slots were moving")
        assert 0 < export("--allow-partial", a).count(b"exported") < keys

        def catches_a_handover() -> bool:
            """Lets the shards run in turns, so that the source's turn ends between a release and its activation."""
            for node in (TARGET, SOURCE):
                resume(shards, node)
                shards.ask(node, "PING")
                time.sleep(0.02)
                freeze(shards.processes[node])
            copies = copy_suspended(shards)
            assert export(*copies).count(b"exported") == keys
            return sum(export("--allow-partial", copy).count(b"exported") for copy in copies) < keys

        freeze(shards.processes[TARGET])
        drain(shards, UNLIMITED)
        freeze(shards.processes[SOURCE])
        until(catches_a_handover, "a batch that is released but not activated")
        for node in (SOURCE, TARGET):
            resume(shards, node)
        shards.await_end(plan)


def test_watches_caches_and_waiters_notice_a_move_but_subscribers_do_not() -> None:
    with two_shards() as shards, contextlib.ExitStack() as stack:
        watcher, cache, waiter = (stack.enter_context(direct(shards, SOURCE)) for _ in range(3))
        subscribers = [stack.enter_context(direct(shards, node)) for node in (SOURCE, TARGET)]
        pipeline(watcher, "SET key 1", "WATCH key")
        pipeline(cache, "HELLO 3", "CLIENT TRACKING ON", "GET key")
        waiter.send(b"BLPOP queue 0\r\n")
        shards.await_blocked(SOURCE, 1)
        for subscriber in subscribers:
            assert pipeline(subscriber, "CONFIG SET notify-keyspace-events KEAn", "PSUBSCRIBE __key*")[0] == b"OK"
        finish_drain(shards)
        assert pipeline(watcher, "MULTI", "EXEC") == [b"OK", None]
        assert decoded(cache.reply()) == [b"invalidate", [b"key"]]
        assert waiter.reply().startswith(b"-MOVED")
        assert all(pipeline(subscriber, "PING") == [[b"pong", b""]] for subscriber in subscribers)


def test_a_job_that_is_pending_during_the_move_is_delivered_again() -> None:
    with two_shards("--job-queues", "*") as shards, shards.connect(SOURCE) as wire:
        begin_stalled_drain(shards)
        # With --job-queues, the source keeps a copy of the popped job for a while, in case the job must be delivered
        # again. CLIENT PAUSE keeps the source from dropping the copy before the slot has moved.
        pipeline(wire, "RPUSH {t}jobs job", "BLPOP {t}jobs 0", "CLIENT PAUSE 600000 WRITE")
        drain(shards, UNLIMITED)
        until(lambda: shards.ask(TARGET, "LRANGE", "{t}jobs", 0, -1) == [b"job"], "the requeued job")


def test_a_queue_that_is_written_faster_than_the_rate_still_moves(full) -> None:
    size, length = 60_000, 5000 if full else 20
    with two_shards("--max-value", "512mb") as shards, shards.connect(SOURCE) as wire:
        # `ending` is appended after the move has begun, so it is sent with the changes that follow the snapshot. It
        # forms a single effect that is larger than the source's limit on unacknowledged bytes.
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
                    assert pipeline(wire, *["KEYS *absent"] * 50) == [[]] * 50

        shards.ask(SOURCE, "EVAL", "for i = 1, 100 do redis.call('set', '{t}' .. i, i) end", 0)
        searches = [pool.submit(search_keys) for _ in range(4)]
        try:
            finish_drain(shards)
        finally:
            has_ended.set()
        for search in searches:
            search.result()
        assert shards.ask(TARGET, "DBSIZE") == 100
