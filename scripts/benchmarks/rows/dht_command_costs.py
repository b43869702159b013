"""The rows of dht's CPU time for many commands on realistic data. They look for slow commands that the other rows miss.

One connection sends pipelined batches, so the rows show the cost of the commands rather than that of the network.
"""

import functools
import json
import math
import random
import re
import time
from collections.abc import Iterator
from functools import partial

from support.resp import Wire, encoded

from benchmarks.clients import on_client_cpus
from benchmarks.ratios import PER_CPU_SECOND, Sample
from benchmarks.servers import STORES, store
from benchmarks.setups import Setup, Special
from benchmarks.testbed import CpuTimer, Server, Testbed

RECORD = {"id": 7, "name": "report", "args": [*range(20)], "opts": {"retry": True, "at": 1.5e9, "tags": ["a", "b"]}}
# The arguments that these words stand for.
WORDS = {
    "RECORD": json.dumps(RECORD, separators=(",", ":")),
    "PAGE": "y" * 8000,
    "JSON": "local r = cjson.decode(ARGV[1]) r.id = r.id + 1 return cjson.encode(r)",
    "MSGPACK": "return #cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1]))).args",
    "CALLS": "for i = 1, 50 do redis.call('hget', KEYS[1], 'f' .. i) end",
    "TABLE": "return #redis.call('lrange', KEYS[1], 0, 499)",
    "RETURN": "return redis.call('hgetall', KEYS[1])",
    "WRITES": "for i = 1, 20 do redis.call('zadd', KEYS[1], ARGV[1] + i, 'm' .. ARGV[1] + i) end",
    "LOOP": "local n = 0 for i = 1, 2000 do n = n + i % 7 end return n",
    "TEXT": "local t = {} for w in ARGV[1]:gmatch('%w+') do t[#t + 1] = string.format('%s-%d', w, #t) end "
    "return table.concat(t)",
}
# In an operation, #N is a random number below N, and a semicolon separates the requests.
OPERATIONS = {
    "get": "get s:#200000",
    "set-ex": "set s:#200000 RECORD ex 600",
    "getex": "getex s:#200000 ex 900",
    "lock": "set lock:#1000 x nx px 30000; del lock:#1000",
    "incrbyfloat": "incrbyfloat f:#1000 0.25",
    "append": "append log:#500 RECORD",
    "set-8kb": "set page:#3000 PAGE",
    "expire": "expire s:#200000 1000; ttl s:#200000",
    "rename": "rename a b; rename b a",
    "scan": "scan 0 match s:1* count 1000",
    "keys": "keys nothing:*",
    "randomkey": "randomkey",
    "hget": "hget h100:#200 f#100",
    "hgetall": "hgetall h100:#200",
    "hmget": "hmget h100:#200" + " f#100" * 10,
    "hset": "hset h100:#200 f#100 v#100000",
    "hincrby": "hincrby counts:#200 f#100 1",
    "hset-large": "hset jobs f#100000 RECORD",
    "hscan": "hscan hbig 0 count 500",
    "hrandfield": "hrandfield hbig 20",
    "hexpire": "hexpire hbig 5000 fields 1 f#100000",
    "queue": "rpush lbig RECORD; lpop lbig",
    "ltrim": "lpush recent:#100 RECORD; ltrim recent:#100 0 99",
    "lindex": "lindex lbig #50000",
    "lrem": "lrem l1000 -1 e0; lpush l1000 e0",
    "lpos": "lpos l1000 e#1000",
    "lrange": "lrange l1000 0 -1",
    "sadd": "sadd sbig m#100000; srem sbig m#100000",
    "smembers": "smembers s1000:0",
    "sunion": "sunion s1000:0 s1000:1",
    "sinterstore": "sinterstore out s1000:0 sbig",
    "sdiff": "sdiff s1000:0 s1000:1",
    "srandmember": "srandmember sbig 20",
    "zincrby": "zincrby zbig 1.5 m#100000",
    "zadd": "zadd z100:#200 #100000.25 m#100",
    "zrange": "zrange z100:#200 0 -1 withscores",
    "zrangebyscore": "zrangebyscore zbig #90000 +inf limit 0 50",
    "zrevrank": "zrevrank zbig m#100000",
    "zunionstore": "zunionstore out 2 z1000:0 z1000:1",
    "zpopmin": "zpopmin zqueue; zadd zqueue #1000000000 n#1000000000",
    "xadd": "xadd events maxlen ~ 10000 * data RECORD",
    "xreadgroup": "xadd work * a 1; xreadgroup group g c count 1 streams work >",
    "xrevrange": "xrevrange xbig + - count 50",
    "pfadd": "pfadd p:#2 u#10000000",
    "pfcount": "pfcount p:0 p:1",
    "bitop": "bitop or out bits:0 bits:1",
    "bitfield": "bitfield bits:0 incrby u8 #1000000 1",
    "geosearch": "geosearch geo fromlonlat 13.#99 52.#99 byradius 5 km asc count 20",
    "dump": "dump z1000:0",
    "copy": "copy h100:#200 out replace",
    "multi": "multi; incr n:#1000; expire n:#1000 60; exec",
    "watch": "watch n:#1000; multi; incr n:#1000; exec",
    "script-json": "eval JSON 0 RECORD",
    "script-msgpack": "eval MSGPACK 0 RECORD",
    "script-calls": "eval CALLS 1 h100:#200",
    "script-table": "eval TABLE 1 l1000",
    "script-return": "eval RETURN 1 h100:#200",
    "script-writes": "eval WRITES 1 zbig #90000",
    "script-loop": "eval LOOP 0",
    "script-text": "eval TEXT 0 RECORD",
}
# Monitoring tools send these commands one at a time. A pipeline would hide the cost of each wake-up.
UNPIPELINED = {"info": "info", "client-list": "client list"}
FILL_DEPTH = 1000
TRIAL_DEPTH = 20
# The first trial of an operation is cold, and would make its batches too small.
TRIALS = 3
# A batch takes about this long, or has DEPTH_MAX operations.
BATCH_SECONDS = 0.002
DEPTH_MAX = 100
BATCHES_MIN, BATCHES_MAX = 2, 100
# A measurement takes this share of the typical length, because there are so many rows.
LENGTH = 0.2
# The kernel updates the CPU time of another process when its threads go to sleep.
SLEEP_SECONDS = 0.005
END = b"end-of-batch"
ERROR = re.compile(rb"\n-[A-Z]+ .*")
# The CPU time of each operation in the fastest of its first trials. All servers and rounds therefore get batches of the
# same size.
trial_seconds: dict[str, float] = {}


