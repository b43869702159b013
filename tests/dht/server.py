"""Runs a single dht on free ports.

A test uses the fixture `server`, or says `with Server() as server:`, and connects to `server.resp` or `server.frame`. At
the end, the process gets SIGTERM, and must exit with status 0.
"""

import contextlib
import http.client
import subprocess

from support.ports import address, addresses
from support.processes import Process, ready, stop
from support.programs import DHT
from support.timeouts import WAIT_SECONDS_MAX

# With these options, each core has a port for cluster clients. `Server.cores` lists those ports.
AS_CLUSTER = ("--cluster-enabled", "yes")


class Server:
    """One `dht serve` with additional options. `keys` has the fields of its READY line.

    `under` is a command that starts it, such as strace. With `port=None`, the options must choose the port.
    With the default port, 0, the server stores nothing unless it has `--data`.
    """

    resp = property(lambda self: address(self.keys["resp"]))
    frame = property(lambda self: address(self.keys["frame"]))
    cores = property(lambda self: addresses(self.keys["cores"]))

    def __init__(self, *options, under=(), port=0, cwd=None):
        self.options = options
        self.program = [*under, DHT, "serve", *([] if port is None else ["--port", port])]
        self.cwd = cwd
        self.process = None

    def __enter__(self):
        return self.start()

    def __exit__(self, kind, value, trace):
        with self.process.stdout:
            stop(self.process)

    def start(self):
        self.process = Process([*self.program, *self.options], stdout=subprocess.PIPE, text=True, cwd=self.cwd)
        self.keys = ready(self.process, "dht")
        return self

    def kill(self):
        assert self.process.poll() is None, "the server exited before it was killed"
        with self.process.stdout:
            self.process.kill()
            self.process.wait(WAIT_SECONDS_MAX)

    def get(self, path):
        """Returns the status and the text of a page on the metrics port."""
        connection = http.client.HTTPConnection(self.keys["metrics"], timeout=WAIT_SECONDS_MAX)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def log(self):
        return self.process.logged()
