"""A running `waves up` of one's own, asked by what only the contract knows: HTTP and WebSocket with JSON.

`with Waves() as net:` starts one on free ports. It is stopped by SIGTERM at the end, and must then exit with status 0
and leave no process behind.
"""

import json
import os
import signal
import subprocess
import urllib.request

from websockets.sync.client import connect

from support.ports import addresses
from support.process_tree import alive, command_of, descendants
from support.processes import Process, ready, stop
from support.programs import WAVES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until


class Waves:
    def __init__(self, *options, under=()):
        self.options = options
        self.under = under

    def __enter__(self):
        command = [*self.under, WAVES, "up", "--port", "0", *self.options]
        self.process = Process(command, stdout=subprocess.PIPE, text=True, start_new_session=True)
        keys = ready(self.process, "waves")
        self.keys = keys
        self.at = keys["http"]
        self.ports = [port for _, port in addresses(keys["units"])]
        # Its keeper and its units, if it has any.
        self.owned = descendants(self.process.pid)
        return self

    def __exit__(self, kind, value, trace):
        if self.process.poll() is None:
            stop(self.process)
        until(lambda: not alive(self.owned), "no process is left behind")

    def get(self, path, port=None):
        return self.ask("GET", path, port)

    def ask(self, method, path, port=None):
        at = self.at if port is None else f"127.0.0.1:{port}"
        request = urllib.request.Request(f"http://{at}{path}", method=method)
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX) as answer:
            return json.loads(answer.read())

    def socket(self, port=None):
        at = self.at if port is None else f"127.0.0.1:{port}"
        return connect(f"ws://{at}/ws", open_timeout=WAIT_SECONDS_MAX, max_size=None)

    def loads(self):
        return [self.get("/specs", port)["load"] for port in self.ports]


def units_of(pid):
    """The processes of units below this one."""
    return [child for child in descendants(pid) if command_of(child)[1:2] == ["unit"]]


def listens(pid, port):
    wanted = f"{port:04X}"
    inodes = [line.split()[9] for line in open("/proc/net/tcp") if line.split()[1].endswith(f":{wanted}")]
    for name in os.listdir(f"/proc/{pid}/fd"):
        try:
            target = os.readlink(f"/proc/{pid}/fd/{name}")
        except OSError:
            continue
        if any(target == f"socket:[{inode}]" for inode in inodes):
            return True
    return False


def names(tree):
    """All names of a tree, by which everybody is once in it or is not."""
    return sorted([tree["name"]] + [name for child in tree["children"] for name in names(child)])


def message(socket):
    return json.loads(socket.recv(timeout=WAIT_SECONDS_MAX))


def kill(pid):
    os.kill(pid, signal.SIGKILL)
