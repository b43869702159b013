"""Runs a scheduler cluster as an unprivileged user in one temporary directory.

Each node is a separate process. One more process, `scheduler client`, serves the web page.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

from support.ports import claim
from support.processes import ready
from support.programs import SCHEDULER

FOUNDERS = (1, 2, 3)
PAGE = 0
WAIT_SECONDS_MAX = 600 if "--full" in sys.argv else 90


def wait_until(holds: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


class Cluster:
    def __init__(self, *options: str) -> None:
        self.options = options
        self.home = Path(tempfile.mkdtemp(prefix="scheduler-files-"))
        self.ports = [claim() for _ in range(6)]
        self.links = [claim() for _ in range(6)]
        self.processes: dict[int, subprocess.Popen[str]] = {}
        # Copy the program, because the unprivileged user may be unable to enter the build directory.
        self.program = [str(shutil.copy(SCHEDULER, self.home / "scheduler"))]
        if os.getuid() == 0:
            # The limit on locked memory applies per user, so concurrent tests must run as different users.
            user = 100_000 + self.ports[PAGE]
            os.chown(self.home, user, user)
            self.program[:0] = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]
        self.env = {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": str(self.home), "TMPDIR": str(self.home)}

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            for node in (*FOUNDERS, PAGE):
                self.start(node)
            self.wait_for_members(*FOUNDERS)
            on_error.pop_all()
        return self

    def __exit__(self, kind: object, value: object, trace: object) -> None:
        self.kill(*self.processes)
        for log in sorted(self.home.glob("log-*")) if kind else []:
            print(log.name, *log.read_text().splitlines()[-15:], sep="\n    ")
        shutil.rmtree(self.home, ignore_errors=True)

    def address(self, node: int) -> str:
        return f"127.0.0.1:{self.ports[node]}"

    def start(self, node: int) -> None:
        port = f"--port={self.ports[node]}"
        words = ["node", f"--id={node}", f"--data=node-{node}", *self.options]
        if node == PAGE:
            words = ["client", port, "--nodes", ",".join(map(self.address, FOUNDERS))]
        elif node in FOUNDERS:
            words += ["--cluster", ",".join(f"{n}={self.address(n)}/{self.links[n]}" for n in FOUNDERS)]
        else:
            words += ["--join", self.address(PAGE), port, f"--link-port={self.links[node]}"]
        with (self.home / f"log-{node}").open("a") as log:
            self.processes[node] = subprocess.Popen(
                [*self.program, *words], cwd=self.home, env=self.env, stdout=subprocess.PIPE, stderr=log, text=True
            )
        ready(self.processes[node], "scheduler")

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            with self.processes.pop(node) as process:
                process.kill()

    def attempt(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.program, *words],
            input=text,
            cwd=self.home,
            env={**self.env, "RINGWISE_SERVER": self.address(PAGE)},
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS_MAX,
            check=False,
        )

    def run(self, *words: str, text: str = "") -> str:
        done = self.attempt(*words, text=text)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def submit(self, script: str, *options: str) -> str:
        return self.run("submit", "--interpreter", "sh -e", *options, "-", text=script)

    def get(self, path: str, node: int = PAGE) -> bytes:
        with urllib.request.urlopen(f"http://{self.address(node)}{path}", timeout=WAIT_SECONDS_MAX) as response:
            return bytes(response.read())

    def query(self, path: str) -> Any:
        """Returns the JSON response of an API route. Failed requests are retried, as there may be no leader yet."""
        found = []

        def has_answered() -> bool:
            with contextlib.suppress(OSError):
                found.append(json.loads(self.get(f"/api/v1/{path}")))
            return bool(found)

        wait_until(has_answered, path)
        return found[0]

    def wait_for_members(self, *nodes: int) -> None:
        expected = {f"node-{node}": "alive" for node in nodes}
        wait_until(lambda: {n["id"]: n["state"] for n in self.query("nodes")["nodes"]} == expected, str(expected))

    def chunks(self, node: int) -> set[str]:
        return {path.name for path in self.home.glob(f"node-{node}/blobs/*") if not path.suffix}
