"""The rows of dht's other commands: collections, scripts, queues, pub/sub, and what applications typically send."""

import contextlib
import hashlib
import itertools
import math
import os
import select
import shlex
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any
from unittest import mock

from support.processes import resident
from support.resp import Wire, encoded
from support.timeouts import WAIT_SECONDS_MAX

from benchmarks.clients import benchmark_rate, finish, on_client_cpus, start_benchmark
from benchmarks.loads import KEYS, SETTLE_SECONDS, rates
from benchmarks.ratios import BYTES, Sample
from benchmarks.servers import ONE_CORE, STORES, store
from benchmarks.setups import Experiment, Row, Setup, Special
from benchmarks.testbed import CLIENT_CPUS, CPUS, ClientTimer, CpuTimer, Server, Testbed, ask

# valkey-benchmark replaces this word with a random number of 12 digits.
RANDOM = "__rand_int__"
BATCH = 1000
# valkey-benchmark cannot time a run of less than a millisecond.
OPERATIONS_MIN, ROUND_TRIPS_MIN = 1000, 5
ELEMENTS = 1_000_000
SUBSCRIBERS = 1000
MESSAGE = "x" * 32
# For each type, the request that adds the element {n} to {key}.
ADDITIONS = {
    "hash": "HSET {key} element:{n:012} value:{n:04}",
    "integer-hash": "HSET {key} element:{n:012} {n}",
    "list": "RPUSH {key} element:{n:012}",
    "set": "SADD {key} element:{n:012}",
    "integer-set": "SADD {key} {n}",
    "sorted-set": "ZADD {key} {score} element:{n:012}",
    "stream": "XADD {key} * sensor {n} temperature 19.8",
}
# The data that is stored before a request that contains the given word: a request, and the values for its {n}.
DATA_SETS = {
    "set": (ADDITIONS["set"], range(100_000)),
    "left": (ADDITIONS["set"], range(200)),
    "right": (ADDITIONS["set"], range(180, 380)),
    "ranks": (ADDITIONS["sorted-set"], range(ELEMENTS)),
    "scores": (ADDITIONS["sorted-set"], range(100_000)),
    "hash": (ADDITIONS["hash"], range(20)),
    "list": (ADDITIONS["list"], range(10_000)),
    "stream": (ADDITIONS["stream"], range(10_000)),
    f"key:{RANDOM}": ("SET key:{n:012} " + "x" * 100, range(KEYS)),
    f"big:{RANDOM}": ("SETRANGE big:{n:012} 200000 x", range(200)),
    f"bits:{RANDOM}": ("SETRANGE bits:{n:012} 4000000 x", range(16)),
    f"numbers:{RANDOM}": ("RPUSH numbers:{n:012} " + " ".join(str(n * 7919 % 100_003) for n in range(3000)), range(64)),
}
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
LIMIT = (
    "local count = redis.call('INCR', KEYS[1]) if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end "
    "return {count, redis.call('PTTL', KEYS[1])}"
)
COUNT = (
    "local count = redis.call('INCR', KEYS[1]) if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end return count"
)
# Like the scripts of BullMQ, this script derives its keys from an argument.
ENQUEUE = (
    "local id = redis.call('INCR', ARGV[1] .. ':id') redis.call('HSET', ARGV[1] .. ':job', 'id', id) "
    "return redis.call('ZADD', ARGV[1] .. ':due', id, id % 100)"
)


def sha(script: str) -> str:
    return hashlib.sha1(script.encode()).hexdigest()


def addition(request: str, key: str, number: int) -> str:
    return request.format(key=key, n=number, score=number * 7919 % 1_000_003)


def send(server: Server, requests: Iterable[str]) -> None:
    """Sends requests in batches, so that no server's buffers grow."""
    waiting = iter(requests)
    with Wire(server.address) as wire:
        while batch := list(itertools.islice(waiting, BATCH)):
            wire.send("\r\n".join([*batch, ""]).encode())
            errors = [reply for _ in batch if (reply := wire.reply()).startswith(b"-")]
            assert not errors, f"a request has failed: {errors[0]}"


def prepare(bed: Testbed, server: Server, request: str) -> None:
    """Stores the data sets and the scripts that a request needs."""
    words = set(shlex.split(request))
    for word in words & DATA_SETS.keys() - server.data_sets:
        template, numbers = DATA_SETS[word]
        send(server, (addition(template, word, number) for number in numbers[: bed.scaled(len(numbers))]))
        server.data_sets.add(word)
    for script in UNLOCK, LIMIT:
        if sha(script) in words:
            ask(server.address, "SCRIPT", "LOAD", script)


def operation_count(bed: Testbed, typical_rate: int, in_flight: int) -> int:
    """Returns a number of operations that takes about `bed.seconds`, and fills the last pipeline of each connection."""
    count = max(bed.scaled(typical_rate) * bed.seconds, OPERATIONS_MIN, ROUND_TRIPS_MIN * in_flight)
    return math.ceil(count / in_flight) * in_flight


