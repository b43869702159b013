"""`dht export` shows each node or shard at one instant. Where it cannot, it fails, and --scan writes each key once."""

import collections
import contextlib
import os
import re
import subprocess

import pytest
from support.ports import free_ports
from support.programs import DHT
from support.redis_server import Redis
from support.relay import Relay
from support.resp import Wire
from support.timeouts import STABLE_ELECTIONS, WAIT_SECONDS_MAX

from dht.background import repeating
from dht.cluster.replicas import Cluster, ask
from dht.cluster.shards import ShardedCluster
from dht.contents import ask_all
from dht.replicaof import info
from dht.server import Server

JOBS = 1000
QUEUES = 4


def fill(address):
    """Stores each job in a queue and in a string."""
    with Wire(address) as wire:
        ask_all(wire, [["RPUSH", f"{{{job % QUEUES}}}wait", f"job{job}"] for job in range(JOBS)])
        ask_all(wire, [["SET", job, f"job{job}"] for job in range(JOBS)])


def add_ballast(address, value="x"):
    """Stores more bytes than the buffers of a connection hold."""
    with Wire(address) as wire:
        ask_all(wire, [["SET", f"ballast{number}", value * 30_000] for number in range(900)])


@contextlib.contextmanager
def moving_jobs(address):
    def move():
        for source, target in [("wait", "active")] * 2 + [("active", "wait")]:
            moves = [["RPOPLPUSH", f"{{{queue}}}{source}", f"{{{queue}}}{target}"] for queue in range(QUEUES)]
            ask_all(wire, moves)

    with Wire(address) as wire, repeating(move):
        yield


def command(address):
    return [DHT, "export", "{}:{}".format(*address)]


def check_jobs(export):
    subprocess.run([DHT, "import", "--check", "-"], input=export, check=True, timeout=WAIT_SECONDS_MAX)
    assert collections.Counter(map(int, re.findall(rb"\njob(\d+)", export))) == dict.fromkeys(range(JOBS), 2)


def check_export(address, reason=None, status=0, **options):
    """Checks that an export has all jobs, and returns its messages. With `reason`, only a scan may succeed."""

    def run(*words):
        words = [*command(address), *words]
        return subprocess.run(words, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False, **options)

    ended = run()
    if reason:
        assert ended.returncode == 5 and reason.encode() in ended.stderr and b"--scan" in ended.stderr, ended.stderr
        assert ended.stdout == b""
        ended = run("--scan")
    messages = ended.stderr.decode()
    assert ended.returncode == status and "exported" in messages, messages
    check_jobs(ended.stdout)
    return messages


def check_instant(address):
    fill(address)
    with moving_jobs(address):
        for _ in range(3):
            check_export(address)


@contextlib.contextmanager
def relayed(address, rewrite):
    with Relay(rewrite) as relay:
        at = ("127.0.0.1", *free_ports(1))
        relay.forward(at, address)
        yield at


@pytest.fixture
def shards():
    with ShardedCluster(DHT, *STABLE_ELECTIONS) as shards:
        shards.launch(1, "a")
        shards.launch(2, "b")
        shards.move(1, "REBALANCE")
        yield shards


@pytest.mark.parametrize("spread", ["auto", "always", "random"])
def test_a_node_is_exported_at_one_instant(spread):
    with Server("--spread", spread) as server:
        check_instant(server.resp)


def test_redis_is_exported_at_one_instant(reference):
    with Redis(reference.program, repl_diskless_sync_delay=0) as redis:
        check_instant(redis.resp)


def test_an_export_through_a_follower_has_the_snapshot_of_the_leader():
    with Cluster(DHT, *STABLE_ELECTIONS) as cluster:
        leader = cluster.form()
        check_instant(cluster.addresses[cluster.followers()[0]])
        assert info(cluster.addresses[leader], "commandstats")["cmdstat_sync"].startswith("calls=3,")


def test_each_shard_is_exported_at_one_instant(shards):
    check_instant(shards.addresses[2])


