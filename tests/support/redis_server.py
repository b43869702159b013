"""Runs a private redis-server, as the reference for dht's replies and as a source of data to import."""

import shutil
import tempfile

from support.ports import claim, release
from support.processes import Process
from support.resp import Wire
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


def installed():
    """Returns the path of this machine's redis-server 7."""
    program = shutil.which("redis-server")
    assert program, "redis-server 7 is missing here: apt-get install redis-server"
    return program


class Redis:
    """A server in a temporary directory, with persistence off. `options` are redis.conf settings, with `_` for `-`."""

    def __init__(self, program=None, **options):
        self.program = program or installed()
        self.options = options

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory(prefix="redis-server-")
        self.resp = ("127.0.0.1", claim())
        return self.start()

    def start(self):
        options = {
            "port": self.resp[1],
            "bind": "127.0.0.1",
            "save": "",
            "dir": self.folder.name,
            "appendonly": "no",
            **self.options,
        }
        words = [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", str(value))]
        self.process = Process([self.program, *words])
        until(self.is_ready, "redis-server to start")
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def is_ready(self):
        assert self.process.poll() is None, "redis-server has exited"
        with Wire(self.resp) as wire:
            return wire.ask("PING") == b"+PONG\r\n"

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(WAIT_SECONDS_MAX)
        self.folder.cleanup()
        release(self.resp[1])
