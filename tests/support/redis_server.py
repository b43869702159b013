"""Runs a private redis-server, as the reference for dht's replies and as a source of data to import."""

import os
import shutil
import subprocess
import sys
import tempfile
import time

from _ports import claim, release
from _resp import Closed, Wire

START_SECONDS_MAX = 20


def installed():
    """Returns the path of this machine's redis-server 7."""
    return shutil.which("redis-server") or sys.exit("  redis-server 7 is missing here: apt-get install redis-server")


class Redis:
    """A server in a temporary directory, with persistence off. `options` are redis.conf settings, with `_` for `-`."""

    def __init__(self, program=None, **options):
        self.program = program or installed()
        self.options = options

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory(prefix="redis-server-")
        self.resp = ("127.0.0.1", claim())
        options = {
            "port": self.resp[1],
            "bind": "127.0.0.1",
            "save": "",
            "dir": self.folder.name,
            "appendonly": "no",
            "logfile": os.path.join(self.folder.name, "log"),
            **self.options,
        }
        words = [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", str(value))]
        self.process = subprocess.Popen([self.program, *words])
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                with Wire(self.resp) as wire:
                    if wire.ask("PING") == b"+PONG\r\n":
                        return self
            except (OSError, Closed):
                pass
            assert self.process.poll() is None and time.monotonic() < deadline, "redis-server does not start"
            time.sleep(0.05)

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
        self.folder.cleanup()
        release(self.resp[1])
