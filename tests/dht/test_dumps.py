"""In Redis's place, dht keeps dump.rdb and the append-only files current. test_restores.py covers their loading."""

import shutil
import signal
import subprocess

import pytest
from support.processes import Process
from support.programs import DHT
from support.redis_server import Redis, installed
from support.resp import Wire, encoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.cluster.replicas import ask, founders
from dht.disks import memory_disk
from dht.memory import peak_mib
from dht.volumes import Volume, next_second

SETTINGS = {
    "default": [],
    "appendonly": ["--appendonly", "yes", "--save", ""],
    "at shutdown": ["--save", "", "--shutdown-on-sigterm", "save"],
    "cache": ["--save", ""],
}


def in_dump(volume, request="GET key"):
    with Redis(dir=volume.path) as redis:
        return ask(redis.resp, *request.split())


def slow_dumps(path, delay):
    """Returns a command under which each write of a dump is delayed."""
    delayed = ["-e", "trace=write", "-e", f"inject=write:delay_exit={delay}", "-P", path / "temp-dht-dump.rdb"]
    return ["strace", "-Df", "--seccomp-bpf", "-o", "/dev/null", *delayed]


@pytest.mark.parametrize("settings", SETTINGS)
def test_save_and_bgsave_write_the_dump_and_survive_a_kill(tmp_path, settings):
    volume = Volume(tmp_path, *SETTINGS[settings]).start()
    assert volume.ask("CONFIG", "GET", "dir") == [b"dir", bytes(tmp_path.resolve())]
    volume.ask("SET", "key", "saved")
    assert volume.info("rdb_changes_since_last_save") == "1"
    assert volume.save().kill().start().ask("GET", "key") == in_dump(volume) == b"saved"
    before = volume.ask("LASTSAVE")
    next_second()
    with Wire(volume.resp) as wire:
        wire.send(b"SET key background\r\nBGSAVE\r\nSET key later\r\n")
        assert [wire.reply() for _ in range(3)][1] == b"+Background saving started\r\n"
    until(lambda: volume.ask("LASTSAVE") > before, "the dump")
    assert in_dump(volume) == b"background"
    assert (volume.info("rdb_changes_since_last_save"), volume.info("rdb_saves")) == ("1", "1")
    assert in_dump(volume.stop()) == (b"background" if settings in ("cache", "appendonly") else b"later")


@pytest.mark.parametrize(
    "settings, step, is_written",
    [
        ("--appendonly yes", signal.SIGTERM, True),
        ("--appendonly yes --save ", signal.SIGTERM, False),
        ("--appendonly yes --save ", "SHUTDOWN", False),
        ("--appendonly yes --save ", "SHUTDOWN SAVE", True),
        ("--appendonly yes", "BGREWRITEAOF", False),
        ("--appendonly no", "CONFIG SET appendonly yes", False),
        ("--appendonly yes", "CONFIG SET auto-aof-rewrite-percentage 0", False),
        ("--shutdown-on-sigterm nosave", signal.SIGTERM, False),
        ("--shutdown-on-sigterm nosave", signal.SIGINT, True),
        ("--shutdown-on-sigterm nosave", "SHUTDOWN", True),
        ("--shutdown-on-sigint save --save ", signal.SIGINT, True),
        ("--shutdown-on-sigint save --save ", signal.SIGTERM, False),
        ("--shutdown-on-sigterm save --save ", "SHUTDOWN", False),
    ],
)
def test_the_rdb_file_is_written_only_when_redis_writes_it(tmp_path, settings, step, is_written):
    for name, program in [("redis", installed()), ("dht", DHT)]:
        volume = Volume(tmp_path / name, "--dir", ".", *settings.split(" ")).start(program)
        volume.ask("SET", "key", "value")
        if isinstance(step, signal.Signals):
            volume.process.send_signal(step)
            assert volume.process.wait(WAIT_SECONDS_MAX) == 0
        elif step.startswith("SHUTDOWN"):
            volume.shut_down(*step.split()[1:])
        else:
            assert volume.write(*step.split()).settle().info("rdb_changes_since_last_save") == "1"
        assert volume.dump.exists() == is_written, name


