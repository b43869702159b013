"""Runs the nodes of a replicated dht as real processes, and runs `loadgen append` against them.

Each node listens on its own loopback address, or runs in its own network namespace (see _namespaces.py). The test
chooses the numbers by which this module identifies the nodes. These numbers are not the member numbers that the cluster
assigns.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from support.namespaces import host, inside
from support.ports import own_host
from support.resp import Closed, Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

LOG_LINES_MAX = 25
# Each node has its own address, so all can use the same port.
PORT = 4379
FIRST_THREE = (1, 2, 3)


def ask(address: tuple[str, int], *words: object):
    with Wire(address) as wire:
        return decoded(wire.ask(*words))


class Processes:
    """Servers with a directory and a log each. They are killed on exit; their logs are kept if the test fails."""

    def __enter__(self):
        # Without a handler, SIGTERM would end the script at once and leave the servers running.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        self.folder = Path(tempfile.mkdtemp(prefix="ringwise-replicas-"))
        self.processes: dict[object, subprocess.Popen] = {}
        return self

    def __exit__(self, failure, *_):
        for name in list(self.processes):
            self.kill(name)
        if failure is None:
            shutil.rmtree(self.folder)
            return
        for log in sorted(self.folder.glob("*.log")):
            print(f"--- {log}\n" + "\n".join(log.read_text().splitlines()[-LOG_LINES_MAX:]))
        for directory in self.folder.glob("data-*"):
            shutil.rmtree(directory, ignore_errors=True)

    def data(self, name: object) -> Path:
        return self.folder / f"data-{name}"

    def log(self, name: object) -> Path:
        return self.folder / f"{name}.log"

    def spawn(self, name: object, command: list) -> None:
        with self.log(name).open("a") as log:
            self.processes[name] = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)

    def kill(self, name: object, number: int = signal.SIGKILL) -> int:
        """Sends a signal to a process, and returns its exit status."""
        self.processes[name].send_signal(number)
        status = self.processes[name].wait(WAIT_SECONDS_MAX)
        del self.processes[name]
        return status


class Cluster(Processes):
    """The nodes of one cluster. `options` are passed to every `dht serve`."""

    def __init__(self, program: str, *options: str, has_namespaces: bool = False):
        self.program = program
        self.options = options
        self.has_namespaces = has_namespaces
        self.addresses: dict[int, tuple[str, int]] = {}
        self.commands: dict[int, list] = {}

    def __enter__(self):
        super().__enter__()
        self.key = self.folder / "key"
        self.key.touch(0o600)
        self.key.write_text(os.urandom(32).hex())
        return self

    @property
    def members(self) -> list[int]:
        return sorted(self.addresses)

    def form(self) -> None:
        """Starts three nodes, and waits until all of them vote."""
        for node in FIRST_THREE:
            self.add(node, through=None if node == 1 else 1)
        self.settle()

    def add(self, node: int, through: int | None, *options: object) -> None:
        """Starts a new node, which joins the cluster of the node `through`."""
        if self.has_namespaces:
            self.addresses[node] = (host(node), 6379)
            command = [*inside(node), self.program, "serve", "--listen", host(node), "--insecure-open"]
        else:
            self.addresses[node] = (own_host(), PORT)
            command = [self.program, "serve", "--listen", self.addresses[node][0], "--port", PORT]
        command += ["--data", self.data(node), "--key-file", self.key, *self.options, *options]
        self.commands[node] = command + (["--join", self.endpoint(through)] if through else [])
        self.start(node)
        until(lambda: self.check_running() or ask(self.addresses[node], "PING"), f"the start of node {node}")

    def start(self, node: int) -> None:
        self.spawn(node, self.commands[node])

    def endpoint(self, node: int) -> str:
        return "{}:{}".format(*self.addresses[node])

    def administer(self, node: int, *words: object) -> subprocess.CompletedProcess:
        """Runs `dht cluster` against a node."""
        command = [self.program, "cluster", *map(str, words), "--server", self.endpoint(node)]
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)

    def status(self, node: int) -> dict:
        """Returns the cluster as a node sees it. A node that is still loading counts as unreachable."""
        reply = ask(self.addresses[node], "REPLICATION", "STATUS")
        if reply.startswith(b"LOADING"):
            raise ConnectionError(reply)
        return json.loads(reply)

    def check_running(self) -> None:
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} has exited with status {process.returncode}"

    def leader(self, among: Iterable[int] | None = None) -> int:
        """Waits until one of the running nodes is the leader. If several claim to be, the newest term wins."""

        def find() -> int | None:
            self.check_running()
            terms = {}
            for node in among or self.processes:
                with contextlib.suppress(OSError, Closed):
                    status = self.status(node)
                    if status["leader"] == status["node"]:
                        terms[node] = status["term"]
            return max(terms, key=terms.get, default=None)

        return until(find, "a leader")

    def settle(self) -> int:
        """Waits until all members have caught up and are voters, and returns the leader.

        The number of voters is always odd, so with an even number of members, one member does not vote.
        """
        committed = self.status_of_leader()["committed"]

        def is_settled() -> bool:
            members = self.status_of_leader()["members"]
            voters = sum(member["role"] in ("leader", "follower") for member in members)
            is_complete = len(members) == len(self.addresses) and voters == (len(members) - 1) | 1
            return is_complete and all(member["reachable"] and member["index"] >= committed for member in members)

        until(is_settled, "all members to catch up")
        for node, address in self.addresses.items():
            until(lambda at=address: ask(at, "SET", "probe", 1) == b"OK", f"a write through node {node}")
        return self.leader()

    def status_of_leader(self) -> dict:
        return until(lambda: self.status(self.leader()), "the status of the leader")


def default_loadgen(dht: str) -> str:
    return str(Path(dht).with_name("loadgen"))


@contextlib.contextmanager
def appending(loadgen: str, endpoints: Iterable[str], options: str) -> Iterator[dict]:
    """Runs `loadgen append` during the block, and then fills the yielded dictionary with its report."""
    command = [loadgen, "append", "redis://" + ",".join(endpoints), "--json", *options.split()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            line = process.stderr.readline()
            assert "running" in line, line
            report = {}
            yield report
            assert process.poll() is None, f"loadgen has ended early: {process.stderr.read()}"
            process.terminate()
            output, errors = process.communicate()
            assert output, f"loadgen has printed no report: {errors}"
            report.update(json.loads(output))
        finally:
            process.kill()
