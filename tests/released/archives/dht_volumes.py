"""Volumes on which dht, with Redis's command line, has taken over from Redis and has then changed the data.

The facts of each volume are its `options`, the strings that Redis left (`redis_keys`), and the final strings (`keys`).
"""

import contextlib

import redis
from support.ports import free_ports
from support.processes import Process, stop
from support.programs import DHT
from support.redis_server import installed
from support.resp import Wire
from support.waiting import until

OPTIONS = {"snapshot": ["--save", "3600 1"], "appendonly": ["--appendonly", "yes"]}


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


def strings(client):
    keys = sorted(client.keys())
    return dict(zip(keys, client.mget(keys)))


def write_volume(volume, options):
    volume.mkdir()
    redis_keys = {f"key:{n}": f"from Redis {n}" for n in range(20)}
    with client_of(installed(), volume, options) as client:
        client.mset(redis_keys)
    with client_of(DHT, volume, options) as client:
        assert strings(client) == redis_keys
        client.mset({"key:0": "changed before SAVE", "new:0": "added before SAVE"})
        client.delete("key:1")
        client.save()
        client.mset({"key:2": "changed after SAVE", "new:1": "added after SAVE"})
        client.delete("key:3")
        return {"options": options, "redis_keys": redis_keys, "keys": strings(client)}


def write(folder):
    return {name: write_volume(folder / name, options) for name, options in OPTIONS.items()}


def read_volume(volume, facts):
    """The outdated files of Redis must not replace the data, either at the first start or at a later one."""
    keys = dict(facts["keys"])
    for stage, kill in [("as recorded", True), ("after a kill", False), ("after a write and a stop", False)]:
        with client_of(DHT, volume, facts["options"], kill) as client:
            if wrong := strings(client).items() ^ keys.items():
                return [f"{volume.name}: {key} {stage}" for key in dict(wrong)]
            if not kill:
                client.set("key:4", stage)
                keys["key:4"] = stage
    return []


def read(where, facts):
    return [wrong for name in facts for wrong in read_volume(where / name, facts[name])]


ARCHIVES = {"dht-redis-volume": (write, read)}