def commands(
    bed: Testbed,
    server: Server,
    request: str,
    typical_rate: int,
    keys: int = KEYS,
    connections: int = 50,
    depth: int = 1,
    options: str = "",
    client_cpus: list[int] = CLIENT_CPUS,
    is_bulk: bool = False,
) -> Sample:
    """Repeats an operation with valkey-benchmark. The operation may consist of several requests, separated by " ; "."""
    prepare(bed, server, request)
    count = operation_count(bed, typical_rate, connections * depth)
    # valkey-benchmark counts single requests.
    requests = count * (request.count(" ; ") + 1)
    arguments = f"-c {connections} -P {depth} -n {requests} -r {keys} {options} -- {request}"
    client_timer = ClientTimer(bed, server) if is_bulk else None
    timer = CpuTimer(server)
    rate = benchmark_rate(start_benchmark(bed, server, arguments, cpus=client_cpus))
    return rates(count, requests / rate, timer.seconds(), client_timer)


def queue(bed: Testbed, server: Server, depth: int) -> Sample:
    count, timer = operation_count(bed, 60_000, 50 * depth), CpuTimer(server)
    # Like real workers, the consumers take one element at a time.
    consumers = start_benchmark(bed, server, f"-c 50 -n {count} BRPOP queue 0")
    finish(start_benchmark(bed, server, f"-c 50 -P {depth} -n {count} LPUSH queue {MESSAGE}"))
    return rates(count, count / benchmark_rate(consumers), timer.seconds())


def fan_out(bed: Testbed, server: Server, depth: int) -> Sample:
    count, buffer = operation_count(bed, 4000, 50 * depth), bytearray(1 << 20)
    with contextlib.ExitStack() as stack, select.epoll() as poller, on_client_cpus():
        subscribers = [stack.enter_context(Wire(server.address)) for _ in range(bed.scaled(SUBSCRIBERS))]
        for wire in subscribers:
            wire.ask("SUBSCRIBE", "news")
            poller.register(wire.socket, select.EPOLLIN)
        missing = len(subscribers) * count * len(encoded([b"message", b"news", MESSAGE.encode()]))
        timer, start = CpuTimer(server), time.monotonic()
        publisher = start_benchmark(bed, server, f"-c 50 -P {depth} -n {count} PUBLISH news {MESSAGE}")
        while missing > 0:
            sizes = [os.readv(descriptor, [buffer]) for descriptor, _ in poller.poll(WAIT_SECONDS_MAX)]
            assert sizes and all(sizes), "a subscriber did not receive all messages"
            missing -= sum(sizes)
        sample = rates(count, time.monotonic() - start, timer.seconds())
        finish(publisher)
        return sample


def store_without_huge_pages(bed: Testbed, name: str) -> Server:
    # With huge pages, resident memory grows in steps of 2 MiB, which would be an error of 2 bytes per element.
    with mock.patch.dict(os.environ, MIMALLOC_ALLOW_THP="0"):
        return store(bed, name)


def element_size(bed: Testbed, server: Server, request: str, per_key: int) -> Sample:
    def resident_after(requests: Iterable[str]) -> int:
        send(server, requests)
        time.sleep(SETTLE_SECONDS * min(1, bed.scale))  # Allocators return free pages with a delay.
        return resident(server.processes[0])

    # Other keys come first, so that the server's fixed costs are not counted.
    before = resident_after(f"SET padding:{number} 1" for number in range(bed.scaled(KEYS)))
    count = bed.scaled(ELEMENTS)
    after = resident_after(addition(request, f"key:{number // per_key}", number) for number in range(count))
    return {BYTES: (after - before) / count}


def operation(request: str, typical_rate: int, **options: Any) -> partial[Sample]:
    return partial(commands, request=request, typical_rate=typical_rate, **options)


# Each of these loads becomes a row at depth 1 and a row at depth 16.
PIPELINED: list[tuple[str, str, Callable[..., Sample]]] = [
    ("collection-sadd", "SADD", operation(f"SADD added element:{RANDOM}", 300_000, keys=ELEMENTS)),
    ("collection-sismember", "SISMEMBER", operation(f"SISMEMBER set element:{RANDOM}", 300_000, keys=200_000)),
    ("collection-sinter", "SINTER of 200 and 200", operation("SINTER left right", 100_000)),
    ("collection-zadd", "ZADD", operation(f"ZADD scores {RANDOM} element:{RANDOM}", 200_000)),
    ("collection-zrange", "ZRANGE of 100", operation("ZRANGE ranks 500000 500099", 100_000)),
    ("collection-zrank", "ZRANK in a million", operation(f"ZRANK ranks element:{RANDOM}", 200_000, keys=ELEMENTS)),
    ("collection-hgetall", "HGETALL of 20", operation("HGETALL hash", 200_000)),
    ("collection-lrange", "LRANGE of 100", operation("LRANGE list 0 99", 100_000)),
    ("collection-xadd", "XADD", operation(f"XADD events * sensor {RANDOM} temperature 19.8", 300_000)),
    ("collection-xrange", "XRANGE of 100", operation("XRANGE stream - + COUNT 100", 30_000)),
    ("messaging-lock", "SET NX and an unlock script",
     operation(f"SET lock token NX PX 30000 ; EVALSHA {sha(UNLOCK)} 1 lock token", 100_000)),
    ("messaging-limit", "a rate-limit script", operation(f"EVALSHA {sha(LIMIT)} 1 limit:{RANDOM}", 100_000, keys=10_000)),
    ("messaging-multi", "MULTI of five commands", operation(
        f"MULTI ; SET a:{RANDOM} x ; GET a:{RANDOM} ; INCR b ; HSET c {RANDOM} x ; EXPIRE c 600 ; EXEC", 60_000, keys=10_000)),
    ("messaging-queue", "LPUSH and BRPOP", queue),
    ("messaging-publish", "PUBLISH to 1,000 subscribers", fan_out),
]  # fmt: skip

