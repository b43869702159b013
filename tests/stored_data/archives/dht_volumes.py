"""Volumes of a dht that ran with Redis's command line, either after Redis or from the start.

The facts of each volume are its `options` and its final values (`keys`). They may also have the values that Redis
left (`redis_keys`), or those in the last dump (`dumped_keys`).
"""

import contextlib
import hashlib
import json
import shutil
import time

import redis
from support.ports import free_ports
from support.processes import Process, stop
from support.programs import DHT
from support.redis_server import installed
from support.resp import Wire
from support.waiting import until

from stored_data.programs import FLUSH_SECONDS

OPTIONS = {"snapshot": ["--save", "3600 1"], "appendonly": ["--appendonly", "yes"]}
READS = {
    "string": lambda client, key: client.get(key),
    "list": lambda client, key: client.lrange(key, 0, -1),
    "hash": lambda client, key: client.hgetall(key),
    "set": lambda client, key: sorted(client.smembers(key)),
    "zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
}
PLAIN_BYTES_MAX = 1000
# This string spans several blocks of the compression.
LONG_STRING = "".join(f"line {n % 97} of a long text\n" for n in range(40_000))


@contextlib.contextmanager
def client_of(program, volume, options, kill=False):
    """Runs `program` as redis-server in `volume`. It ends with SIGKILL if `kill`, or else with SIGTERM."""
    (port,) = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, *options]
    with Process(command, executable=program, cwd=volume) as server:

        def is_ready():
            assert server.poll() is None, server.logged()
            with Wire(("127.0.0.1", port)) as wire:
                return wire.ask("PING") == b"+PONG\r\n"

        until(is_ready, "the server to start")
        with redis.Redis("127.0.0.1", port, decode_responses=True) as client:
            yield client
        if not kill:
            stop(server)


def contents(client):
    """Returns the value of each key. A collection or a long string is represented by its digest."""

    def content(key):
        value = READS[client.type(key)](client, key)
        if isinstance(value, str) and len(value) <= PLAIN_BYTES_MAX:
            return value
        return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()

    return {key: content(key) for key in sorted(client.keys())}


def change_around_save(client):
    """Changes, adds and deletes keys before and after a SAVE. Returns the values that were saved."""
    client.mset({"key:0": "changed before SAVE", "new:0": "added before SAVE"})
    client.delete("key:1")
    client.save()
    saved = contents(client)
    client.mset({"key:2": "changed after SAVE", "new:1": "added after SAVE"})
    client.delete("key:3")
    return saved


def write_volume_after_redis(volume, options):
    volume.mkdir()
    redis_keys = {f"key:{n}": f"from Redis {n}" for n in range(20)}
    with client_of(installed(), volume, options) as client:
        client.mset(redis_keys)
    with client_of(DHT, volume, options) as client:
        assert contents(client) == redis_keys
        change_around_save(client)
        return {"options": options, "redis_keys": redis_keys, "keys": contents(client)}


def write_after_redis(folder):
    return {name: write_volume_after_redis(folder / name, options) for name, options in OPTIONS.items()}


def write_volume_with_dumps(volume, options, kill):
    """After a kill, only the log has the last writes. A graceful stop writes another dump."""
    volume.mkdir()
    with client_of(DHT, volume, options, kill) as client:
        client.mset({f"key:{n}": f"value {n} " * n for n in range(20)})
        saved = change_around_save(client)
        keys = contents(client)
        time.sleep(FLUSH_SECONDS)
    return {"options": options, "keys": keys, "dumped_keys": saved if kill else keys}


def write_with_dumps(folder):
    volumes = {
        f"{name}-{'killed' if kill else 'stopped'}": (options, kill)
        for name, options in OPTIONS.items()
        for kill in (False, True)
    }
    return {name: write_volume_with_dumps(folder / name, *settings) for name, settings in volumes.items()}


def write_compressed_volume(volume, options):
    """Stores values in each form that the compression of a dump produces."""
    volume.mkdir()
    with client_of(DHT, volume, options) as client:
        client.mset({"long": LONG_STRING, "short": "ab" * 200, "number": "-70000", "key:4": "plain"})
        for prefix, count in [("small", 20), ("large", 3000)]:
            client.rpush(f"{prefix} list", *(f"element {n}" for n in range(count)))
            client.hset(f"{prefix} hash", mapping={f"field {n}": f"value {n}" for n in range(count)})
            client.sadd(f"{prefix} set", *range(count))
            client.zadd(f"{prefix} zset", {f"member {n}": n / 4 for n in range(count)})
        client.save()
        keys = contents(client)
    dumps = list(volume.rglob("*.rdb"))
    assert dumps and all(dump.stat().st_size < len(LONG_STRING) / 2 for dump in dumps), "a dump is not compressed"
    return {"options": options, "keys": keys, "dumped_keys": keys}


def write_compressed(folder):
    return {name: write_compressed_volume(folder / name, options) for name, options in OPTIONS.items()}


def read_dump(volume, facts):
    """Restores only the files that Redis would load, into an empty directory."""
    restored = volume.with_name(f"{volume.name}-restored")
    restored.mkdir()
    if "--appendonly" in facts["options"]:
        shutil.copytree(volume / "appendonlydir", restored / "appendonlydir")
    else:
        shutil.copy(volume / "dump.rdb", restored)
    with client_of(DHT, restored, facts["options"]) as client:
        return [f"{restored.name}: {key}" for key in dict(contents(client).items() ^ facts["dumped_keys"].items())]


def read_volume(volume, facts):
    """An unpacked volume is a copy, not a restore. Outdated dumps must not replace its data at any start."""
    keys = dict(facts["keys"])
    for stage, kill in [("as recorded", True), ("after a kill", False), ("after a write and a stop", False)]:
        with client_of(DHT, volume, facts["options"], kill) as client:
            if wrong := contents(client).items() ^ keys.items():
                return [f"{volume.name}: {key} {stage}" for key in dict(wrong)]
            if not kill:
                client.set("key:4", stage)
                keys["key:4"] = stage
    return []


def read(where, facts):
    wrong = []
    for name, volume_facts in facts.items():
        if "dumped_keys" in volume_facts:
            wrong += read_dump(where / name, volume_facts)
        wrong += read_volume(where / name, volume_facts)
    return wrong


ARCHIVES = {
    "dht-redis-volume": (write_after_redis, read),
    "dht-dump-volume": (write_with_dumps, read),
    "dht-compressed-dump": (write_compressed, read),
}
