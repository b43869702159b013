"""An operator performs the same random steps on two volumes. Only Redis uses one of them, and dht replaces it on the other.

After each step, both have the same data, except that dht keeps all acknowledged writes after a kill. RINGWISE_SEEDS selects the seeds.
"""

import collections
import os
import random
import shutil
import subprocess

import pytest
from support.processes import scope
from support.programs import DHT, ROOT
from support.redis_server import installed
from support.seeds import selected_seeds
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.disks import memory_disk
from dht.volumes import Volume, next_second

RELEASED = ROOT / "tests/released/caf0486a/dht-redis-volume.tar.xz"
FILLER_BYTES = 2_000_000
FUTURE_MS = 33_333_333_333_333

Backup = collections.namedtuple("Backup", "folders program")


class Operator:
    def __init__(self, seed, small_disk, scratch, appendonly):
        self.random = random.Random(seed)
        self.scratch = scratch
        self.is_append_only = appendonly == "yes"
        settings = ["--appendonly", appendonly, "--save", "3600 1"]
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
        folders = [
            shutil.copytree(each.save().path, self.new_folder(), ignore=shutil.ignore_patterns("era-*", "set-*"))
            for each in self.both
        ]
        self.backups.append(Backup(folders, self.ours.program))

    def stop(self):
        for volume in self.both:
            volume.stop().start()

    def change_image(self):
        self.theirs.stop().start()
        self.ours.stop().start(installed() if self.ours.program == DHT else DHT)

    def visit_redis(self):
        self.change_image()
        self.check()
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
        other = self.ours.path.with_name("other")
        before = self.redis_files(self.ours.path)
        with other.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(other).free - FILLER_BYTES * 3 // 4)
        assert b"no room" in self.ours.ask("SAVE")
        self.write()
        assert self.redis_files(self.ours.path) == before
        other.unlink()

    def copy(self):
        """Replaces each volume with a copy that was made while its server ran."""
        for volume in self.both:
            copy = volume.save().copy_while_writing(self.new_folder())
            shutil.rmtree(volume.kill().path)
            shutil.move(copy, volume.path)
            volume.start()

    def redis_files(self, folder):
        """Returns the contents of the files that Redis would load."""
        paths = folder.glob("appendonlydir/*" if self.is_append_only else "dump.rdb")
        return {path.relative_to(folder): path.read_bytes() for path in paths}

    def restore(self):
        if not self.backups:
            self.save()
        backup = self.random.choice(self.backups)
        acknowledged = self.theirs.contents()
        # After a kill, dht cannot know that append-only files of Redis are old, and asks the operator.
        is_killed = self.random.random() < 0.5 and (backup.program == DHT or not self.is_append_only)
        is_unchanged = self.redis_files(backup.folders[0]) == self.redis_files(self.ours.path)
        for volume, folder in zip(self.both, backup.folders):
            volume.kill() if is_killed else volume.stop()
            shutil.copy(folder / "dump.rdb", volume.path)
            if self.is_append_only:
                shutil.rmtree(volume.path / "appendonlydir")
                shutil.copytree(folder / "appendonlydir", volume.path / "appendonlydir")
            volume.start()
        if is_killed and is_unchanged:
            self.expect(acknowledged)

    def check(self):
        ours, theirs = self.ours.contents(), self.theirs.contents()
        assert [key for key in ours | theirs if ours.get(key) != theirs.get(key)] == []

    def run(self):
        steps = [self.save, self.stop, self.visit_redis, self.kill, self.kill_during_dump, self.save_without_room]
        steps += [self.copy, self.restore]
        steps += self.random.choices(steps, k=4)
        self.random.shuffle(steps)
        for step in steps:
            print(step.__name__)
            if self.random.random() < 0.8:
                self.write()
            step()
            self.check()
            for aside in self.ours.path.glob("set-aside-*"):
                shutil.rmtree(aside)


@pytest.mark.root
@pytest.mark.parametrize("appendonly", ["no", "yes"])
@pytest.mark.parametrize("seed", selected_seeds(3))
def test_dht_has_the_data_of_redis_after_every_step(tmp_path, appendonly, seed):
    with memory_disk("256m") as disk, scope():
        operator = Operator(f"{seed}{appendonly}", disk, tmp_path, appendonly)
        operator.begin(["released", "redis", "empty"][seed % 3])
        operator.run()
