"""Beside the files of Redis, dht serves all their data or refuses to start. test_redis_conf.py covers other file names."""

import json
import os
import subprocess

import pytest
from support.ports import free_ports
from support.processes import Process
from support.programs import DHT
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import ask
from dht.server import Server

LOG = b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$6\r\nlogged\r\n"
HEADER, KEY, END = b"REDIS0009", b"\x00\x03key\x05saved", b"\xff" + bytes(8)
MODULE_KEY = b"\x07\x04json\x81" + bytes(8) + b"\x00"
SNAPSHOT = {"dump.rdb": HEADER + KEY + END}
MANIFEST = {"appendonlydir/appendonly.aof.manifest": b"file appendonly.aof.1.incr.aof seq 1 type i\n"}
PART = {"appendonlydir/appendonly.aof.1.incr.aof": LOG}


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(content)


def serve(folder, conf=None, *options, port=0):
    """Returns a server for `folder`. Without `conf`, it has no settings of Redis."""
    if conf:
        (folder / "redis.conf").write_text(f"dir .\n{conf}\n")
    storage = ("--config", "redis.conf") if conf else ("--data", ".")
    return Server("--log-segment", "64kb", *storage, *options, cwd=folder, port=port)


def spawn(server):
    return Process([*server.program, *server.options], cwd=server.cwd)


def refusal(server):
    process = spawn(server)
    until(lambda: process.poll() is not None or "READY" in process.logged(), "the end of the start-up")
    assert process.poll() == 5, process.logged()
    return process.logged()


def reply(server, request="GET key"):
    with server:
        return ask(server.resp, *request.split())


@pytest.mark.parametrize(
    "files, conf, expected",
    [
        (SNAPSHOT, None, b"saved"),
        (SNAPSHOT, "appendonly yes", b"saved"),
        (SNAPSHOT, "dbfilename dump.rdb # the default", b"saved"),
        ({}, 'appendonly yes\ndbfilename ""', None),
        (MANIFEST | PART, None, b"logged"),
        ({"appendonly.aof": LOG + LOG[:-3]}, None, b"logged"),
        (SNAPSHOT | {"appendonly.aof": HEADER + KEY + END + LOG}, "appendonly yes", b"logged"),
    ],
)
def test_the_files_are_loaded_once_and_kept(tmp_path, files, conf, expected):
    write(tmp_path, files)
    with serve(tmp_path, conf) as server:
        assert ask(server.resp, "GET", "key") == expected
        assert ask(server.resp, "FLUSHALL") == b"OK"
    assert reply(server) is None
    kept = tmp_path / "set-aside-1" if conf else tmp_path
    assert {name: (kept / name).read_bytes() for name in files} == files


@pytest.mark.parametrize(
    "files, conf, message",
    [
        (SNAPSHOT | MANIFEST | PART, None, "has left both"),
        (MANIFEST | PART, "appendonly no", "and no snapshot"),
        (SNAPSHOT | PART, "appendonly yes", "manifest: No such file"),
        (MANIFEST, None, "incr.aof: No such file"),
        ({"appendonly.aof": LOG + b"damage" + LOG}, None, "cannot be read at byte"),
        ({"dump.rdb": b""}, "appendonly yes", "is empty"),
        ({"dump.rdb": HEADER + KEY}, None, "is truncated"),
        ({"dump.rdb/file": b""}, None, "Is a directory"),
        ({"dump.rdb": HEADER + KEY + MODULE_KEY + END}, None, "values of the module"),
        ({"dump.rdb": HEADER + KEY + b"\xfe\x10" + KEY + END}, None, "1 keys of database 16"),
    ],
)
def test_every_start_fails_beside_files_that_cannot_be_loaded(tmp_path, files, conf, message):
    write(tmp_path, files)
    for _ in range(2):
        assert message in refusal(serve(tmp_path, conf))


def test_a_toml_file_names_and_chooses_the_files(tmp_path):
    write(tmp_path, SNAPSHOT | {"old.aof": LOG, "dht.toml": b'appendonly = true\nappendfilename = "old.aof"'})
    assert reply(serve(tmp_path, None, "--config", "dht.toml")) == b"logged"