# The typical requests of applications. As on a small machine, the client may use all CPUs.
typical = partial(operation, connections=8, client_cpus=CPUS)
GET, MGET = f"GET key:{RANDOM}", "MGET" + f" key:{RANDOM}" * 20
EVERYDAY = [
    ("one", "GET, 1 connection", typical(GET, 20_000, connections=1)),
    ("four", "GET, 4 connections", typical(GET, 60_000, connections=4)),
    ("sixteen", "GET, 16 connections", typical(GET, 90_000, connections=16)),
    ("reconnect", "GET, a new connection for each request", typical(GET, 10_000, connections=4, options="-k 0")),
    ("write-20kb", "SET of 20 kB, 8 connections",
     typical(f"SET blob:{RANDOM} {'x' * 20_000}", 25_000, keys=2000, is_bulk=True)),
    ("read-200kb", "GET of 200 kB, 8 connections", typical(f"GET big:{RANDOM}", 8000, keys=200, is_bulk=True)),
    ("mget", "MGET of 20, 8 connections", typical(MGET, 40_000)),
    ("mget8", "MGET of 20, 8 connections, depth 8", typical(MGET, 80_000, depth=8)),
    ("mset", "MSET of 10, 8 connections", typical("MSET" + f" key:{RANDOM} value" * 10, 40_000)),
    ("del", "DEL of 4 keys, 8 connections, depth 16", typical("DEL" + f" gone:{RANDOM}" * 4, 400_000, depth=16)),
    ("publish", "SET and PUBLISH, 8 connections, depth 16",
     typical(f"SET key:{RANDOM} value ; PUBLISH changes {RANDOM}", 300_000, depth=16)),
    ("multi", "MULTI on two keys, 8 connections, depth 16",
     typical(f"MULTI ; INCR from:{RANDOM} ; INCR to:{RANDOM} ; EXEC", 200_000, depth=16)),
    ("hot-list", "LPUSH to one list, 16 connections", typical("LPUSH jobs job", 90_000, connections=16)),
    ("script", "a script on its key, 8 connections", typical(f'EVAL "{COUNT}" 1 count:{RANDOM}', 50_000)),
    ("undeclared", "a script with undeclared keys, 8 connections", typical(f'EVAL "{ENQUEUE}" 0 q:{RANDOM}', 40_000)),
    ("bitcount", "BITCOUNT of 4 MB, 4 connections", typical(f"BITCOUNT bits:{RANDOM}", 4000, keys=16, connections=4)),
    ("sort", "SORT of 3,000 elements, 32 connections",
     typical(f"SORT_RO numbers:{RANDOM} LIMIT 0 1", 6000, keys=64, connections=32)),
]  # fmt: skip


def everyday_rows(prefix: str) -> list[Row]:
    return [Special(f"dht-everyday-{prefix}-{name}", title, load, "valkey-benchmark") for name, title, load in EVERYDAY]


SETUPS = [
    Setup("one core", STORES, store, has_one_core=True, rows=[
        Special(f"dht-{name}-{depth}", f"{title}, depth {depth}", partial(load, depth=depth), "valkey-benchmark")
        for name, title, load in PIPELINED for depth in (1, 16)
    ]),
    Setup("all cores", STORES, store, everyday_rows("default")),
    Setup("all cores", ["dht", "dht" + ONE_CORE], store, everyday_rows("spread")),
    Setup("one core", STORES, store, everyday_rows("core"), has_one_core=True),
    # Each size needs fresh servers, because a server reuses the memory of deleted keys.
    *(Setup("one core", STORES, store_without_huge_pages, has_one_core=True, rows=[
        Experiment(f"dht-element-{kind}-{per_key}", f"memory per element of a {kind} of {per_key:,}",
                   partial(element_size, request=request, per_key=per_key), ""),
    ]) for kind, request in ADDITIONS.items() for per_key in (10, 100, 400, ELEMENTS)),
]  # fmt: skip
