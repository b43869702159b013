"""With `appendonly yes`, a backup job copies `appendonlydir`. Redis must find the data of dht in that copy."""

import contextlib
import ctypes
import fcntl
import itertools
import shutil
import signal
import struct
import time

import pytest
from support.programs import DHT
from support.redis_server import Redis, installed
from support.resp import Wire
from support.timeouts import STABLE_ELECTIONS
from support.waiting import until

from dht.background import repeating
from dht.cluster.replicas import founders
from dht.contents import ask_all
from dht.volumes import Volume
from dht.workload import check_same, commands_of, episodes, run

SETTINGS = ["--appendonly", "yes", "--save", ""]
STOP_REWRITES = ["CONFIG", "SET", "auto-aof-rewrite-percentage", 0]


def copy_files(volume, folder):
    shutil.copytree(volume.path / "appendonlydir", folder / "appendonlydir", ignore=shutil.ignore_patterns("temp-*"))
    return Volume(folder, *SETTINGS)


def in_copy(volume, folder):
    """Copies the append-only files, and returns the value that Redis loads from them."""
    with (copy := copy_files(volume, folder).start(installed())).process:
        return copy.ask("GET", "key")


def base_of(volume):
    [base] = until(lambda: list(volume.path.glob("appendonlydir/*.base.rdb")), "a base")
    return base


def await_append(volume, writer=None):
    """Sets `key` to a new value, and returns it once it has been appended to the files of `volume`."""
    value = b"%d" % time.time_ns()
    assert (writer or volume).ask("SET", "key", value) == b"OK"
    until(lambda: value + b"\r\n" in base_of(volume).read_bytes(), "the append")
    return value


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


def test_a_copy_has_exactly_the_data_after_random_requests(tmp_path, monkeypatch, reference, full):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "16")
    options = ["--cores", "0-15", "--spread", "always", "--max-value", "64kb"]
    volume = Volume(tmp_path / "data", *SETTINGS, "--auto-aof-rewrite-percentage", 0, own_options=options).start()
    first_base = base_of(volume.settle()).stat().st_ino
    with Redis(reference.program) as redis:
        known = commands_of(redis.resp)
    for seed in range(10 if full else 1):
        for episode in episodes(volume.resp, known, seed):
            await_append(volume)
            copy = copy_files(volume, tmp_path / episode)
            with copy.start(reference.program).process:
                check_same(volume.resp, copy.resp, episode)
            shutil.rmtree(copy.path)
    # Every change has been translated, and none has needed a rewrite.
    assert base_of(volume).stat().st_ino == first_base


def test_dht_restores_a_copy_with_commands(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS, own_options=["--max-value", "64kb"]).start().settle()
    for episode in episodes(volume.resp, commands_of(volume.resp)):
        if episode.startswith(("stream", "rare")):
            await_append(volume)
            with (copy := copy_files(volume, tmp_path / episode).start()).process:
                check_same(volume.resp, copy.resp, episode)


@pytest.mark.parametrize("program", [installed(), DHT], ids=["redis", "dht"])
def test_a_copy_that_ends_within_a_transaction_lacks_only_that(tmp_path, program):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle()
    value = await_append(volume)
    run(volume.resp, [["MSET", "key", "torn", "other", "torn"]])
    until(lambda: base_of(volume).read_bytes().endswith(b"EXEC\r\n"), "the append")
    base = base_of(copy := copy_files(volume, tmp_path / "copy"))
    base.write_bytes(base.read_bytes()[:-20])
    assert copy.start(program).ask("MGET", "key", "other") == [value, None]


