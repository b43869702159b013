"""Tests MIGRATE between dht and Redis, and with targets that fail."""

import contextlib
import socket

import pytest
import redis
from support.redis_server import Redis
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


@pytest.fixture
def source(server):
    with redis.Redis(*server.resp) as client:
        yield client


@pytest.fixture
def listener():
    """A target whose replies the test writes itself."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_SECONDS_MAX)
        yield listener


def test_keys_move_to_redis_and_back(server, source):
    with Redis() as other, redis.Redis(*other.resp, db=2) as target:
        target.config_set("requirepass", "secret")
        source.set("text", "x" * 100_000, ex=1000)
        source.hset("hash", mapping={"a": 1})
        source.rpush("list", 1, 2)
        keys = ["text", "hash", "list", "absent"]
        with pytest.raises(redis.ResponseError, match="Target instance replied with error"):
            source.migrate(*other.resp, keys, 2, 10_000, auth="wrong")
        assert source.dbsize() == 3
        source.migrate(*other.resp, keys, 2, 10_000, auth="secret")
        assert (source.dbsize(), target.dbsize()) == (0, 3)
        target.migrate(*server.resp, keys, 0, 10_000)
        assert source.get("text") == b"x" * 100_000 and 900 < source.ttl("text") <= 1000
        assert (source.hgetall("hash"), source.lrange("list", 0, -1)) == ({b"a": b"1"}, [b"1", b"2"])


def test_only_the_keys_that_the_target_has_stored_are_deleted(source):
    with Redis() as other, redis.Redis(*other.resp) as target:
        source.mset({"taken": "new", "free": "new"})
        target.set("taken", "old")
        with pytest.raises(redis.ResponseError, match="BUSYKEY"):
            source.migrate(*other.resp, ["taken", "free"], 0, 10_000)
        assert (source.keys(), target.mget("taken", "free")) == ([b"taken"], [b"old", b"new"])
        source.migrate(*other.resp, "taken", 0, 10_000, copy=True, replace=True)
        assert source.get("taken") == target.get("taken") == b"new"


def test_a_key_that_is_migrated_to_its_own_server_is_kept(server, source):
    source.set("key", "value")
    with pytest.raises(redis.ResponseError, match="was changed"):
        source.migrate(*server.resp, "key", 0, 10_000, replace=True)
    assert source.get("key") == b"value"
    source.migrate(*server.resp, "key", 1, 10_000)
    assert list(source.info("keyspace")) == ["db1"]


@pytest.mark.parametrize(("change", "value"), [("SET changed new", b"new"), ("DEL changed", None)])
def test_a_change_during_the_transfer_is_kept_and_reported(server, source, listener, change, value):
    source.mset({"changed": "old", "same": "old"})
    with Wire(server.resp) as wire:
        wire.send(b'MIGRATE 127.0.0.1 %d "" 0 60000 KEYS changed same\r\nEXISTS same\r\n' % listener.getsockname()[1])
        with listener.accept()[0] as target:
            source.execute_command(change)
            target.sendall(b"+OK\r\n" * 3)
            assert wire.reply().startswith(b"-ERR the key 'changed' was changed")
        assert wire.reply() == b":0\r\n"
    assert source.get("changed") == value


def test_a_silent_target_causes_a_timeout(source, listener):
    source.set("key", "value")
    with pytest.raises(redis.ResponseError, match="IOERR"):
        source.migrate(*listener.getsockname(), "key", 0, 50)
    assert source.get("key") == b"value"


def test_a_client_that_leaves_keeps_its_keys(server, source, listener):
    source.mset({"a": 1, "b": 2})
    with Wire(server.resp) as wire:
        wire.send(b'MIGRATE 127.0.0.1 %d "" 0 60000 KEYS a b\r\n' % listener.getsockname()[1])
        target, _ = listener.accept()
        assert source.info()["blocked_clients"] == 1
    until(lambda: source.info()["blocked_clients"] == 0, "the end of the wait")
    with target:
        target.sendall(b"+OK\r\n" * 3)
        target.settimeout(WAIT_SECONDS_MAX)
        with contextlib.suppress(ConnectionResetError):
            while target.recv(4096):
                pass
    assert source.dbsize() == 2
