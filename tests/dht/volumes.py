"""Runs dht, Redis or Valkey on a directory with one command line, as a container does whose image is changed."""

import contextlib
import shutil
import socket
import subprocess
import time

from support.ports import claim
from support.processes import Process, stop
from support.programs import DHT
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.contents import READ, ask_each, comparable


class Volume:
    """A directory with settings of Redis. Only dht gets `own_options`."""

    def __init__(self, path, *settings, own_options=("--log-segment", "256kb")):
        self.path, self.settings, self.own_options = path, settings, own_options
        self.resp = ("127.0.0.1", claim())
        self.program = DHT
        path.mkdir(exist_ok=True)

    @property
    def dump(self):
        return self.path / "dump.rdb"

    def try_start(self, program=None, under=()):
        """Returns whether the server serves. Without `program`, the previous one starts."""
        self.program = program or self.program
        # With `everysec`, Redis delays its writes during a sync, so a kill could lose some.
        own = self.own_options if self.program == DHT else ("--appendfsync", "always")
        command = [*under, self.program, "--bind", self.resp[0], "--port", self.resp[1], *self.settings, *own]
        if self.program != DHT:
            # After a kill, the kernel closes the listeners of an io_uring a little later than the process ends.
            until(lambda: socket.create_server(self.resp), "a free port").close()
        self.process = Process(command, cwd=self.path)
        until(lambda: self.process.poll() is not None or self.ask("PING") == b"PONG", "the end of the start-up")
        return self.process.poll() is None

    def start(self, program=None, under=()):
        assert self.try_start(program, under), self.log()
        return self

    def refusal(self):
        assert not self.try_start(DHT) and self.process.returncode == 5, self.log()
        return self.log()

    def stop(self):
        stop(self.process)
        return self

    def failed_stop(self):
        self.process.terminate()
        assert self.process.wait(WAIT_SECONDS_MAX) == 6, self.log()
        return self.log()

    def kill(self):
        self.process.kill_tree()
        return self

    def shut_down(self, *words):
        with Wire(self.resp) as wire:
            wire.send(" ".join(["SHUTDOWN", *words]).encode() + b"\r\n")
            assert self.process.wait(WAIT_SECONDS_MAX) == 0
        return self

    def log(self):
        return self.process.logged()

    def ask(self, *words):
        with Wire(self.resp) as wire:
            return decoded(wire.ask(*words))

    def write(self, *words):
        """Returns once a kill of dht cannot lose the write."""
        with Wire(self.resp) as wire:
            assert not wire.ask(*words).startswith(b"-")
            if self.program == DHT:
                assert decoded(wire.ask("WAITAOF", 1, 0, 0)) == [1, 0]
        return self

    def fill(self, count, size):
        script = "for n = 1, ARGV[1] do redis.call('SET', 'filler' .. n, string.rep('v', ARGV[2])) end"
        return self.write("EVAL", script, 0, count, size)

    def save(self):
        assert self.ask("SAVE") == b"OK"
        return self

    def settle(self):
        """Waits until the append-only files are not being rewritten."""
        until(lambda: self.info("aof_rewrite_in_progress") == "0", "the end of the rewrite")
        return self

    def download(self, to):
        command = ["redis-cli", "-p", str(self.resp[1]), "--rdb", to]
        subprocess.run(command, check=True, capture_output=True, timeout=WAIT_SECONDS_MAX)
        return self

    def download_into_place(self):
        """Runs `redis-cli --rdb dump.rdb` in the directory of dht, and returns once dht has noticed that."""
        record = self.path / "redis-files.json"
        before = record.read_bytes()
        self.download(self.dump)
        until(lambda: record.read_bytes() != before, "the record of the download")
        next_tick()
        return self

    def redis_files(self):
        """Returns the contents of Redis's files by their relative paths."""
        paths = [*self.path.glob("*.rdb"), *self.path.glob("*.aof"), *self.path.glob("appendonlydir/*")]
        return {str(path.relative_to(self.path)): path.read_bytes() for path in paths}

    def remove(self, *patterns):
        for path in [path for pattern in patterns for path in self.path.glob(pattern)]:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        return self

    def info(self, name):
        return dict(line.split(":", 1) for line in self.ask("INFO", "persistence").decode().split()[2:])[name]

    def contents(self):
        """Returns the value and the expiry time of each key."""
        found = {}
        with Wire(self.resp) as wire:
            keys = decoded(wire.ask("KEYS", "*"))
            for key, kind, expiry in zip(keys, ask_each(wire, "TYPE", keys), ask_each(wire, "PEXPIRETIME", keys)):
                command, *arguments = READ.get(kind, ["HGETALL"])
                value = decoded(wire.ask(command, key, *arguments))
                value = dict(zip(value[::2], value[1::2])) if kind == b"hash" else comparable(wire, kind, key, value)
                found[key] = value, expiry
        return found

    def copy_while_writing(self, to):
        """Copies the directory as rsync does under load: the key `late` is written between the logs and their watermarks."""
        shutil.copytree(self.path, to, copy_function=copy_unless_vanished)
        for watermark in sorted(self.path.glob("era-*/core-0.watermark"))[-1:] * (self.program == DHT):
            copy = to / watermark.relative_to(self.path)
            # The watermark trails the log, so its first change may still lack the write.
            for _ in range(2):
                before = watermark.read_bytes()
                self.write("INCR", "late")
                until(lambda path=watermark, before=before: path.read_bytes() != before, "a new watermark")
            shutil.copy(watermark, copy)
        return to


def copy_unless_vanished(source, to):
    with contextlib.suppress(FileNotFoundError):
        shutil.copy2(source, to)


def replace_with_copy(source, to):
    to.unlink(missing_ok=True)
    shutil.copy(source, to)


def move_copy(source, to):
    shutil.copy2(source, to.with_name("arriving")).replace(to)


# The ways in which an operator puts a file in the place of another one.
PLACEMENTS = {"cp": shutil.copyfile, "cp -p": shutil.copy2, "rm and cp": replace_with_copy, "mv": move_copy}


def next_tick():
    """The times of files advance with the kernel's tick, which lasts at most 10 ms."""
    began = time.time()
    until(lambda: time.time() > began + 0.03, "the next tick")


def next_second():
    """An RDB file and LASTSAVE have their times in whole seconds."""
    second = int(time.time())
    until(lambda: time.time() > second + 1.05, "the next second")
