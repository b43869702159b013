"""A damaged data directory is refused, and `dht salvage` copies the data before the damage or before a flush."""

import os
import shutil
import subprocess

import pytest
import redis
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.server import Server

KEYS = 60
LIBRARY = "#!lua name=shop\nredis.register_function('one', function() return 1 end)"


def dht(*words):
    return subprocess.run([DHT, *words], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def serve(data, *options):
    return Server("--data", data, "--durability", "sync", "--log-segment", "64kb", *options)


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """Numbered keys in a snapshot and several segments."""
    data = tmp_path_factory.mktemp("written")
    with serve(data) as server, redis.Redis(*server.resp) as client:
        for number in range(KEYS):
            client.mset({f"key{number}": "v" * 3000, "count": number + 1})
            if number == 10:
                client.save()
    return data


def overwrite(path, offset, replacement):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(replacement)


DAMAGES = {
    "truncated": os.truncate,
    "deleted": lambda path, _: path.unlink(),
    "zeroed at the start": lambda path, _: overwrite(path, 0, bytes(512)),
    "flipped bit": lambda path, at: overwrite(path, at, b"K"),
    "interrupted copy": lambda path, _: [lost.unlink() for lost in [path, *path.parent.glob("*.watermark")]],
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_to_the_last_write_is_refused_and_the_earlier_writes_are_salvaged(written, tmp_path, damage):
    data = shutil.copytree(written, tmp_path / "data")
    last = b"key%d" % (KEYS - 1)
    [(newest, content)] = [file for file in contents(data).items() if last in file[1]]
    DAMAGES[damage](newest, content.index(last))
    before = contents(data)
    for command in (["check"], ["export"], ["serve", "--port", "0", "--data"]):
        refused = dht(*command, data)
        assert refused.returncode == 5, refused
        assert "dht salvage" in refused.stderr
    assert "stopped at damage" in dht("salvage", data, tmp_path / "new").stdout
    assert contents(data) == before
    kept = (
        KEYS - 1
        if damage in ("truncated", "flipped bit")
        else next(n for n in range(11, KEYS) if b"key%d" % n in content)
    )
    with serve(tmp_path / "new") as server, redis.Redis(*server.resp) as client:
        assert int(client.get("count")) == kept
        assert set(client.keys("key*")) == {b"key%d" % number for number in range(kept)}


def test_the_loss_of_all_files_of_a_core_or_of_an_earlier_generation_is_refused(written, tmp_path):
    if len(os.sched_getaffinity(0)) < 2:
        pytest.skip("needs two CPUs")
    data = shutil.copytree(written, tmp_path / "data")
    [first] = data.glob("era-*")
    with serve(data, "--cores", str(min(os.sched_getaffinity(0)))):
        pass
    assert dht("check", data).returncode == 0
    for path in first.glob("core-0*"):
        path.unlink()
    assert "core-0.watermark: it is missing" in dht("check", data).stderr
    shutil.rmtree(first)
    assert "directory before it, is missing" in dht("serve", "--port", "0", "--data", data).stderr


def test_salvaged_data_are_neither_replaced_by_a_dump_of_redis_nor_lost_in_silence(written, tmp_path):
    data, config = tmp_path / "data", tmp_path / "redis.conf"
    salvaged = dht("salvage", written, data)
    assert "found no damage" in salvaged.stdout and "only keys and functions" in salvaged.stderr
    (data / "dump.rdb").write_bytes(b"REDIS0009\xff" + bytes(8))
    config.write_text(f"dir {data}\n")
    with Server("--config", config) as server, redis.Redis(*server.resp) as client:
        assert client.dbsize() == KEYS + 1
    (data / "era-0000-of-1/core-0.snapshot").unlink()
    assert "core-0.snapshot: it is missing" in dht("check", data).stderr
    shutil.rmtree(data / "era-0000-of-1")
    assert "directory before it, is missing" in dht("check", data).stderr


def test_the_watermark_follows_the_log_without_a_graceful_stop(tmp_path):
    server = serve(tmp_path).start()
    with redis.Redis(*server.resp) as client:
        client.set("first", "v" * 100)
        client.set("last", "v")
    [(log, content)] = [file for file in contents(tmp_path).items() if b"last" in file[1]]
    watermark = log.with_name("core-0.watermark")
    header_bytes = 64
    until(lambda: int(watermark.read_text()[:16], 16) + header_bytes > content.index(b"last"), "the watermark")
    server.kill()
    overwrite(log, content.index(b"last"), bytes(512))
    assert dht("check", tmp_path).returncode == 5


@pytest.mark.parametrize("is_replicated", [False, True])
def test_a_chosen_flush_is_undone(tmp_path, is_replicated):
    data, key = tmp_path / "data", tmp_path / "key"
    key.touch(0o600)
    key.write_text("k" * 32)
    options = ["--key-file", key] if is_replicated else ["--spread", "always"]
    with serve(data, *options) as server, redis.Redis(*server.resp) as client:
        until(lambda: client.role()[0] == b"master", "a leader")
        client.set("unwanted", 1)
        client.flushdb()
        client.function_load(LIBRARY)
        client.hset("hash", "field", 1)
        client.xadd("stream", {"field": 1})
        client.xgroup_create("stream", "group")
        client.set("moved", 1)
        client.move("moved", 3)
        client.pipeline().set("lock", 1, pxat=2**42).flushall().set("later", 1).execute()
        assert "another process" in dht("salvage", data, tmp_path / "new").stderr
    assert "flush 2 removed 4 keys from databases 0, 3\n" in dht("check", data).stdout
    for wrong in ([data / "new"], [tmp_path], [tmp_path / "new", "--before-flush", "3"]):
        assert dht("salvage", data, *wrong).returncode == 2
    assert dht("salvage", data, tmp_path / "new", "--before-flush", "2").returncode == 0
    with serve(tmp_path / "new") as server, redis.Redis(*server.resp) as client:
        assert set(client.keys()) == {b"hash", b"stream", b"lock"}
        assert client.pexpiretime("lock") == 2**42
        assert client.xinfo_groups("stream")[0]["name"] == b"group"
        assert client.fcall("one", 0) == 1
        assert client.info("keyspace")["db3"]["keys"] == 1
