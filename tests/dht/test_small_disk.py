"""A server compacts its log before the log fills a small disk, and reports at exit if a full disk has lost writes."""

import contextlib
import shutil
from pathlib import Path

import pytest
import redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.disks import command, loop_disk, memory_disk
from dht.server import Server

pytestmark = pytest.mark.usefixtures("own_network")

VALUE = b"v" * 100_000


def overwrite(client, keys, megabytes):
    """Writes the keys in turn, and fails if a write is refused."""
    for start in range(0, 10 * megabytes, 10):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 10):
            pipeline.set(f"key{number % keys}", VALUE)
        pipeline.incr("megabytes").execute()


@pytest.mark.parametrize(("keys", "mode"), [(10, "batch"), (200, "batch"), (200, "sync"), (100, "replicated")])
def test_the_log_never_fills_a_disk_of_three_times_the_data(keys, mode, tmp_path):
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text("k" * 32)
    options = ["--key-file", key] if mode == "replicated" else ["--durability", mode]
    with memory_disk("64m") as place:
        for run in (1, 2):
            with Server("--data", place, *options) as server, redis.Redis(*server.resp) as client:
                until(lambda: client.role()[0] == b"master", "a leader")
                overwrite(client, keys, 100)
                assert (client.dbsize(), int(client.get("megabytes"))) == (keys + 1, 100 * run)


def test_a_log_whose_syncs_no_reply_awaits_reserves_its_space_without_writing_it():
    with loop_disk(600) as (place, device):
        command("mount", "-o", "remount,noinit_itable", str(place))
        statistics = Path("/sys/block", Path(device).name, "stat")
        before = int(statistics.read_text().split()[6])
        with Server("--data", place / "data") as server, redis.Redis(*server.resp) as client:
            overwrite(client, 10, 10)
            until(lambda: shutil.disk_usage(place).used >= 64 << 20, "two segments")
        sectors = int(statistics.read_text().split()[6]) - before
        assert 10_000_000 < sectors * 512 < 40_000_000
        with Server("--data", place / "data") as server, redis.Redis(*server.resp) as client:
            assert client.get("megabytes") == b"10"


def test_the_preallocated_segment_makes_room_when_another_file_has_filled_the_disk():
    with memory_disk("256m") as place, Server("--data", place / "data", "--durability", "sync") as server:
        until(lambda: shutil.disk_usage(place).used > 59 << 20, "two segments")
        with contextlib.suppress(OSError):
            (place / "ballast").write_bytes(bytes(200 << 20))
        with redis.Redis(*server.resp) as client:
            overwrite(client, 10, 100)


@pytest.mark.parametrize(("durability", "status"), [("batch", 6), ("sync", 0)])
def test_the_exit_status_shows_whether_acknowledged_writes_were_lost(durability, status):
    with memory_disk("4m") as place:
        server = Server("--data", place, "--durability", durability, "--snapshot-after", "0").start()
        with redis.Redis(*server.resp) as client, pytest.raises(redis.ResponseError, match="disk is full"):
            overwrite(client, 10, 100)
        server.process.terminate()
        server.process.communicate(timeout=WAIT_SECONDS_MAX)
        assert server.process.returncode == status
        assert "the latest changes are lost" in server.log()
