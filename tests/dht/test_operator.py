"""An operator performs the same random steps on two volumes. Only Redis uses one of them, and dht replaces it on the other.

After a restore, dht has exactly the data of Redis. Other steps may cost Redis writes, but dht keeps all that it has
acknowledged. If dht refuses to start, the operator follows its advice. The volume of dht is on tmpfs, XFS or Btrfs.
RINGWISE_SEEDS selects the seeds.
"""

import contextlib
import os
import random
import re
import shutil
import subprocess
import time

import pytest
from support.processes import scope
from support.programs import DHT, ROOT
from support.redis_server import installed
from support.seeds import selected_seeds
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.backup_tools import REPLACING_TOOLS, TOOLS_BY_FILE_SYSTEM, run_tool
from dht.disks import cut_power, loop_disk, memory_disk
from dht.volumes import PLACEMENTS, Volume, next_second, next_tick

RELEASED = ROOT / "tests/stored_data/caf0486a/dht-redis-volume.tar.xz"
REDIS_FILES = ["dump.rdb", "appendonlydir"]
REDIS_PARTS = ["dump.rdb", "appendonlydir/appendonly*"]
FILLER_BYTES = 2_000_000
FUTURE_MS = 33_333_333_333_333


class Operator:
    def __init__(self, seed, disk, scratch, appendonly):
        self.random = random.Random(seed)
        self.file_system, small_disk, self.device = disk
        self.scratch = scratch
        self.is_append_only = appendonly == "yes"
        intervals = self.random.choice(["3600 1", ""]) if self.is_append_only else "3600 1"
        # The compression of dumps would shrink the filler, with which a dump needs a known amount of room.
        settings = ["--appendonly", appendonly, "--save", intervals, "--rdbcompression", "no"]
        spread = self.random.choice(["auto", "always", "random"])
        self.ours = Volume(small_disk / "data", *settings, own_options=["--log-segment", "1mb", "--spread", spread])
        self.theirs = Volume(scratch / "redis", *settings)
        self.both = [self.ours, self.theirs]
        self.backups = []

    def begin(self, origin):
        if origin == "released":
            subprocess.run(["tar", "-xf", RELEASED, "-C", self.scratch], check=True, timeout=WAIT_SECONDS_MAX)
            [volume] = self.scratch.glob("**/appendonly" if self.is_append_only else "**/snapshot")
            shutil.copytree(volume, self.ours.path, dirs_exist_ok=True)
        self.theirs.start(installed())
        self.ours.start(installed() if origin == "redis" else DHT)
        assert bool(self.ours.contents()) == (origin == "released")
        self.align()
        for volume in self.both:
            volume.fill(4, FILLER_BYTES // 4)
        if origin == "redis":
            self.change_image()
        self.ours.settle()

    def align(self):
        """Gives Redis the data that only dht has kept."""
        for key in self.theirs.ask("KEYS", "*"):
            self.theirs.write("DEL", key)
        for key in self.ours.ask("KEYS", "*"):
            expiry = max(self.ours.ask("PEXPIRETIME", key), 0)
            self.theirs.write("RESTORE", key, expiry, self.ours.ask("DUMP", key), "ABSTTL")

    def new_folder(self):
        return self.scratch / str(self.random.getrandbits(64))

    def write(self):
        for _ in range(3):
            number = self.random.randrange(1000)
            name, *arguments = self.random.choice([["SET"], ["RPUSH"], ["SADD"], ["ZADD", 1.5], ["HSET", number]])
            key = f"{name}{number % 3}"
            commands = [[name, key, *arguments, number]] * 4 + [["DEL", key], ["PEXPIREAT", key, FUTURE_MS + number]]
            command = self.random.choice(commands)
            for volume in self.both:
                volume.write(*command)

    def save(self):
        ignore = shutil.ignore_patterns("era-*", "set-*")
        self.backups.append([shutil.copytree(each.save().path, self.new_folder(), ignore=ignore) for each in self.both])

    def stop(self):
        for volume in self.both:
            volume.stop().start()

    def change_image(self):
        self.theirs.stop().start()
        self.ours.stop().start(installed() if self.ours.program == DHT else DHT)

    def visit_redis(self):
        self.change_image()
        self.check()
        if self.is_append_only:
            assert "open for writing" in Volume(self.ours.path, *self.ours.settings).refusal()
        self.write()
        self.random.choice([self.save, self.kill, self.write])()
        next_second()
        self.change_image()

    def kill(self, expected=None):
        expected = expected or self.theirs.contents()
        for volume in self.both:
            volume.kill().start()
        if self.ours.program == DHT:
            self.expect(expected)

    def expect(self, acknowledged):
        assert self.ours.contents() == acknowledged
        self.align()

    def cut_power(self):
        expected = self.theirs.contents()
        cut_power(self.ours.path.parent, self.device, self.ours.kill)
        self.ours.start()
        self.expect(expected)

    def cut_power_after_save(self):
        self.save()
        self.write()
        self.cut_power()

    def cut_power_after_restore(self):
        self.restore()
        self.write()
        self.cut_power()

    def run_tool(self, script, patterns):
        files = [path for pattern in patterns for path in self.ours.path.glob(pattern) if path.is_file()]
        to = self.ours.path.with_name(f"tool-{self.random.getrandbits(64)}")
        if names := [path.relative_to(self.ours.path) for path in files]:
            run_tool(script, self.ours, to, names)

    def back_up_with_tools(self):
        """Runs every tool on Redis's files while dht runs, or on any files after a crash."""
        scripts = list(TOOLS_BY_FILE_SYSTEM[self.file_system].values())
        self.random.shuffle(scripts)
        self.save()
        self.write()
        for script in scripts[:3]:
            self.run_tool(script, REDIS_PARTS)
        self.crash()
        for script in scripts[3:]:
            self.run_tool(script, self.random.choice([REDIS_PARTS, ["**/*"]]))
        # A later restore must be newer than the times that were rounded up.
        latest = max(path.stat().st_mtime for path in self.ours.path.rglob("*"))
        until(lambda: time.time() > latest, "the rounded times to pass")
        self.ours.start()

    def replace_with_tool(self):
        self.crash()
        self.run_tool(REPLACING_TOOLS[self.random.choice(sorted(REPLACING_TOOLS))], REDIS_PARTS)
        self.start_with_own_data()

    def crash(self):
        if self.device and self.random.random() < 0.5:
            cut_power(self.ours.path.parent, self.device, self.ours.kill)
        else:
            self.ours.kill()

    def kill_during_dump(self):
        expected, saves = self.theirs.contents(), self.ours.info("rdb_saves")
        self.ours.ask("BGSAVE")
        temporary = self.ours.path / "temp-dht-dump.rdb"
        until(lambda: temporary.exists() or self.ours.info("rdb_saves") != saves, "the dump to begin")
        self.kill(expected)
        if self.ours.dump.exists():
            subprocess.run(
                ["redis-check-rdb", self.ours.dump], check=True, capture_output=True, timeout=WAIT_SECONDS_MAX
            )

    def save_without_room(self):
        # The first write after a start begins a rewrite, which would change the free space. A dump takes its place.
        self.save()
        self.ours.settle()
        self.write()
        other = self.ours.path.with_name("other")
        before = self.ours.redis_files()
        with other.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(other).free - FILLER_BYTES * 3 // 4)
        assert b"no room" in self.ours.ask("SAVE")
        self.write()
        after = self.ours.redis_files()
        assert after.keys() == before.keys() and all(after[name].startswith(before[name]) for name in before)
        other.unlink()

    def copy(self):
        """Replaces each volume with a copy that was made while its server ran."""
        for volume in self.both:
            copy = volume.save().copy_while_writing(self.new_folder())
            shutil.rmtree(volume.kill().path)
            shutil.move(copy, volume.path)
            volume.start()

    def restore(self):
        if not self.backups:
            self.save()
        self.put_back(self.random.choice(self.backups))

    def restore_latest(self):
        self.save()
        self.write()
        self.put_back(self.backups[-1])

    def put_back(self, backup):
        end = self.random.choice([Volume.kill, Volume.stop])
        placement = self.random.choice(sorted(PLACEMENTS))
        place = PLACEMENTS[placement]
        cleared = self.random.choice([[], ["appendonlydir/*"]])
        for volume, folder in zip(self.both, backup):
            end(volume)
            next_tick()
            place(folder / "dump.rdb", volume.dump)
            if self.is_append_only:
                volume.remove(*cleared)
                for part in (folder / "appendonlydir").iterdir():
                    place(part, volume.path / "appendonlydir" / part.name)
        if self.random.random() < 0.3:
            self.chown()
        self.theirs.start()
        # The manual requires this step, because `cp -p` of the latest dump leaves no trace.
        if placement == "cp -p" and backup is self.backups[-1]:
            self.ours.remove("era-*")
        if not self.ours.try_start():
            self.ours.remove(re.search(r"to load Redis's data, move \S+/(\S+) away", self.ours.log())[1]).start()

    def restart_ours(self, between=lambda: None):
        """Kills or stops only dht, which must keep its data whatever happens in between."""
        self.random.choice([Volume.kill, Volume.stop])(self.ours)
        between()
        self.ours.start()

    def chown(self):
        owner = self.random.randrange(3)
        subprocess.run(["chown", "-R", f"{owner}:{owner}", self.ours.path], check=True, timeout=WAIT_SECONDS_MAX)

    def change_owner(self):
        self.restart_ours(self.chown)

    def delete_redis_files(self):
        patterns = self.random.choice([REDIS_FILES, ["dump.rdb"], ["appendonlydir"], ["appendonlydir/*.rdb"]])
        self.restart_ours(lambda: self.ours.remove(*patterns))

    def download(self):
        self.ours.download_into_place()
        self.write()
        self.random.choice([self.restart_ours, self.change_owner, self.stop_without_intervals, self.write])()

    def stop_without_intervals(self):
        before = self.ours.redis_files().get("dump.rdb")
        self.ours.write("CONFIG", "SET", "save", "").stop()
        assert self.ours.redis_files().get("dump.rdb") == before
        self.ours.start()

    def second_dht(self):
        assert "another process is using" in Volume(self.ours.path, *self.ours.settings).refusal()
        other = Volume(self.ours.path, *self.ours.settings, "--dbfilename", "b.rdb", "--appendfilename", "b.aof")
        self.restart_ours(other.refusal)

    def second_redis(self):
        """Redis runs beside dht with the same settings, and may replace dump.rdb with outdated data when it stops."""
        second = Volume(self.ours.path, *self.ours.settings).start(installed())
        self.write()
        if self.is_append_only:
            assert b" open" in self.ours.ask("SAVE")
        second.stop()
        self.random.choice([Volume.kill, Volume.stop])(self.ours)
        self.start_with_own_data()

    def start_with_own_data(self):
        if not self.ours.try_start():
            assert "to keep dht's data, move the files of Redis away" in self.ours.log()
            self.ours.remove(*REDIS_FILES).start()

    def check(self):
        ours, theirs = self.ours.contents(), self.theirs.contents()
        assert [key for key in ours | theirs if ours.get(key) != theirs.get(key)] == []

    def run(self):
        steps = [self.save, self.stop, self.visit_redis, self.kill, self.kill_during_dump, self.back_up_with_tools]
        steps += [self.copy, self.restore, self.restore_latest, self.second_dht, self.second_redis, self.download]
        steps += [self.stop_without_intervals, self.change_owner, self.delete_redis_files, self.replace_with_tool]
        # Only tmpfs reports its free space exactly.
        power_cuts = [self.cut_power, self.cut_power_after_save, self.cut_power_after_restore]
        steps += power_cuts if self.device else [self.save_without_room]
        steps += self.random.choices(steps, k=4)
        self.random.shuffle(steps)
        for step in steps:
            print(step.__name__)
            if self.random.random() < 0.8:
                self.write()
            step()
            self.check()
            self.ours.settle().remove("set-aside-*", "../tool-*")


@contextlib.contextmanager
def mounted(file_system):
    """Yields the file system's name, its directory, and its device if it has one."""
    if file_system == "tmpfs":
        with memory_disk("256m") as place:
            yield file_system, place, None
    else:
        with loop_disk(512, file_system) as (place, device):
            yield file_system, place, device


@pytest.mark.usefixtures("own_network")
@pytest.mark.parametrize("appendonly", ["no", "yes"])
@pytest.mark.parametrize("seed", selected_seeds(3))
def test_dht_has_the_data_of_redis_after_every_step(tmp_path, appendonly, seed):
    # Nine seeds cover every pair of a file system and an origin.
    with mounted(["xfs", "btrfs", "tmpfs"][(seed + seed // 3) % 3]) as disk, scope():
        operator = Operator(f"{seed}{appendonly}", disk, tmp_path, appendonly)
        operator.begin(["released", "redis", "empty"][seed % 3])
        operator.run()
