"""With `appendonly yes`, a backup job copies `appendonlydir`. dht appends nothing to those files, yet a copy is never silently old."""

import os
import shutil
import time

import pytest
from support.ports import claim
from support.programs import DHT
from support.redis_server import installed
from support.resp import Wire
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.volumes import Volume

SETTINGS = ["--appendonly", "yes", "--save", ""]
STOP_REWRITES = ["CONFIG", "SET", "auto-aof-rewrite-percentage", 0]
REWRITE_DELAY_SECONDS = 30 * 60


def in_copy(volume, folder):
    """Copies the append-only files, and returns the value that Redis loads from them."""
    shutil.copytree(volume.path / "appendonlydir", folder / "appendonlydir", ignore=shutil.ignore_patterns("temp-*"))
    copy = Volume(folder, *SETTINGS).start(installed())
    with copy.process:
        return copy.ask("GET", "key")


def in_backup(volume, folder):
    """Follows the procedure of Redis's manual."""
    assert volume.ask(*STOP_REWRITES) == b"OK"
    found = in_copy(volume.settle(), folder)
    assert volume.ask("CONFIG", "SET", "auto-aof-rewrite-percentage", 100) == b"OK"
    return found


@pytest.mark.parametrize("program", [installed(), DHT], ids=["redis", "dht"])
def test_the_documented_procedure_gives_a_current_copy(tmp_path, program):
    volume = Volume(tmp_path / "data", *SETTINGS).start(program)
    assert (volume.path / "appendonlydir").is_dir()
    assert in_copy(volume.settle(), tmp_path / "empty") is None
    for number in range(4):
        volume.write("SET", "key", number)
        assert in_backup(volume, tmp_path / str(number)) == b"%d" % number
        if number == 1:
            volume.stop().start()


@pytest.mark.parametrize("options", [["--cores", "0"], ["--spread", "always"]])
def test_the_rewrite_shows_at_once_on_every_core(tmp_path, options):
    volume = Volume(tmp_path, *SETTINGS, own_options=options).start()
    volume.fill(200, 50_000)
    for number in range(8):
        volume.settle().write("SET", "key", f"version {number}")
        with Wire(volume.resp) as wire:
            wire.send(b"CONFIG SET auto-aof-rewrite-percentage 0\r\nINFO persistence\r\n")
            is_rewriting = b"aof_rewrite_in_progress:1" in wire.reply() + wire.reply()
        [base] = tmp_path.glob("appendonlydir/*.base.rdb")
        assert is_rewriting or b"version %d" % number in base.read_bytes()


def test_the_procedure_waits_until_a_failing_rewrite_has_succeeded(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle().write("SET", "key", "current")
    obstacle = volume.path / "appendonlydir/temp-dht-appendonly.aof"
    obstacle.mkdir()
    volume.ask(*STOP_REWRITES)
    until(lambda: volume.info("aof_last_bgrewrite_status") == "err", "the failure")
    assert volume.info("aof_rewrite_in_progress") == "1" and "a dump failed" in volume.log()
    obstacle.rmdir()
    assert in_copy(volume.settle(), tmp_path / "copy") == b"current"


def test_files_that_lack_a_write_are_rewritten_in_time_even_across_a_kill(tmp_path):
    killed = Volume(tmp_path / "killed", *SETTINGS).start().settle().write("SET", "key", "late").kill()
    # In a copy of the volume that has lost its times, new times are no restore.
    volume = Volume(shutil.copytree(killed.path, tmp_path / "data", copy_function=shutil.copy), *SETTINGS)
    written_at = time.time() - REWRITE_DELAY_SECONDS + 2
    for part in volume.path.glob("appendonlydir/*"):
        os.utime(part, (written_at, written_at))
    [base] = volume.start().path.glob("appendonlydir/*.base.rdb")
    until(lambda: b"late" in base.read_bytes(), "the rewrite")
    assert not volume.dump.exists() and volume.info("rdb_saves") == "0"


@pytest.mark.parametrize("earlier", [[], ["--appendonly", "yes"]], ids=["missing", "outdated"])
def test_turning_appendonly_on_at_a_start_makes_the_files_current(tmp_path, earlier):
    Volume(tmp_path / "data", *earlier).start().stop()
    Volume(tmp_path / "data").start().write("SET", "key", "current").stop()
    assert in_copy(Volume(tmp_path / "data", *SETTINGS).start().settle(), tmp_path / "copy") == b"current"


def test_a_follower_makes_its_own_files_current(tmp_path):
    options = [*SETTINGS, *STABLE_ELECTIONS, "--key-file", tmp_path / "key", "--frame-port=0", "--metrics-port=0"]
    link = claim()
    leader = Volume(tmp_path / "leader", *options, "--link-port", link).start()
    follower = Volume(tmp_path / "follower", *options, "--link-port=0", "--join", f"127.0.0.1:{leader.resp[1]}@{link}")
    follower.start()
    until(lambda: leader.ask("SET", "key", "first") == b"OK", "a leader")
    until(lambda: follower.ask("GET", "key") == b"first", "the follower")
    follower.settle()
    leader.ask("SET", "key", "second")
    until(lambda: in_backup(follower, tmp_path / str(time.time_ns())) == b"second", "the write in a backup")


def test_a_failing_rdb_file_does_not_hold_up_the_rewrite(tmp_path):
    volume = Volume(tmp_path / "data", "--appendonly", "yes", "--save", "1 1").start().settle()
    (volume.path / "temp-dht-dump.rdb").mkdir()
    volume.write("SET", "key", "current")
    until(lambda: volume.info("rdb_last_bgsave_status") == "err", "the failure")
    assert in_backup(volume, tmp_path / "copy") == b"current"


@pytest.mark.parametrize("shares_directory", [False, True])
def test_the_backup_of_a_replica_is_current_or_stays_in_progress(tmp_path, shares_directory):
    primary = Volume(tmp_path / "primary", *SETTINGS, "--repl-diskless-sync-delay", 0).start(installed())
    replica = Volume(
        primary.path if shares_directory else tmp_path / "replica", *SETTINGS, "--replicaof", *primary.resp
    )
    if not shares_directory:
        Volume(replica.path, *SETTINGS).start(installed()).stop()
    primary.write("SET", "key", "current")
    replica.start(DHT)
    until(lambda: replica.ask("GET", "key") == b"current", "the copy")
    if shares_directory:
        replica.ask(*STOP_REWRITES)
        until(lambda: replica.info("aof_last_bgrewrite_status") == "err", "the failure")
        assert replica.save().info("aof_rewrite_in_progress") == "1" and "its primary seems to use" in replica.log()
    else:
        assert in_backup(replica, tmp_path / "copy") == b"current"
