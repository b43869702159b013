"""After a graceful stop, each version of Redis and Valkey starts with the data of dht, and dht can take over again."""

import subprocess

import pytest
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX

from dht.volumes import Volume

FUTURE_MS = 33_333_333_333_333
IN_DATABASE_3 = ("EVAL", "redis.call('SELECT', 3) return redis.call(unpack(ARGV))", 0)


def load_function(volume, name):
    volume.write("FUNCTION", "LOAD", f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)")


def everything(volume):
    libraries = sorted(library[1] for library in volume.ask("FUNCTION", "LIST"))
    return volume.contents(), libraries, volume.ask(*IN_DATABASE_3, "HGETALL", "added")


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_each_server_starts_with_exactly_the_data_of_the_other(reference, appendonly, tmp_path):
    volume = Volume(tmp_path, "--appendonly", appendonly).start(reference.program)
    volume.write("XGROUP", "CREATE", "jobs", "workers", 0, "MKSTREAM")
    for turn, successor in enumerate([DHT, reference.program] * 2):
        volume.write("SET", turn, "value", "PXAT", FUTURE_MS).write("DEL", turn - 1).write("FUNCTION", "FLUSH")
        volume.write("XADD", "jobs", "*", "turn", turn).write(
            "XREADGROUP", "GROUP", "workers", turn, "STREAMS", "jobs", ">"
        )
        load_function(volume.write(*IN_DATABASE_3, "HSET", "added", "field", turn), f"library{turn}")
        expected = everything(volume)
        assert everything(volume.stop().start(successor)) == expected


def test_an_export_carries_fields_that_expire(reference, tmp_path):
    ours = Volume(tmp_path / "dht").start().write("HSET", "key", "field", 1)
    has_field_expiry = reference.version >= (7, 4)
    if has_field_expiry:
        ours.write("HPEXPIREAT", "key", FUTURE_MS, "FIELDS", 1, "field")
    theirs = Volume(tmp_path / "redis").start(reference.program)
    export = subprocess.check_output([DHT, "export", ours.stop().path], timeout=WAIT_SECONDS_MAX)
    subprocess.run(
        ["redis-cli", "-p", str(theirs.resp[1]), "--pipe"], input=export, check=True, timeout=WAIT_SECONDS_MAX
    )
    assert theirs.ask("HGET", "key", "field") == b"1"
    if has_field_expiry:
        assert theirs.ask("HPEXPIRETIME", "key", "FIELDS", 1, "field") == [FUTURE_MS]
