"""The interface between the soak test and each server that it runs."""

import contextlib
import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import requests
from faas.pythons import environment
from support.process_tree import descendants, read
from support.processes import Process, ready, stop
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX

# The file of a server's log messages. It does not count as disk use, because scheduler logs every job.
MESSAGES = "server.log"


class Action(NamedTuple):
    """Something that happens to a server under load. Requests may fail in that round only if `is_disruptive`."""

    name: str
    run: Callable[[], object]
    is_disruptive: bool = False


class Service:
    """One server, with its files in `folder`. The soak test has its own network, so servers use their default ports.

    `request` and `verify` raise `OSError` if the server is unavailable, and `AssertionError` if a result is wrong.
    """

    name: str
    # The peak rates per second of `request`, and of the load from `load_words`.
    requests_per_second = 20
    load_per_second = 0
    # The value of RINGWISE_IO. With "auto", the server uses io_uring where that is allowed.
    driver = "auto"

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.http = requests.Session()
        self.http.trust_env = False
        folder.mkdir()
        # A killed server leaves its temporary files behind. The path of `folder` may be too long for a Unix socket.
        self.temporary = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        os.chmod(self.temporary.name, 0o711)

    def command(self) -> list[object]:
        raise NotImplementedError

    def request(self, number: int) -> None:
        """Sends one request, and records what the server has acknowledged. No number occurs twice."""
        raise NotImplementedError

    def verify(self) -> None:
        """Checks that the server has everything that it has acknowledged."""

    def actions(self) -> Sequence[Action]:
        """Returns what happens in the rounds without a crash, in turn."""
        raise NotImplementedError

    def upgrades(self) -> Sequence[Action]:
        """Returns the actions that replace the server's process, and would therefore hide a leak like a crash."""
        return []

    def load_words(self) -> list[object]:
        """Returns the target and the options for loadgen."""
        raise NotImplementedError

    def events(self) -> dict[str, int]:
        """Returns how often the server has done the things that it does by itself."""
        return {}

    def start(self) -> None:
        env = environment(XDG_STATE_HOME=str(self.data), TMPDIR=self.temporary.name, RINGWISE_IO=self.driver)
        options = {"cwd": self.folder, "env": env, "stdout": subprocess.PIPE, "text": True}
        self.process = Process(self.command(), self.folder / MESSAGES, **options)
        self.await_start()

    def await_start(self) -> None:
        ready(self.process, self.name)

    def crash(self) -> None:
        """Kills the server with SIGKILL, and starts it again."""
        assert self.process.poll() is None, f"it has exited with status {self.process.returncode}"
        with self.process.stdout:
            self.process.kill()
            self.process.wait(WAIT_SECONDS_MAX)
        self.start()

    def stop(self) -> None:
        with self.process.stdout:
            stop(self.process)

    def roots(self) -> list[int]:
        return [self.process.pid]

    def fetch(self, method: str, url: str, **options: object) -> requests.Response:
        response = self.http.request(method, url, timeout=2 * WAIT_SECONDS_MAX, **options)
        response.raise_for_status()
        return response

    def run(self, *command: object) -> str:
        words = list(map(str, command))
        done = subprocess.run(
            words, cwd=self.folder, capture_output=True, text=True, timeout=2 * WAIT_SECONDS_MAX, check=False
        )
        assert done.returncode == 0, done
        return done.stdout

    @contextlib.contextmanager
    def under_load(self, share: float, seconds: float) -> Iterator[dict]:
        """Sends `share` of the peak load, from the start of the block. Then fills the dictionary with the report."""
        report = {"requests": 0, "errors": {}}
        if not self.load_per_second:
            yield report
            return
        pace = [f"--rate={round(share * self.load_per_second)}", f"--connections={round(share * 100)}"]
        times = [f"--duration={seconds}s", f"--timeout={WAIT_SECONDS_MAX}s"]
        # A pinned loadgen spins by default, which would take a whole CPU from the servers.
        command = map(str, [LOADGEN, "run", *self.load_words(), *pace, *times, "--cores=0", "--spin=0s", "--json"])
        with subprocess.Popen(list(command), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as load:
            yield report
            output, errors = load.communicate()
        report.update(json.loads(output) if output else {"errors": {errors[-300:]: 1}})

    def usage(self) -> dict[str, float]:
        """Returns the resources of the server and all its child processes."""
        pids = {pid for root in self.roots() for pid in (root, *descendants(root))}
        descriptors = disk_bytes = 0
        for pid in pids:
            with contextlib.suppress(OSError):
                descriptors += len(os.listdir(f"/proc/{pid}/fd"))
        for folder, _, names in os.walk(self.folder):
            for name in set(names) - {MESSAGES}:
                with contextlib.suppress(FileNotFoundError):
                    disk_bytes += os.lstat(Path(folder, name)).st_blocks * 512
        return {"memory": sum(map(private_bytes, pids)) / 1e6, "descriptors": descriptors, "disk": disk_bytes / 1e6}


def private_bytes(pid: int) -> int:
    """Returns the resident memory without mapped files, which the kernel loads and drops as it likes."""
    lines = read(pid, "status").splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(("RssAnon:", "RssShmem:", "VmSwap:")))