def test_slots_that_move_after_the_map_was_read_are_exported_once(shards):
    def drain_after_the_map(data):
        if b'"coordinator"' in data:
            shards.move(1, "DRAIN", "a")
        return data

    fill(shards.addresses[1])
    with relayed(shards.addresses[2], drain_after_the_map) as address:
        check_export(address, "slots are moving")


def test_a_slow_reader_of_the_output_does_not_delay_the_download(server):
    ask(server.resp, "CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0")
    fill(server.resp)
    add_ballast(server.resp)
    with subprocess.Popen(command(server.resp), stdout=subprocess.PIPE) as export:
        start = export.stdout.read(1)
        add_ballast(server.resp, "y")
        ask(server.resp, "FLUSHALL")
        check_jobs(start + export.stdout.read())
    assert export.returncode == 0


@pytest.mark.parametrize("kind", [Server, Redis])
def test_a_user_who_may_not_download_needs_a_scan(kind):
    with kind() as server:
        fill(server.resp)
        ask(server.resp, "ACL", "SETUSER", "default", "-@admin")
        check_export(server.resp, "NOPERM")


def test_a_server_without_sync_needs_a_scan():
    with Redis(**{"rename-command SYNC": "hidden"}) as redis:
        fill(redis.resp)
        check_export(redis.resp, "unknown command")


def test_a_server_with_too_many_downloads_needs_a_scan(server):
    fill(server.resp)
    add_ballast(server.resp)
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            wire = stack.enter_context(Wire(server.resp))
            wire.ask("REPLCONF", "capa", "eof", "rdb-only", 1)
            wire.send(b"SYNC\r\n")
            wire.line_end(0)
        check_export(server.resp, "too many clients")


def cut_off(data):
    if b"\x06job5" in data:
        raise ConnectionResetError
    return data


def damage(data):
    return data.replace(b"\x06job5", b"\x06job6")


@pytest.mark.parametrize("rewrite, reason", [(cut_off, "lost the server"), (damage, "wrong checksum")])
def test_a_failed_download_needs_a_scan(server, rewrite, reason):
    fill(server.resp)
    with relayed(server.resp, rewrite) as address:
        check_export(address, reason)


def test_a_snapshot_of_an_unknown_version_needs_a_scan():
    with Redis(rdbchecksum="no", repl_diskless_sync_delay=0) as redis:
        fill(redis.resp)
        with relayed(redis.resp, lambda data: data.replace(b"REDIS00", b"REDIS09")) as address:
            check_export(address, "RDB version 9")


def test_the_working_directory_replaces_a_missing_temporary_directory(server, tmp_path):
    fill(server.resp)
    variables = os.environ | {"TMPDIR": str(tmp_path / "missing")}
    check_export(server.resp, env=variables, cwd=tmp_path)
    assert not list(tmp_path.iterdir())
    check_export(server.resp, "TMPDIR", env=variables, cwd="/proc")


def test_a_dht_with_the_redis_conf_of_redis_6_sends_a_snapshot(tmp_path):
    (tmp_path / "redis.conf").write_text('save ""\nrepl-diskless-sync no\n')
    with Server("--config", tmp_path / "redis.conf") as server:
        fill(server.resp)
        check_export(server.resp)


def test_an_export_writes_nothing_to_the_disk_of_its_source(tmp_path):
    with Redis(dir=tmp_path, repl_diskless_sync="no") as redis:
        fill(redis.resp)
        check_export(redis.resp, "repl-diskless-sync")
    assert not list(tmp_path.iterdir())
    with Server("--data", tmp_path, "--log-segment", "256kb") as server:
        fill(server.resp)
        check_export(server.resp, "TMPDIR", env=os.environ | {"TMPDIR": str(tmp_path / "missing")}, cwd=tmp_path)


def test_a_key_of_another_type_is_reported(redis_8_8):
    with Redis(redis_8_8, repl_diskless_sync_delay=0) as redis:
        fill(redis.resp)
        ask(redis.resp, "ARSET", "other", 0, "x")
        messages = check_export(redis.resp, status=5)
        assert "left out other: its type is array\n" in messages and "left out 1 that have another type" in messages
