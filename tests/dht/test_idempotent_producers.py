"""Checks that XADD still recognizes a repeated message after the stream was stored, or has moved from or to Redis."""

import subprocess

import pytest
from support.programs import DHT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX

from dht.cluster.replicas import ask
from dht.replicaof import catch_up, follow
from dht.server import Server

MESSAGES = [["IDMP", "p", "a", "*", "f", 1], ["IDMPAUTO", "q", "*", "f", 1, "long", "x" * 300, "f", 1]]


def send(server):
    return [ask(server.resp, "XADD", "s", *message) for message in MESSAGES]


def fill(server):
    ask(server.resp, "XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    assert ask(server.resp, "XCFGSET", "s", "IDMP-DURATION", 5000, "IDMP-MAXSIZE", 7) == b"OK"
    ids = send(server)
    assert send(server) == ids
    ask(server.resp, "XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    return ids


def state(server):
    """Returns the two limits, and the numbers of producers, remembered messages, added messages and duplicates."""
    return ask(server.resp, "XINFO", "STREAM", "s")[15:26:2]


def check(server, ids, duplicates=2):
    assert state(server) == [5000, 7, 2, 2, 2, duplicates]
    assert send(server) == ids


def run(*words, stdin=None):
    return subprocess.check_output([DHT, *words], input=stdin, timeout=WAIT_SECONDS_MAX)


def endpoint(server):
    return "{}:{}".format(*server.resp)


@pytest.mark.parametrize("last_command", ["PING", "SAVE"])
def test_messages_survive_a_crash_and_an_export(last_command, server, tmp_path):
    with Server("--data", tmp_path, "--durability", "sync") as source:
        ids = fill(source)
        ask(source.resp, last_command)
        source.kill()
        check(source.start(), ids)
    run("import", "-", "--to", endpoint(server), stdin=run("export", tmp_path))
    check(server, ids, duplicates=0)


def test_an_export_of_a_running_server_keeps_the_limits(server):
    with Server("--stream-idmp-duration", 5000, "--stream-idmp-maxsize", 7) as source:
        send(source)
        done = subprocess.run(
            [DHT, "export", endpoint(source)], capture_output=True, check=True, timeout=WAIT_SECONDS_MAX
        )
    export = done.stdout
    assert done.stderr.count(b"--rdb keeps them") == 1
    assert b"XIDMPRECORD" not in export, "Redis 7 and Valkey lack this command"
    run("import", "-", "--to", endpoint(server), stdin=export)
    assert state(server)[:2] == [5000, 7]


def test_redis_loads_the_messages(redis_8_8, server, tmp_path):
    ids = fill(server)
    file = run("export", "--rdb", endpoint(server))
    assert file.startswith(b"REDIS0013")
    (tmp_path / "dump.rdb").write_bytes(file)
    with Redis(redis_8_8, dir=tmp_path) as redis:
        check(redis, ids)
        assert ask(redis.resp, "RESTORE", "s", 0, ask(server.resp, "DUMP", "s"), "REPLACE") == b"OK"
        check(redis, ids)
    ask(server.resp, "DEL", "s")
    assert run("export", "--rdb", endpoint(server)).startswith(b"REDIS0010")


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir"])
def test_messages_are_imported_from_redis(name, redis_8_8, server, tmp_path):
    with Redis(redis_8_8, dir=tmp_path, appendonly="yes") as redis:
        ids = fill(redis)
        ask(redis.resp, "SAVE")
    run("import", tmp_path / name, "--to", endpoint(server))
    check(server, ids)


def test_a_replica_of_redis_has_the_messages(redis_8_8, server):
    with Redis(redis_8_8, repl_diskless_sync_delay=0) as redis:
        follow(server.resp, redis.resp)
        ids = fill(redis)
        catch_up(server.resp, redis.resp)
        ask(server.resp, "REPLICAOF", "NO", "ONE")
    check(server, ids)


def test_messages_count_towards_memory(server):
    ask(server.resp, "XADD", "s", "IDMP", "p" * 10_000, "a" * 10_000, "*", "f", 1)
    assert ask(server.resp, "MEMORY", "USAGE", "s") > 20_000
    ask(server.resp, "XCFGSET", "s", "IDMP-MAXSIZE", 1)
    assert ask(server.resp, "MEMORY", "USAGE", "s") < 10_000
