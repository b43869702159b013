"""dht appends to the base of its append-only files. A crash, a visit of Redis and an older copy can all leave that same base behind."""

import os
import shutil
import subprocess

import pytest
from support.programs import DHT
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.volumes import Volume, next_tick

SETTINGS = ["--appendonly", "yes", "--save", ""]


def base_of(volume):
    [base] = volume.path.glob("appendonlydir/*.base.rdb")
    return base


def append(volume, value):
    """Sets the key, and returns once the append-only files have the command."""
    volume.write("SET", "key", value)
    until(lambda: any(value.encode() in part for part in volume.redis_files().values()), "the appended command")
    return volume


def killed_with_backup(path, program=DHT):
    """Returns a volume whose key is `newest`, beside a copy of its append-only files in which the key is `earlier`."""
    volume = append(Volume(path / "data", *SETTINGS).start(program).settle(), "earlier")
    backup = shutil.copytree(volume.path / "appendonlydir", path / "backup")
    append(volume, "newest").kill()
    next_tick()
    assert base_of(volume).read_bytes().startswith((backup / base_of(volume).name).read_bytes())
    return volume


def lose_last_command(volume):
    os.truncate(base_of(volume), base_of(volume).read_bytes().index(b"newest"))
    return volume


DAMAGE = {
    "short": lambda data: data[: data.index(b"newest")],
    "without commands": lambda data: data[: data.index(b"*2\r\n$6\r\nSELECT")],
    "padded": lambda data: data + bytes(4096),
    "torn": lambda data: data.replace(b"earlier\r\n", bytes(9)),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_the_log_wins_over_damaged_commands(tmp_path, damage):
    volume = killed_with_backup(tmp_path)
    base_of(volume).write_bytes(DAMAGE[damage](base_of(volume).read_bytes()))
    assert volume.start().ask("GET", "key") == b"newest" and "replaces the data" not in volume.log()
    assert volume.settle().kill().start(installed()).ask("GET", "key") == b"newest"


def test_a_visit_of_redis_counts_only_if_redis_has_written(tmp_path, reference):
    volume = lose_last_command(killed_with_backup(tmp_path))
    for _ in range(2):
        assert volume.start(reference.program).ask("GET", "key") == b"earlier"
        volume.stop()
    assert volume.start(DHT).ask("GET", "key") == b"newest"
    volume.settle().write("SET", "other", "dht").kill()
    volume.start(reference.program).write("SET", "key", "redis").stop()
    assert "each have writes" in volume.refusal()
    assert volume.remove("era-*").start().ask("GET", "key") == b"redis"


RESTORES = {
    "cp -r": "mv appendonlydir old && cp -r ../backup appendonlydir",
    "cp -a": "mv appendonlydir old && cp -a ../backup appendonlydir",
    "cp": "cp ../backup/* appendonlydir",
    "rsync": "rsync -a --delete ../backup/ appendonlydir",
}


@pytest.mark.parametrize("program", [installed(), DHT], ids=["redis", "dht"])
@pytest.mark.parametrize("restore", RESTORES)
def test_an_older_copy_with_the_same_base_is_restored(tmp_path, program, restore):
    volume = killed_with_backup(tmp_path, program)
    subprocess.run(["sh", "-ec", RESTORES[restore]], cwd=volume.path, check=True, timeout=WAIT_SECONDS_MAX)
    if program == DHT and restore == "rsync":
        assert "may or may not be meant as a restore" in volume.refusal()
        volume.remove("era-*")
    assert volume.start().ask("GET", "key") == b"earlier"
    assert volume.write("SET", "key", "later").kill().start().ask("GET", "key") == b"later"


@pytest.mark.parametrize("copy_function", [shutil.copy, shutil.copy2], ids=["cp -r", "cp -a"])
def test_a_copy_of_the_volume_starts_from_its_log(tmp_path, copy_function):
    volume = lose_last_command(killed_with_backup(tmp_path))
    copy = shutil.copytree(volume.path, tmp_path / "copy", copy_function=copy_function)
    # A tool may copy the append-only files last.
    shutil.copytree(
        volume.path / "appendonlydir", copy / "appendonlydir", dirs_exist_ok=True, copy_function=copy_function
    )
    assert Volume(copy, *SETTINGS).start().ask("GET", "key") == b"newest"
