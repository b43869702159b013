"""Runs scenarios in which an operator starts, stops and wipes nodes of dht. The first argument is dht's path."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import json
import pathlib
import subprocess
import sys
import tempfile
import time
import traceback
from typing import TYPE_CHECKING

import redis
from support.ports import address, own_host
from support.processes import ready, stop
from support.programs import DHT

if TYPE_CHECKING:
    from collections.abc import Callable

SECONDS_MAX = 60


class Machine:
    """A temporary directory, and the nodes that run in it. A node is named after its data directory."""

    def __init__(self, folder: str) -> None:
        self.folder = pathlib.Path(folder)
        self.program = DHT
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.addresses: dict[str, str] = {}
        # Each node has its own IP address, so that no other process takes the node's ports while the node is down.
        self.hosts: dict[str, str] = collections.defaultdict(own_host)

    def launch(self, name: str, options: str) -> subprocess.Popen[str]:
        words = [
            self.program,
            "serve",
            "--data",
            name,
            "--listen",
            self.hosts[name],
            "--log-segment",
            "1mb",
            *options.split(),
        ]
        if "--port" not in words:
            words += ["--port", "0"]
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                words, cwd=self.folder, stdout=subprocess.PIPE, stderr=log, text=True
            )
        return self.processes[name]

    def start(self, name: str, options: str = "--key-file key") -> None:
        self.addresses[name] = ready(self.launch(name, options), "dht")["resp"]

    def joining(self, name: str) -> str:
        return f"--key-file key --join {self.addresses[name]}"

    def start_three(self) -> None:
        """Starts the nodes a, b and c. Before the cluster is formed, node `a` runs alone and stores `apples`."""
        self.start("a", "")
        self.client("a").set("apples", 5)
        stop(self.processes["a"])
        self.start("a")
        self.start("b", self.joining("a"))
        self.start("c", self.joining("a"))
        self.expect_members("a", "b", "c")

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def client(self, name: str) -> redis.Redis:
        return redis.Redis(*address(self.addresses[name]), socket_timeout=SECONDS_MAX)

    def run(self, words: str, status: int = 0) -> str:
        done = subprocess.run(
            [DHT, *words.split()], cwd=self.folder, check=False, capture_output=True, text=True, timeout=2 * SECONDS_MAX
        )
        assert done.returncode == status, done
        return done.stderr if status else done.stdout

    def cluster(self, name: str, words: str, status: int = 0) -> str:
        return self.run(f"cluster {words} --server {self.addresses[name]}", status)

    def expect_members(self, *names: str) -> dict[str, int]:
        """Waits until these nodes form a healthy cluster, and returns their member numbers."""
        deadline = time.monotonic() + SECONDS_MAX
        while True:
            members = json.loads(self.cluster(names[0], f"status --json --wait {SECONDS_MAX}s"))["members"]
            numbers = {member["address"]: member["node"] for member in members}
            if sorted(member["address"] for member in members) == sorted(self.addresses[name] for name in names):
                return {name: numbers[self.addresses[name]] for name in names}
            assert time.monotonic() < deadline, members
            time.sleep(0.05)

    def expect_data(self, name: str) -> None:
        """Makes the node the leader, so that it reads from its own copy of the data, and checks that copy."""
        self.cluster(name, f"transfer {self.addresses[name]}")
        assert self.client(name).get("apples") == b"5"

    def expect_exit(self, name: str, reason: str) -> None:
        assert self.processes[name].wait(SECONDS_MAX) > 0
        assert reason in (self.folder / f"{name}.log").read_text()

    def expect_refusal(self, name: str, options: str, reason: str) -> None:
        self.launch(name, options)
        self.expect_exit(name, reason)


def passes(test: Callable[[Machine], None]) -> bool:
    with tempfile.TemporaryDirectory(prefix="ringwise-members-") as folder, contextlib.ExitStack() as cleanup:
        machine = Machine(folder)
        cleanup.callback(lambda: [machine.kill(name) for name in machine.processes])
        try:
            test(machine)
        except (AssertionError, OSError, redis.RedisError, subprocess.SubprocessError):
            logs = "".join(f"{log.name}:\n{log.read_text()}" for log in sorted(machine.folder.glob("*.log")))
            print(f"  {test.__name__}: FAILED\n{traceback.format_exc()}{logs}")
            return False
        print(f"  {test.__name__}: held")
        return True


def run_all(tests: list[Callable[[Machine], None]]) -> None:
    """Runs the tests and exits. They run concurrently, because they spend most of their time waiting for elections."""
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        sys.exit(0 if all(list(pool.map(passes, tests))) else 1)
