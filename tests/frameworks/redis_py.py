"""Tests the coordination features of redis-py: locks, transactions, pub/sub and client-side caching."""

import concurrent.futures
import sys

import redis
from redis.cache import CacheConfig
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks.harness import NUMBERS, URL, client, wait_for_hang, worker

THREADS = 4
LOCK_HOLDER = "from frameworks.harness import *; client.lock('orphan', timeout=2).acquire(); hang_once()"


def repeat_concurrently(function):
    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(function, range(THREADS * len(NUMBERS))))


def test_lock_excludes_other_threads():
    def increment(_number):
        with client.lock("lock", timeout=600, sleep=0.01, blocking_timeout=WAIT_SECONDS_MAX) as lock:
            value = int(client.get("counter") or 0)
            assert lock.extend(1) and lock.reacquire()
            client.set("counter", value + 1)

    repeat_concurrently(increment)
    assert int(client.get("counter")) == THREADS * len(NUMBERS)


def test_lock_of_killed_process_expires():
    with worker(sys.executable, "-c", LOCK_HOLDER):
        wait_for_hang()
    assert client.lock("orphan").acquire(blocking_timeout=WAIT_SECONDS_MAX)


def test_watched_pipelines_lose_no_update():
    keys = [f"copy:{number}" for number in range(8)]

    def increment(pipeline):
        value = int(pipeline.get(keys[0]) or 0)
        pipeline.multi()
        for key in keys:
            pipeline.set(key, value + 1)

    repeat_concurrently(lambda _number: client.transaction(increment, *keys))
    assert {int(value) for value in client.mget(keys)} == {THREADS * len(NUMBERS)}


def test_subscribers_receive_pipelined_messages_in_order():
    for protocol in (2, 3):
        channel = f"news{protocol}"
        with redis.Redis.from_url(URL, protocol=protocol).pubsub() as subscriber:
            subscriber.subscribe(channel)
            subscriber.psubscribe(f"{channel}*")
            assert [subscriber.get_message(timeout=WAIT_SECONDS_MAX)["data"] for _ in range(2)] == [1, 2]
            pipeline = client.pipeline(transaction=False)
            for number in NUMBERS:
                pipeline.publish(channel, number)
            assert pipeline.execute() == [2] * len(NUMBERS)
            for number in NUMBERS:
                for kind in ("message", "pmessage"):
                    message = subscriber.get_message(timeout=WAIT_SECONDS_MAX)
                    assert (message["type"], int(message["data"])) == (kind, number)


def test_client_side_cache_is_invalidated():
    cached = redis.Redis.from_url(URL, protocol=3, cache_config=CacheConfig())
    keys = [f"cached:{number}" for number in NUMBERS]
    client.mset(dict.fromkeys(keys, "old"))
    assert {cached.get(key) for key in keys} == {b"old"}
    hits = client.info("stats")["keyspace_hits"]
    assert {cached.get(key) for key in keys} == {b"old"}
    assert client.info("stats")["keyspace_hits"] == hits, "the second reads must come from the client's cache"
    client.mset(dict.fromkeys(keys, "new"))
    until(lambda: {cached.get(key) for key in keys} == {b"new"})
