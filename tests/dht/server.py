"""Runs a single dht on free ports.

A test says `with Server() as server:` and connects to `server.resp` or `server.frame`. At the end of the block, the
process gets SIGTERM, and must exit with status 0.
"""

import subprocess

from support.ports import address, addresses
from support.processes import Process, ready, stop
from support.programs import DHT


class Server:
    """One `dht serve` with additional options. `under` is a command that starts it, such as strace."""

    def __init__(self, *options, under=()):
        self.options = options
        self.under = under
        self.process = None

    def __enter__(self):
        command = [*self.under, DHT, "serve", "--port", "0", *self.options]
        self.process = Process(command, stdout=subprocess.PIPE, text=True)
        self.keys = ready(self.process, "dht")
        self.resp = address(self.keys["resp"])
        self.frame = address(self.keys["frame"])
        self.cores = addresses(self.keys["cores"]) if "cores" in self.keys else []
        return self

    def __exit__(self, kind, value, trace):
        stop(self.process)
