"""A server compacts its log before the log fills a small disk, and reports at exit if a full disk has lost writes.

Dumps fit beside the log on a volume that was sized for Redis, and never take the room for the next snapshot.
"""

import contextlib
import shutil
from pathlib import Path

import pytest
import redis
from support.programs import DHT
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.disks import command, loop_disk, memory_disk
from dht.documents import Documents
from dht.server import Server
from dht.volumes import Volume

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
        with Server("--data", place / "data", "--durability", "batch") as server, redis.Redis(*server.resp) as client:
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


def write_pages(volume):
    """Stores or overwrites 60 MB of JSON, and fails if a write is refused."""
    new = Documents()
    with redis.Redis(*volume.resp) as client:
        for number in range(50):
            page = new.page(25)
            client.mset({f"page:{number}:{copy}": page for copy in range(300)})
        client.incr("rounds")
    return volume


def volume_of_redis(place):
    """Returns a volume on which a Redis with `appendonly yes` has left the pages."""
    volume = Volume(place, "--appendonly", "yes", "--auto-aof-rewrite-percentage", 0, own_options=())
    with volume.start(installed()).process:
        write_pages(volume).ask("BGREWRITEAOF")
        until(lambda: volume.info("aof_rewrite_in_progress") == "0", "the rewrite")
        return volume.stop()


def test_a_volume_that_redis_filled_to_less_than_a_fifth_holds_the_log_and_the_dumps():
    with memory_disk("256m") as place:
        volume = volume_of_redis(place)
        assert 0.15 < shutil.disk_usage(place).used / shutil.disk_usage(place).total < 0.2
        for _ in range(2):
            with volume.start(DHT).process:
                # On so small a disk, a dump gives way to a snapshot that begins meanwhile.
                until(lambda: volume.ask("SAVE") == b"OK", "a dump")
                until(lambda: write_pages(volume).ask("SAVE") == b"OK", "a dump after overwrites")
                rounds = volume.ask("GET", "rounds")
                assert "OUTDATED" not in volume.stop().log()
        assert (place / "set-aside-1/dump.rdb").exists()
        with volume.start(installed()).process:
            assert (volume.ask("DBSIZE"), volume.ask("GET", "rounds")) == (15_001, rounds)


def test_a_compressed_dump_does_not_take_the_room_of_an_uncompressed_snapshot():
    with memory_disk("224m") as place:
        volume = volume_of_redis(place)
        with volume.start(DHT).process:
            for _ in range(2):
                assert b"no room" in volume.ask("SAVE")
                write_pages(volume)
