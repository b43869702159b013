"""Runs the manual's steps for going back from dht to Redis or Valkey, which share one redis.conf and one directory."""

import contextlib
import subprocess

import pytest
from support.processes import Process
from support.programs import DHT, ROOT
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from docs import document, shell

# The manual's commands use the default port.
pytestmark = pytest.mark.usefixtures("own_network")

FUTURE_MS = 33_333_333_333_333


def ask(*words, database=0):
    with Wire(("127.0.0.1", 6379)) as wire:
        wire.ask("SELECT", database)
        return decoded(wire.ask(*words))


def load_function(name):
    code = f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"
    assert ask("FUNCTION", "LOAD", code) == name.encode()


@contextlib.contextmanager
def serving(folder, *command):
    with Process([*command, "./redis.conf"], cwd=folder) as process:
        until(lambda: ask("PING") == b"PONG", f"{command[0]} to start")
        yield process
        process.wait(WAIT_SECONDS_MAX)


def run(script, folder):
    environment = shell.environment(folder)
    subprocess.run(["bash", "-ec", script], cwd=folder, env=environment, check=True, timeout=WAIT_SECONDS_MAX)


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_redis_keeps_exactly_the_data_of_dht(reference, appendonly, tmp_path):
    section = (ROOT / "docs/dht/import.md").read_text().split("\n## Going back")[1].split("\n## ")[0]
    leave_dht, fill_redis = (block["text"] for block in document.BLOCK.finditer(section))
    has_field_expiry = reference.version >= (7, 4)
    (tmp_path / "redis.conf").write_text(f"bind 127.0.0.1\ndir .\nsave 3600 1\nappendonly {appendonly}\n")
    with serving(tmp_path, reference.program) as redis:
        ask("MSET", "kept", "old", "changed", "old", "deleted", "old")
        load_function("old")
        redis.terminate()
    with serving(tmp_path, DHT, "serve", "--log-segment=1mb", "--config"):
        ask("SET", "changed", "new", "PXAT", FUTURE_MS)
        assert ask("DEL", "deleted") == 1
        ask("HSET", "added", "field", "new", database=3)
        if has_field_expiry:
            ask("HPEXPIREAT", "added", FUTURE_MS, "FIELDS", 1, "field", database=3)
        assert ask("FUNCTION", "DELETE", "old") == b"OK"
        load_function("new")
        run(leave_dht, tmp_path)
    with serving(tmp_path, reference.program):
        run(fill_redis, tmp_path)
        run("redis-cli shutdown nosave", tmp_path)
    with serving(tmp_path, reference.program) as redis:
        assert ask("MGET", "kept", "changed", "deleted") == [b"old", b"new", None]
        assert ask("PEXPIRETIME", "changed") == FUTURE_MS
        assert ask("HGET", "added", "field", database=3) == b"new"
        if has_field_expiry:
            assert ask("HPEXPIRETIME", "added", "FIELDS", 1, "field", database=3) == [FUTURE_MS]
        assert [library[1] for library in ask("FUNCTION", "LIST")] == [b"new"]
        redis.terminate()