@pytest.mark.parametrize("settings", ["default", "appendonly", "at shutdown"])
def test_a_stop_that_cannot_write_its_dump_fails_and_loses_nothing(tmp_path, settings):
    volume = Volume(tmp_path, *SETTINGS[settings]).start().settle()
    obstacle = tmp_path / ("appendonlydir/temp-dht-appendonly.aof" if settings == "appendonly" else "temp-dht-dump.rdb")
    obstacle.mkdir()
    volume.ask("SET", "key", "kept")
    assert "OUTDATED" in volume.failed_stop()
    obstacle.rmdir()
    assert volume.start().stop().start(installed()).ask("GET", "key") == b"kept"


def test_an_interval_counts_the_changes_of_all_cores_and_can_be_changed(tmp_path):
    volume = Volume(tmp_path, "--save", "1 20", own_options=["--spread", "always"]).start()
    for number in range(20):
        assert not volume.dump.exists()
        volume.ask("SET", number, 1)
    until(lambda: volume.info("rdb_saves") == "1", "the dump")
    assert in_dump(volume, "DBSIZE") == 20
    volume.write("SET", "key", "unsaved").kill().start()
    assert b"Invalid save" in volume.ask("CONFIG", "SET", "save", "1")
    assert volume.ask("CONFIG", "SET", "timeout", 9, "save", "1 1") == b"OK"
    assert volume.ask("CONFIG", "GET", "save") == [b"save", b"1 1"]
    until(lambda: volume.info("rdb_saves") == "1", "a dump of the writes from before the kill")
    assert in_dump(volume) == b"unsaved"


@pytest.mark.parametrize("command", ["BGREWRITEAOF", "SHUTDOWN NOSAVE", "SHUTDOWN SAVE"])
def test_the_append_only_files_are_current_and_the_originals_are_kept(tmp_path, command):
    settings = ["--appendonly", "yes", "--appendfilename", "my log", "--appenddirname", "logs"]
    volume = Volume(tmp_path, *settings)
    volume.start(installed()).write("SET", "key", "redis").stop().start(DHT).write("SET", "key", "dht")
    if command == "BGREWRITEAOF":
        volume.ask(command)
        until(lambda: volume.info("aof_rewrite_in_progress") == "0", "the rewrite")
        volume.kill()
    else:
        volume.shut_down(command.split()[1])
    assert in_dump(volume) == (b"dht" if command == "SHUTDOWN SAVE" else b"redis")
    assert volume.start(installed()).ask("GET", "key") == b"dht"
    assert Volume(tmp_path / "set-aside-1", *settings).start(installed()).ask("GET", "key") == b"redis"


def test_turning_appendonly_on_creates_its_files(tmp_path):
    Volume(tmp_path).start().write("CONFIG", "SET", "appendonly", "yes").write("SET", "key", "dht").stop()
    assert Volume(tmp_path, "--appendonly", "yes").start(installed()).ask("GET", "key") == b"dht"


def test_data_that_need_a_newer_version_are_kept_with_a_warning(tmp_path, redis_7_4):
    volume = (
        Volume(tmp_path).start().write("HSET", "key", "field", 1).write("HEXPIRE", "key", 999, "FIELDS", 1, "field")
    )
    assert "Redis 7.4 or later" in volume.stop().log()
    assert volume.start(redis_7_4).ask("HTTL", "key", "FIELDS", 1, "field")[0] > 0
    volume.stop().start(DHT).write("HPERSIST", "key", "FIELDS", 1, "field")
    assert "RDB version" not in volume.stop().log()
    assert in_dump(volume, "HGET key field") == b"1"


