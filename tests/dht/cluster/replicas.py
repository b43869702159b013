"""Runs the nodes of a replicated dht as real processes, and runs `loadgen append` against them.

Each node listens on its own loopback address, or runs in its own network namespace (see support/namespaces.py). The
caller identifies the nodes by numbers or names of its choice. These are not the cluster's member numbers.
"""

import collections
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self

from support.namespaces import host, inside
from support.ports import address, claim, own_host
from support.processes import Process
from support.programs import LOADGEN
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

# Each node has its own address, so all can use the same port.
PORT = 4379
FIRST_THREE = (1, 2, 3)

Node = int | str
Address = tuple[str, int]


def ask(at: Address, *words: object) -> Any:
    with Wire(at) as wire:
        return decoded(wire.ask(*words))


def founders(count: int) -> list[list[object]]:
    """Returns the options with which each of `count` nodes on 127.0.0.1 forms a cluster. The first node creates it."""
    links = sorted(claim() for _ in range(count))
    # Only the link port of an address in --join is dialled.
    join = ",".join(f"127.0.0.1:{PORT}@{link}" for link in links)
    return [["--link-port", link, "--join", join] for link in links]


class Processes:
    """Servers with a directory and a log each. They are killed on exit; their logs are kept if the block fails."""

    def __enter__(self) -> Self:
        self.folder = Path(tempfile.mkdtemp(prefix="ringwise-replicas-"))
        self.processes: dict[Node, Process] = {}
        self.log_offsets: dict[Node, int] = {}
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        for name in list(self.processes):
            self.kill(name)
        if failure is None:
            shutil.rmtree(self.folder)
            return
        print(f"The logs are in {self.folder}.")
        for directory in self.folder.glob("data-*"):
            shutil.rmtree(directory, ignore_errors=True)

    def data(self, name: Node) -> Path:
        return self.folder / f"data-{name}"

    def log(self, name: Node) -> Path:
        """Returns the file with the output of all runs of a process."""
        return self.folder / f"{name}.log"

    def secret(self, name: str, text: str) -> Path:
        """Creates a file that only its owner can read."""
        file = self.folder / name
        file.touch(0o600)
        file.write_text(text)
        return file

    def spawn(self, name: Node, command: Iterable[object], **options: Any) -> None:
        self.log(name).touch()
        self.log_offsets[name] = self.log(name).stat().st_size
        self.processes[name] = Process(command, self.log(name), **options)

    def kill(self, name: Node, number: int = signal.SIGKILL) -> int:
        """Sends a signal to a process, and returns its exit status."""
        self.processes[name].send_signal(number)
        return self.await_exit(name)

    def stop(self, name: Node) -> None:
        assert self.kill(name, signal.SIGTERM) == 0, f"node {name} did not exit with status 0 after SIGTERM"

    def await_exit(self, name: Node) -> int:
        status = self.processes[name].wait(WAIT_SECONDS_MAX)
        del self.processes[name]
        return status

    def logged(self, name: Node) -> str:
        """Returns the output of the latest run of a process."""
        return self.log(name).read_bytes()[self.log_offsets[name] :].decode(errors="replace")

    def await_log(self, name: Node, text: str) -> None:
        until(lambda: text in self.logged(name), f"node {name} to log {text!r}")

    def await_ready(self, name: Node) -> dict[str, str]:
        """Waits for the READY line of a process, and returns its fields."""

        def lines() -> list[str]:
            assert self.processes[name].poll() is None, f"node {name} has exited: {self.logged(name)}"
            return re.findall(r"^READY \w+ (.*)\n", self.logged(name), re.MULTILINE)

        return dict(word.split("=", 1) for word in until(lines, f"the start of node {name}")[-1].split())