def requests(operation: str) -> bytes:
    return b"".join(
        encoded([WORDS.get(word, word).encode() for word in request.split()]) for request in operation.split(";")
    )


def data(scale: float) -> Iterator[str]:
    rng = random.Random(1)
    yield "set a RECORD; xgroup create work g $ mkstream"
    for n in range(math.ceil(200_000 * scale)):
        yield f"set s:{n} RECORD"
    for n in range(math.ceil(100_000 * scale)):
        yield f"hset hbig f{n} {n}; sadd sbig m{n}; zadd zbig {n} m{n}; pfadd p:{n % 2} {n}"
    for n in range(math.ceil(50_000 * scale)):
        yield f"rpush lbig RECORD; xadd xbig {n + 1}-0 data RECORD; zadd zqueue {n} {n}"
        yield f"geoadd geo {13 + rng.random()} {52 + rng.random()} {n}; setbit bits:{n % 2} {rng.randrange(10**6)} 1"
    for n in range(20_000):
        yield f"hset h100:{n % 200} f{n // 200} v{n}; zadd z100:{n % 200} {n / 7} m{n // 200}"
    for n in range(1000):
        yield f"rpush l1000 e{n}"
        yield from (f"sadd s1000:{k} m{n + 500 * k}; zadd z1000:{k} {n / 3} m{n + 500 * k}" for k in (0, 1))


@functools.cache
def data_batches(scale: float) -> list[bytes]:
    parts = list(map(requests, data(scale)))
    return [b"".join(parts[first : first + FILL_DEPTH]) for first in range(0, len(parts), FILL_DEPTH)]


@functools.lru_cache(maxsize=1)
def random_batches(operation: str, depth: int, count: int, seed: int) -> list[bytes]:
    rng, batch = random.Random(seed), ";".join([operation] * depth)
    return [requests(re.sub(r"#(\d+)", lambda found: str(rng.randrange(int(found[1]))), batch)) for _ in range(count)]


def cpu_seconds_for(server: Server, batches: list[bytes]) -> float:
    """Sends one batch at a time. The replies are only searched for errors, because parsing them would take too long."""
    with Wire(server.address) as wire, on_client_cpus():
        wire.ask("PING")
        time.sleep(SLEEP_SECONDS)
        timer = CpuTimer(server)
        for batch in batches:
            wire.send(batch + encoded([b"echo", END]))
            wire.received[:] = b"\n"
            while not wire.received.endswith(END + b"\r\n"):
                wire.receive()
            error = ERROR.search(wire.received)
            assert not error, f"a request has failed: {error[0]!r}"
        time.sleep(SLEEP_SECONDS)
        return timer.seconds()


def filled_store(bed: Testbed, name: str) -> Server:
    server = store(bed, name)
    cpu_seconds_for(server, data_batches(bed.scale))
    return server


def cost(bed: Testbed, server: Server, operation: str, depth_max: int = DEPTH_MAX) -> Sample:
    trials = random_batches.__wrapped__(operation, TRIAL_DEPTH, 1 if operation in trial_seconds else TRIALS, 0)
    fastest = min(cpu_seconds_for(server, [batch]) for batch in trials)
    seconds = trial_seconds.setdefault(operation, fastest / TRIAL_DEPTH)
    depth = max(1, min(depth_max, int(BATCH_SECONDS / seconds)))
    count = max(BATCHES_MIN, min(BATCHES_MAX, int(LENGTH * bed.seconds / seconds / depth)))
    # The first half is the warm-up. It also creates most of the keys that the operation writes.
    batches = random_batches(operation, depth, 2 * count, bed.seed)
    cpu_seconds_for(server, batches[:count])
    return {PER_CPU_SECOND: depth * count / cpu_seconds_for(server, batches[count:])}


SETUPS = [
    Setup("pipelined", STORES, filled_store, [
        Special(f"dht-command-{name}", f"`{operation}`", partial(cost, operation=operation), "")
        for name, operation in OPERATIONS.items()
    ]),
    Setup("one at a time", STORES, filled_store, [
        Special(f"dht-command-{name}", f"`{operation}`", partial(cost, operation=operation, depth_max=1), "")
        for name, operation in UNPIPELINED.items()
    ]),
]  # fmt: skip
