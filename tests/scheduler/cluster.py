"""Starts the processes of a scheduler cluster in one temporary directory, and runs commands against them.

Nodes are identified by their numbers. The process that serves the web page has the number `PAGE`. It is either
`scheduler client` or `scheduler up`; `server.Scheduler` starts the latter.
"""

import collections
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from support.ports import free_ports
from support.processes import Process, ready
from support.programs import SCHEDULER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

FOUNDERS = (1, 2, 3)
PAGE = 0
# The default limit on locked memory on most systems.
MEMLOCK_BYTES = 8 << 20
# This cron expression matches only a 29th of February that is a Sunday, so the schedule never fires during a test.
LEAP_DAY = "0 12 29 feb */7"


def number(name: str) -> int:
    return int(name.removeprefix("node-"))


class Cluster(contextlib.ExitStack):
    """The processes and the directory of a cluster, which are removed on exit. Every node gets `options`."""

    def __init__(self, *options: object, is_unprivileged: bool = False) -> None:
        super().__init__()
        self.options = options
        folder = tempfile.TemporaryDirectory(prefix="scheduler-", ignore_cleanup_errors=True)
        self.home = Path(self.enter_context(folder)).resolve()
        self.key = self.home / "key"
        self.key.write_text(os.urandom(32).hex())
        self.host = "127.0.0.1"
        self.seconds_max = WAIT_SECONDS_MAX
        # Each node has a port for clients and a port for links.
        self.ports: dict[int, list[int]] = collections.defaultdict(lambda: free_ports(2))
        self.addresses: dict[int, str] = {}
        self.words: dict[int, Sequence[object]] = {}
        self.processes: dict[int, Process] = {}
        self.starts = itertools.count()
        # Jobs find our own interpreter first, because a wrapper such as pyenv's takes ten times as long to start.
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.env = {"PATH": path, "HOME": str(self.home), "TMPDIR": str(self.home)}
        self.program = self.unprivileged_program() if is_unprivileged else [SCHEDULER]

    def unprivileged_program(self) -> list[str]:
        # Copy the program, because the unprivileged user may be unable to enter the build directory.
        words = [str(shutil.copy(SCHEDULER, self.home / "scheduler"))]
        if os.getuid() == 0:
            # The limit on locked memory applies per user, so concurrent tests must run as different users.
            user = 100_000 + self.ports[PAGE][0]
            os.chown(self.home, user, user)
            words[:0] = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]
        return ["prlimit", f"--memlock={MEMLOCK_BYTES}:{MEMLOCK_BYTES}", *words]

    def start(self, node: int, *words: object, program: Sequence[object] = ()) -> dict[str, str]:
        """Starts a process, and returns the fields of its READY line. Without `words`, it repeats the previous ones."""
        self.words[node] = words or self.words[node]
        command = [*(program or self.program), *self.words[node]]
        log = self.home / f"log-{next(self.starts)}"
        self.processes[node] = Process(command, log, cwd=self.home, env=self.env, stdout=subprocess.PIPE, text=True)
        self.enter_context(self.processes[node].stdout)
        self.enter_context(self.processes[node])
        keys = ready(self.processes[node], "scheduler")
        self.addresses[node] = keys.get("client") or keys.get(f"node-{node}") or keys[f"log-{node}"]
        return keys

    def kill(self, *nodes: int) -> None:
        """Kills only the nodes' own processes, so their supervisors must stop the jobs."""
        for node in nodes:
            process = self.processes.pop(node)
            process.kill()
            process.wait(WAIT_SECONDS_MAX)

    def data_of(self, node: int) -> Path:
        return self.home / f"node-{node}"

    def address(self, node: int) -> str:
        return self.addresses.get(node) or f"{self.host}:{self.ports[node][0]}"

    def founder_words(self, node: int, members: Iterable[int], data: Path | None = None) -> list[object]:
        cluster = ",".join("{}={}:{}/{}".format(each, self.host, *self.ports[each]) for each in members)
        return ["node", f"--id={node}", f"--cluster={cluster}", f"--data={data or self.data_of(node)}", *self.options]

    def found(self, members: Sequence[int] = FOUNDERS) -> None:
        for node in sorted(members):
            self.start(node, *self.founder_words(node, members))

    def let_grow(self) -> None:
        """Restarts node 1, which is the only founder, so that it admits other nodes."""
        until(lambda: self.get("/healthz", at=1), "the cluster to exist")
        self.kill(1)
        self.start(1, *self.words[1], "--rejoin")

    def join(self, node: int, *options: str, through: int = PAGE) -> None:
        port, link = self.ports[node]
        words = [f"--join={self.address(through)}", f"--port={port}", f"--link-port={link}"]
        self.start(node, "node", f"--data={self.data_of(node)}", *words, *self.options, *options)

    def start_page(self, *nodes: int) -> None:
        self.start(PAGE, "client", f"--port={self.ports[PAGE][0]}", "--nodes", ",".join(map(self.address, nodes)))

    def form(self) -> None:
        """Starts three nodes and the page, and waits until all nodes vote."""
        self.found()
        self.start_page(*FOUNDERS)
        self.wait_for_members(*FOUNDERS)

    def attempt(self, *words: object, text: str = "", at: int = PAGE) -> subprocess.CompletedProcess[str]:
        """Runs a command whose server is the process `at`. `text` is its standard input."""
        return subprocess.run(
            [*self.program, *map(str, words)],
            input=text,
            cwd=self.home,
            env={**self.env, "RINGWISE_SERVER": self.address(at)},
            capture_output=True,
            text=True,
            timeout=self.seconds_max,
            check=False,
        )

    def output(self, *words: object, text: str = "", at: int = PAGE, status: int = 0) -> str:
        """Runs a command. Returns its standard output, or its standard error if it is expected to fail."""
        done = self.attempt(*words, text=text, at=at)
        assert done.returncode == status, done
        return done.stderr if status else done.stdout

    def run(self, *words: object, **how: Any) -> str:
        """Like `output`, without the surrounding white space."""
        return self.output(*words, **how).strip()

    def submit(self, script: str, *options: object, **how: Any) -> str:
        return self.run("submit", "--interpreter", "sh -e", *options, "-", text=script, **how)

    def get(self, path: str, at: int = PAGE) -> bytes:
        with urllib.request.urlopen(f"http://{self.address(at)}{path}", timeout=self.seconds_max) as response:
            return bytes(response.read())

    def query(self, path: str, at: int = PAGE) -> Any:
        """Waits until an API route succeeds, which needs a leader, and returns its JSON response."""
        return json.loads(until(lambda: self.get(f"/api/v1/{path}", at), path))

    def members(self, at: int = PAGE) -> dict[int, Any]:
        return {int(node["id"].split("-")[1]): node for node in self.query("nodes", at)["nodes"]}

    def wait_for_members(self, *nodes: int, at: int = PAGE) -> int:
        """Waits until the cluster consists of `nodes`, which are all alive and vote. Returns the leader."""

        def leader() -> int | None:
            members = self.members(at)
            states = {node: (member["state"], member["waits"]) for node, member in members.items()}
            leaders = (node for node, member in members.items() if member["role"] == "leader")
            return next(leaders, None) if states == dict.fromkeys(nodes, ("alive", None)) else None

        return until(leader, lambda: f"the members {nodes}, but found {self.members(at)}", self.seconds_max)

    def chunks(self, node: int) -> set[str]:
        return {path.name for path in self.data_of(node).glob("blobs/*") if not path.suffix}