class Cluster(Processes):
    """The nodes of one cluster. They run in `folder`, and `add` passes `options` to each of them.

    With `port=0`, the nodes choose their ports. With `password`, they require it, and the methods here send it.
    """

    def __init__(
        self, program: str, *options: object, has_namespaces: bool = False, port: int = PORT, password: str = ""
    ) -> None:
        self.program = os.path.abspath(program)
        self.options = options
        self.has_namespaces = has_namespaces
        self.port = 6379 if has_namespaces else port
        self.password = password
        self.hosts: dict[Node, str] = collections.defaultdict(own_host)
        self.addresses: dict[Node, Address] = {}
        self.commands: dict[Node, list] = {}

    def __enter__(self) -> Self:
        super().__enter__()
        self.key = self.secret("key", os.urandom(32).hex())
        self.login = ["--auth-file", self.secret("password", self.password)] if self.password else []
        return self

    @property
    def members(self) -> list[Node]:
        return sorted(self.addresses)

    def form(self, nodes: Sequence[Node] = FIRST_THREE) -> Node:
        """Starts the nodes, waits until they have settled, and returns the leader."""
        for node in nodes:
            self.add(node, through=None if node == nodes[0] else nodes[0])
        return self.settle()

    def add(self, node: Node, through: Node | None, *options: object) -> None:
        """Starts a node, which joins the cluster of the node `through`, and waits until it answers."""
        is_second = len(self.addresses) == 1 and node not in self.addresses
        self.addresses[node] = (self.host(node), self.port)
        joining = ["--join", self.endpoint(through)] if through else []
        self.serve(node, "--key-file", self.key, *self.login, *self.options, *options, *joining)
        self.addresses[node] = self.listener(node, "resp")
        until(lambda: self.check_running() or ask(self.addresses[node], "PING"), f"a reply from node {node}")
        if is_second and through:
            self.let_grow(through, self.endpoint(node))

    def let_grow(self, first: Node, other: str) -> None:
        """Restarts the only node of a cluster with the address `other` in its --join, so that it admits other nodes."""
        until(lambda: "created a cluster" in self.log(first).read_text(errors="replace"), "the cluster to be created")
        self.stop(first)
        self.commands[first] += ["--join", other]
        self.start(first)
        self.await_ready(first)

    def serve(self, node: Node, *options: object) -> None:
        """Starts `dht serve` with only the node's address, its directory and these options, and does not wait."""
        command = [self.program, "serve", "--listen", self.host(node), "--data", self.data(node)]
        if self.has_namespaces:
            command = [*inside(node), *command, "--insecure-open"]
        self.commands[node] = [*command, *([] if "--port" in options else ["--port", self.port]), *options]
        self.start(node)

    def start(self, node: Node) -> None:
        """Starts a node again with its command in `commands`, and does not wait."""
        self.spawn(node, self.commands[node], cwd=self.folder)

    def host(self, node: Node) -> str:
        return host(node) if self.has_namespaces else self.hosts[node]

    def endpoint(self, node: Node) -> str:
        return "{}:{}".format(*self.addresses[node])

    def listener(self, node: Node, name: str) -> Address:
        """Returns an address from the node's READY line."""
        return address(self.await_ready(node)[name])

    def connect(self, node: Node, port: int | None = None) -> Wire:
        wire = Wire((self.addresses[node][0], port or self.addresses[node][1]))
        if self.password:
            wire.ask("AUTH", self.password)
        return wire

    def ask(self, node: Node, *words: object) -> Any:
        with self.connect(node) as wire:
            return decoded(wire.ask(*words))

    def fetch(self, node: Node, path: str) -> tuple[int, str]:
        """Returns the status and the body of a page on the node's metrics port."""
        connection = http.client.HTTPConnection(*self.listener(node, "metrics"), timeout=WAIT_SECONDS_MAX)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def run(self, *words: object, status: int | None = 0, stdin: bytes | None = None) -> subprocess.CompletedProcess:
        """Runs a subcommand of dht in `folder`, and checks its exit status unless `status` is None."""
        command = [self.program, *map(str, words)]
        ended = subprocess.run(
            command, cwd=self.folder, input=stdin, capture_output=True, timeout=2 * WAIT_SECONDS_MAX, check=False
        )
        assert status in (None, ended.returncode), (words, ended.returncode, ended.stdout[-2000:], ended.stderr)
        return ended

    def administer(self, node: Node, line: str, status: int | None = 0) -> str:
        """Runs `dht cluster` against a node. Returns the standard output, with the standard error after a failure."""
        ended = self.run("cluster", *line.split(), "--server", self.endpoint(node), *self.login, status=status)
        return (ended.stdout + ended.stderr if ended.returncode else ended.stdout).decode()

    def transfer(self, node: Node) -> None:
        """Makes a node the leader. The request is repeated, because a leader abandons a transfer after a second."""
        words = ["cluster", "transfer", self.endpoint(node), "--server", self.endpoint(node), *self.login]
        until(lambda: self.run(*words, status=None).returncode == 0, f"node {node} to lead")

    def status(self, node: Node) -> dict:
        """Returns the cluster as a node sees it. A node that is still loading counts as unreachable."""
        reply = self.ask(node, "REPLICATION", "STATUS")
        if not reply.startswith(b"{"):
            raise ConnectionError(reply)
        return json.loads(reply)

    def check_running(self) -> None:
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} has exited with status {process.returncode}"

    def leader(self, among: Iterable[Node] | None = None) -> Node:
        """Waits until one of the running nodes is the leader. If several claim to be, the newest term wins."""

        def find() -> Node | None:
            self.check_running()
            terms = {}
            for node in among or self.processes:
                with contextlib.suppress(OSError):
                    status = self.status(node)
                    if status["leader"] == status["node"]:
                        terms[node] = status["term"]
            return max(terms, key=terms.get, default=None)

        return until(find, "a leader")

    def followers(self) -> list[Node]:
        """Returns the running nodes other than the leader."""
        return sorted(set(self.processes) - {self.leader()})

    def settle(self) -> Node:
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
        for node in self.addresses:
            until(lambda node=node: self.ask(node, "SET", "probe", 1) == b"OK", f"a write through node {node}")
        return self.leader()

    def status_of_leader(self) -> dict:
        return until(lambda: self.status(self.leader()), "the status of the leader")

    def await_blocked(self, node: Node, count: int) -> None:
        until(lambda: b"blocked_clients:%d\r" % count in self.ask(node, "INFO", "clients"), f"{count} blocked clients")


@contextlib.contextmanager
def appending(endpoints: Iterable[str], options: str) -> Iterator[dict]:
    """Runs `loadgen append` during the block, and then fills the yielded dictionary with its report."""
    command = [LOADGEN, "append", "redis://" + ",".join(endpoints), "--json", *options.split()]
    with Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        line = process.stderr.readline()
        assert "running" in line, line
        report = {}
        yield report
        assert process.poll() is None, f"loadgen has ended early: {process.stderr.read()}"
        process.terminate()
        output, errors = process.communicate()
        assert output, f"loadgen has printed no report: {errors}"
        report.update(json.loads(output))
