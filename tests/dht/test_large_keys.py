"""A large key of Redis arrives intact, and needs no more memory than the sizing rule of the manual allows."""

import os
import struct
import subprocess

import pytest
from support.programs import DHT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import ask
from dht.memory import MIB, peak_mib
from dht.replicaof import contents, follow, info
from dht.server import Server

FUTURE_MS = 33_333_333_333_333
# The Lua arguments of the command that adds the element `text` with the number `i`.
ADD = {
    "list": "'RPUSH', 'list', text",
    "hash": "'HSET', 'hash', i, text",
    "set": "'SADD', 'set', text",
    "zset": "'ZADD', 'zset', i / 4, text",
    "stream": "'XADD', 'stream', i .. '-1', 'field', text",
}
LENGTH = {"list": "LLEN", "hash": "HLEN", "set": "SCARD", "zset": "ZCARD", "stream": "XLEN"}
# With these settings, Redis packs each collection into one block.
PACKED = {
    f"{kind}_max_listpack_{limit}": 1 << 20 for kind in ("hash", "set", "zset") for limit in ("entries", "value")
} | {"set_max_intset_entries": 1 << 20}


def repeat(redis, arguments, count, size=0):
    script = f"for i = 1, {count} do local text = redis.sha1hex(i) .. ('x'):rep({size}) redis.call({arguments}) end"
    assert ask(redis.resp, "EVAL", script, 0) is None


def add_group(redis, count):
    assert ask(redis.resp, "XGROUP", "CREATE", "stream", "group", 0) == b"OK"
    repeat(redis, "'XREADGROUP', 'GROUP', 'group', i % 3, 'COUNT', 1, 'STREAMS', 'stream', '>'", count)


def serve(*options):
    return Server("--cores", min(os.sched_getaffinity(0)), "--max-memory", "100mb", *options)


def dht(*words, data=None):
    return subprocess.run([DHT, *words], input=data, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False)


def check_size(server, kind, count):
    assert ask(server.resp, LENGTH[kind], kind) == count
    data_mib = int(info(server.resp, "memory")["used_memory_dataset"]) / MIB
    peak = peak_mib(server.process)
    print(f"{kind}: {data_mib:.0f} MiB of data, {peak} MiB at the peak")
    assert peak <= 1.15 * data_mib + 30


@pytest.mark.parametrize("kind", ADD)
@pytest.mark.parametrize("source", ["dump", "appendonly", "replicaof"])
def test_a_large_key_is_loaded_within_the_sizing_rule(kind, source, tmp_path, full):
    count = 80_000 if full else 40_000
    with Redis(dir=tmp_path, repl_diskless_sync_delay=0) as redis:
        repeat(redis, ADD[kind], count, 860)
        if kind == "stream":
            add_group(redis, count)
        if source == "replicaof":
            with serve() as server:
                follow(server.resp, redis.resp)
                check_size(server, kind, count)
            return
        if source == "dump":
            ask(redis.resp, "SAVE")
        else:
            ask(redis.resp, "CONFIG", "SET", "appendonly", "yes")
            until(lambda: info(redis.resp, "persistence")["aof_rewrite_in_progress"] == "0", "the base file")
            count += 1
            assert ask(redis.resp, "EVAL", f"local i, text = {count}, 'last' redis.call({ADD[kind]})", 0) is None
    for _ in ("first start", "restart"):
        with serve("--data", tmp_path) as server:
            check_size(server, kind, count)


def state(server):
    return contents(server.resp, is_old=False), ask(server.resp, "XPENDING", "stream", "group")


@pytest.mark.parametrize("settings", [{}, PACKED, PACKED | {"rdbcompression": "no"}], ids=["plain", "lzf", "packed"])
def test_the_pieces_of_a_key_are_joined(reference, settings, tmp_path):
    if reference.version < (7, 2):
        settings = {name: value for name, value in settings.items() if not name.startswith("set_max_listpack")}
    with Redis(reference.program, dir=tmp_path, repl_diskless_sync_delay=0, **settings) as redis:
        for kind, arguments in ADD.items():
            repeat(redis, arguments, *((18_000, 0) if kind == "stream" else (1500, 500)))
            ask(redis.resp, "PEXPIREAT", kind, FUTURE_MS)
        add_group(redis, 17_000)
        repeat(redis, "'SADD', 'numbers', i + 2^40", 40_000)
        repeat(redis, "'APPEND', 'string', text", 5000)
        if reference.version >= (7, 4):
            repeat(redis, f"'HPEXPIREAT', 'hash', {FUTURE_MS} - i, 'FIELDS', 1, 2 * i", 700)
        ask(redis.resp, "SAVE")
        expected = state(redis)
        with serve() as server:
            follow(server.resp, redis.resp)
            assert state(server) == expected
        export = dht("export", "{}:{}".format(*redis.resp))
        assert export.stderr == b"exported 7 keys\n"
    for data in (export.stdout, (tmp_path / "dump.rdb").read_bytes()):
        with serve() as server:
            assert dht("import", "-", "--to", "{}:{}".format(*server.resp), data=data).returncode == 0
            assert state(server) == expected
    with serve("--data", tmp_path) as server:
        assert state(server) == expected


@pytest.mark.parametrize("value_type, rest", [(2, b""), (4, b"\x01v"), (5, bytes(8))], ids=["set", "hash", "zset"])
def test_an_element_in_two_pieces_is_refused_before_anything_is_imported(value_type, rest):
    elements = [b"\x20%032d" % number + rest for number in [*range(20_000), 0]]
    file = b"REDIS0004%c\x01k\x80%b%b\xff" % (value_type, struct.pack(">I", len(elements)), b"".join(elements))
    ended = dht("import", "--check", "-", data=file)
    assert ended.returncode == 5 and b"twice; nothing was imported" in ended.stderr