@pytest.mark.root
def test_a_dump_without_room_keeps_the_previous_one_and_writes_go_on():
    with memory_disk("16m") as path:
        volume = Volume(path).start()
        with volume.process:
            before = volume.write("SET", "key", "saved").save().dump.read_bytes()
            saved_at = volume.fill(3000, 1000).ask("LASTSAVE")
            (path / "other").write_bytes(bytes(shutil.disk_usage(path).free - 2_500_000))
            for command in (["SAVE"], ["SHUTDOWN", "SAVE"]):
                assert b"no room" in volume.ask(*command)
            assert (volume.info("rdb_last_bgsave_status"), volume.ask("LASTSAVE")) == ("err", saved_at)
            assert volume.write("SET", "key", "later").ask("PING") == b"PONG"
            assert "OUTDATED" in volume.failed_stop()
        assert volume.dump.read_bytes() == before and not list(path.glob("temp-*"))
        (path / "other").unlink()
        with volume.start().process:
            assert in_dump(volume.save()) == b"later"


def test_the_last_dump_outlasts_the_drain_timeout_and_a_client_that_does_not_read(tmp_path):
    volume = Volume(tmp_path, own_options=["--drain-timeout", "4s"]).start(under=slow_dumps(tmp_path, "400ms"))
    volume.fill(3, 60_000).write("SET", "key", "last")
    with Wire(volume.resp) as wire:
        wire.send(encoded([b"GET", b"filler1"]) * 2000)
        wire.reply()
        volume.stop()
    assert in_dump(volume) == b"last"


def test_shutdown_returns_after_a_dump_with_the_writes_of_other_clients(tmp_path):
    volume = Volume(tmp_path, "--save", "").start(under=slow_dumps(tmp_path, "1s"))
    with Wire(volume.resp) as wire:
        wire.send(b"SHUTDOWN SAVE\r\n")
        until((tmp_path / "temp-dht-dump.rdb").exists, "the dump to begin")
        assert volume.ask("SET", "key", "meanwhile") == b"OK"
        assert wire.until_closed() == b""
    assert b"meanwhile" in volume.dump.read_bytes()


def test_every_member_of_a_cluster_writes_a_last_dump(tmp_path):
    options = ["--key-file", tmp_path / "key", "--frame-port=0", "--metrics-port=0", "--spread=always"]
    first, *others = (Volume(tmp_path / str(n), *options, *member).start() for n, member in enumerate(founders(3)))
    nodes = [*others, first]
    until(lambda: first.ask("SET", "key", "shared") == b"OK", "a leader")
    for node in nodes:
        until(lambda node=node: node.ask("SAVE") == b"OK" and b"shared" in node.dump.read_bytes(), "the key")
        node.dump.unlink()
    assert [in_dump(node.stop()) for node in nodes] == [b"shared"] * 3


@pytest.mark.parametrize("size", [pytest.param(4000, marks=pytest.mark.extended), 100_000])
def test_a_slow_dump_of_a_busy_cache_stays_within_the_sizing_rule(tmp_path, size):
    settings = ["--save", "", "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]
    volume = Volume(tmp_path, *settings, own_options=["--cores", "0"]).start(under=slow_dumps(tmp_path, "1ms"))
    load = [
        "redis-benchmark",
        "-p",
        volume.resp[1],
        "-t",
        "set",
        "-r",
        10**9,
        "-d",
        size,
        "-c",
        4,
        "-P",
        8,
        "-n",
        10**6,
    ]
    with Process(load):
        until(lambda: b"evicted_keys:0" not in volume.ask("INFO", "stats"), "a full cache")
        volume.save()
    assert peak_mib(volume.process) <= 125
    subprocess.run(["redis-check-rdb", volume.dump], check=True, timeout=WAIT_SECONDS_MAX)


def test_a_replica_leaves_the_append_only_files_to_a_primary_in_its_directory(tmp_path):
    primary = Volume(tmp_path, "--appendonly", "yes", "--repl-diskless-sync-delay", 0).start(installed())
    primary.write("SET", "key", "early")
    replica = Volume(tmp_path, "--appendonly", "yes", "--replicaof", *primary.resp).start()
    until(lambda: b"master_link_status:up" in replica.ask("INFO", "replication"), "the copy")
    replica.save().stop()
    assert primary.write("SET", "key", "late").kill().start().ask("GET", "key") == b"late"