def test_a_load_that_is_killed_is_repeated(tmp_path):
    # Reading a pipe blocks, so the kill arrives while the snapshot is unfinished.
    os.mkfifo(tmp_path / "dump.rdb")
    with spawn(serve(tmp_path)) as process:
        until(lambda: "loading the Redis data" in process.logged(), "the load")
        process.kill()
    (tmp_path / "dump.rdb").unlink()
    write(tmp_path, SNAPSHOT)
    assert reply(serve(tmp_path)) == b"saved"


def test_without_a_record_of_dumps_a_later_snapshot_of_redis_stops_the_start(tmp_path):
    server = serve(tmp_path, "save 60 1")
    reply(server, "SET key dht")
    (tmp_path / "redis-files.json").unlink()
    assert reply(server) == b"dht"
    (tmp_path / "redis-files.json").unlink()
    write(tmp_path, SNAPSHOT)
    assert "written after dht's first start" in refusal(server)
    (tmp_path / "dump.rdb").unlink()
    assert reply(server) == b"dht"


def test_a_file_for_an_import_does_not_stop_the_next_start(tmp_path):
    with serve(tmp_path, "save 60 1") as server:
        write(tmp_path, SNAPSHOT)
        command = [DHT, "import", "--to", server.keys["resp"], tmp_path / "dump.rdb"]
        subprocess.run(command, check=True, timeout=WAIT_SECONDS_MAX)
        ask(server.resp, "SET", "key", "dht")
    assert reply(server) == b"dht"


def test_a_replica_restarts_in_the_directory_of_its_primary(tmp_path):
    with Redis(dir=tmp_path) as redis:
        for _ in range(2):
            with serve(tmp_path, f"replicaof 127.0.0.1 {redis.resp[1]}") as server:
                assert "READONLY" in str(ask(server.resp, "SET", "key", "early"))
                # ROLE reports the primary only once the node has stored it.
                until(lambda at=server.resp: ask(at, "ROLE")[0] == b"slave", "the role of a replica")
            ask(redis.resp, "SAVE")


def test_a_cache_leaves_append_only_files_for_a_later_start(tmp_path):
    write(tmp_path, MANIFEST | PART)
    with serve(tmp_path, 'save ""') as server:
        assert ask(server.resp, "GET", "key") is None and "is NOT loaded" in server.log()
    assert reply(serve(tmp_path, "appendonly yes")) == b"logged"


def test_turning_persistence_off_restores_no_deleted_key(tmp_path):
    write(tmp_path, SNAPSHOT)
    assert reply(serve(tmp_path, None, "--durability", "memory"), "GETDEL key") == b"saved"
    assert reply(serve(tmp_path, None, "--durability", "memory")) is None
    assert reply(serve(tmp_path, 'save ""')) is None


def test_a_node_on_a_ring_refuses_the_files(tmp_path):
    ports = free_ports(4)
    nodes = {node: {"ip": "127.0.0.1", "port": ports[node], "resp": ports[2 + node]} for node in range(2)}
    write(tmp_path, SNAPSHOT | {"nodes.json": json.dumps(nodes).encode()})
    options = ["--nodes=nodes.json", "--placement=ring", "--core-port=0", "--metrics-port=0", "--id=0"]
    assert "divided among several nodes" in refusal(serve(tmp_path, None, *options, port=None))


@pytest.mark.parametrize("names_itself", [False, True])
def test_a_new_cluster_has_the_keys_and_a_later_node_ignores_its_files(tmp_path, names_itself):
    ports = free_ports(6)
    seeds = ",".join(f"127.0.0.1:{ports[node]}@{ports[3 + node]}" for node in range(2))

    def node(number, files, seeds=seeds):
        folder = tmp_path / str(number)
        folder.mkdir()
        write(folder, files)
        options = ["--key-file", tmp_path / "key", "--join", seeds, "--link-port", ports[3 + number]]
        options += ["--frame-port=0", "--metrics-port=0", "--cluster-client-port=0"]
        return serve(folder, None, *options, port=ports[number])

    with node(0, {}) as first, node(1, SNAPSHOT):
        until(lambda: ask(first.resp, "GET", "key") == b"saved", "the new cluster")
        with node(2, {"appendonly.aof": LOG}, seeds + names_itself * f",127.0.0.1:{ports[2]}@{ports[5]}") as last:
            until(lambda: "joined the cluster" in last.log(), "the third member")
            until(lambda: ask(last.resp, "GET", "key") == b"saved", "the key of the snapshot")
            assert "is NOT loaded" in last.log()