def test_copies_during_rewrites_have_every_write_once(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle().fill(300, 10_000)
    numbers = itertools.count()

    def push():
        number = next(numbers)
        run(volume.resp, [["MULTI"], ["RPUSH", "one", number], ["SELECT", 1], ["RPUSH", "other", number], ["EXEC"]])

    with repeating(push, lambda: volume.ask("SAVE")):
        for number in range(8):
            check_copies(volume, tmp_path / str(number), volume.ask("LLEN", "one"))


def check_copies(volume, folder, length):
    """Checks copies until the lists in one of them have at least `length` elements."""

    def is_current():
        copy = copy_files(volume, folder / str(time.time_ns())).start(installed())
        with copy.process, Wire(copy.resp) as wire:
            one, _, other = ask_all(wire, [["LRANGE", "one", 0, -1], ["SELECT", 1], ["LRANGE", "other", 0, -1]])
        assert one == other == [b"%d" % number for number in range(len(one))]
        return len(one) >= length

    until(is_current, "a current copy", ignoring=())


def test_files_that_have_grown_are_rewritten(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS, "--auto-aof-rewrite-min-size", "1mb").start().settle()
    run(volume.resp, [["SET", "filler", "v" * 10_000]] * 50)
    await_append(volume)
    assert base_of(volume).stat().st_size > 500_000
    run(volume.resp, [["SET", "filler", "v" * 10_000]] * 60)
    until(lambda: base_of(volume).stat().st_size < 200_000, "the rewrite")
    assert await_append(volume) == in_copy(volume, tmp_path / "copy") and "no effect" not in volume.log()


@pytest.mark.parametrize("damage", [b"", b"*3\r\n$3\r\nSE", bytes(4096), None], ids=["none", "torn", "zeros", "short"])
def test_the_files_are_right_again_after_a_crash(tmp_path, damage):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle()
    before = base_of(volume).read_bytes()
    await_append(volume)
    volume.write("SET", "key", "acknowledged").kill()
    with base_of(volume).open("ab") as base:
        base.truncate(len(before) + 5) if damage is None else base.write(damage)
    assert volume.start().ask("GET", "key") == b"acknowledged"
    assert in_copy(volume.settle(), tmp_path / "first") == b"acknowledged"
    assert await_append(volume) == in_copy(volume, tmp_path / "second")
    assert not volume.dump.exists() and not list(volume.path.glob("set-aside-*"))


@pytest.mark.parametrize("program", [installed(), DHT], ids=["redis", "dht"])
def test_current_files_stay_until_the_first_write(tmp_path, program):
    volume = Volume(tmp_path / "data", *SETTINGS).start(program).write("SET", "key", "old").stop()
    before = volume.redis_files()
    assert volume.start(DHT).settle().redis_files() == before
    volume.write("SET", "key", "first")
    folders = (tmp_path / str(attempt) for attempt in itertools.count())
    until(lambda: volume.settle().redis_files() != before and in_copy(volume, next(folders)) == b"first", "the rewrite")
    assert await_append(volume) == in_copy(volume, tmp_path / "later")


def test_deleted_files_are_written_again(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle().remove("appendonlydir")
    volume.write("SET", "key", "current")
    until(lambda: (volume.path / "appendonlydir/appendonly.aof.manifest").exists(), "the rewrite")
    assert in_copy(volume.settle(), tmp_path / "copy") == b"current"


def test_files_that_are_restored_before_the_stop_are_left_alone(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS).start().settle()
    value = await_append(volume)
    backup = copy_files(volume, tmp_path / "backup")
    volume.save().remove("appendonlydir")
    shutil.copytree(backup.path / "appendonlydir", volume.path / "appendonlydir")
    volume.write("SET", "key", "unwanted")
    until(lambda: volume.info("aof_last_bgrewrite_status") == "err", "the refusal")
    assert volume.redis_files().items() >= backup.redis_files().items()
    assert volume.stop().start().ask("GET", "key") == value


def test_a_stalled_file_delays_no_write_and_is_replaced(tmp_path):
    volume = Volume(tmp_path / "data", *SETTINGS, "--auto-aof-rewrite-percentage", 0, own_options=()).start().settle()
    # While a process holds a lease on a file, opening that file for writing blocks.
    with base_of(volume).open() as base, ignoring(signal.SIGIO):
        fcntl.fcntl(base, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        for _ in range(20):
            run(volume.resp, [["SET", "filler", "v" * 1_000_000]] * 5)
        volume.write("SET", "key", "current")
    # The server has dropped the writes that exceeded its queue, so it must rewrite the file.
    folders = (tmp_path / str(attempt) for attempt in itertools.count())
    until(lambda: base_of(volume).stat().st_size < 1_000_000 and in_copy(volume, next(folders)) == b"current", "a copy")


def test_the_files_catch_up_in_large_appends(tmp_path):
    """At most one append begins per turn, so small appends would fall ever further behind a busy server."""
    volume = Volume(tmp_path / "data", *SETTINGS, "--auto-aof-rewrite-percentage", 0, own_options=()).start().settle()
    with counting_appends(base_of(volume)) as count:
        with base_of(volume).open() as base, ignoring(signal.SIGIO):
            fcntl.fcntl(base, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            for _ in range(20):
                volume.write("SET", "filler", "v" * 1_100_000)
        await_append(volume)
        # The bytes of an append are visible before it closes the file. The next append begins only after that.
        await_append(volume)
        assert 1 < count() <= 5


@contextlib.contextmanager
def counting_appends(path):
    """Yields a function that returns how often the file has been closed after writing."""
    libc = ctypes.CDLL(None)
    # The kernel merges equal events that follow each other, so the watch also reports each opening.
    close_write, opening = 0x8, 0x20
    with open(libc.inotify_init1(0), "rb", buffering=0) as watch:
        assert libc.inotify_add_watch(watch.fileno(), bytes(path), close_write | opening) >= 0
        yield lambda: sum(mask == close_write for _, mask, _, _ in struct.iter_unpack("iIII", watch.read(1 << 20)))


@contextlib.contextmanager
def ignoring(number):
    previous = signal.signal(number, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(number, previous)


@pytest.mark.parametrize("earlier", [[], ["--appendonly", "yes"]], ids=["missing", "outdated"])
def test_turning_appendonly_on_at_a_start_makes_the_files_current(tmp_path, earlier):
    Volume(tmp_path / "data", *earlier).start().stop()
    Volume(tmp_path / "data").start().write("SET", "key", "current").stop()
    assert in_copy(Volume(tmp_path / "data", *SETTINGS).start().settle(), tmp_path / "copy") == b"current"


def test_each_node_of_a_cluster_keeps_its_own_files_current(tmp_path):
    options = [*SETTINGS, *STABLE_ELECTIONS, "--key-file", tmp_path / "key", "--frame-port=0", "--metrics-port=0"]
    leader, follower = (
        Volume(tmp_path / name, *options, *member).start() for name, member in zip("ab", founders(2), strict=True)
    )
    until(lambda: leader.ask("SET", "key", "first") == b"OK", "a leader")
    until(lambda: follower.ask("GET", "key") == b"first", "the follower")
    until(lambda: in_copy(follower, tmp_path / str(time.time_ns())) == b"first", "the follower's files")
    for name, node in [("of leader", leader), ("of follower", follower)]:
        assert await_append(node, leader) == in_copy(node, tmp_path / name)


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
        assert await_append(replica, primary) == in_copy(replica, tmp_path / "later")
