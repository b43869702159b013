"""Starts and stops the processes of tests and benchmarks.

Every process that runs in the background is a `Process`. It is killed at the end of the `scope` in which it started, so
a failed test leaves nothing running. Each test and each test module has a scope.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from support.process_tree import descendants
from support.timeouts import WAIT_SECONDS_MAX

LOG_LINES_MAX = 40

# The processes of all open scopes, in the order in which they started.
started: list[Process] = []


class Process(subprocess.Popen):
    """A `Popen` whose standard output and standard error are appended to the file `log`, unless they are redirected.

    Without `log`, the file is temporary. The words of the command may be paths or numbers.
    """

    args: list[Any]

    def __init__(self, command: Iterable[object], log: Path | None = None, **options: Any) -> None:
        self.has_temporary_log = log is None
        if log is None:
            descriptor, name = tempfile.mkstemp(prefix="ringwise-", suffix=".log")
            os.close(descriptor)
            log = Path(name)
        self.log = log
        # This handle keeps the log readable for a failure report even if the test has removed the log's directory.
        self.log_file = log.open("a+b")
        streams = {"stdin": subprocess.DEVNULL, "stdout": self.log_file, "stderr": self.log_file}
        super().__init__([word if isinstance(word, bytes) else str(word) for word in command], **streams | options)
        started.append(self)

    def __exit__(self, *_: object) -> None:
        self.kill_tree()

    def logged(self) -> str:
        """Returns the content of the log."""
        descriptor = self.log_file.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def kill_tree(self) -> None:
        """Kills the process and its descendants. The parent is first, so that it cannot react to a child's death."""
        if self.poll() is None:
            for pid in [self.pid, *descendants(self.pid)]:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            self.wait(WAIT_SECONDS_MAX)


@contextlib.contextmanager
def scope() -> Iterator[None]:
    """Kills the processes that started during the block, and removes their temporary logs."""
    earlier = len(started)
    try:
        yield
    finally:
        while len(started) > earlier:
            process = started.pop()
            process.kill_tree()
            process.log_file.close()
            if process.has_temporary_log:
                process.log.unlink(missing_ok=True)


def log_tails() -> list[tuple[str, str]]:
    """Returns a title and the last lines of each log of the open scopes that is not empty."""
    tails = []
    for process in {process.log: process for process in started}.values():
        if lines := process.logged().splitlines()[-LOG_LINES_MAX:]:
            state = "running" if process.poll() is None else f"status {process.returncode}"
            tails.append((f"{' '.join(map(str, process.args))} ({state})", "\n".join(lines)))
    return tails


def first_line(process: subprocess.Popen) -> str:
    """Returns the first line of the standard output. A process that takes too long is killed, and the line is empty."""
    too_late = threading.Timer(WAIT_SECONDS_MAX, process.kill)
    too_late.start()
    try:
        return process.stdout.readline().rstrip("\n")
    finally:
        too_late.cancel()


def ready(process: subprocess.Popen, program: str) -> dict[str, str]:
    """Waits until a program serves, and returns the fields of its READY line. Its output must be a text pipe."""
    line = first_line(process)
    assert line.startswith(f"READY {program} "), f"expected READY, got {line!r}"
    keys = dict(word.split("=", 1) for word in line.split()[2:])
    assert keys["pid"] == str(process.pid), (keys, process.pid)
    return keys


def stop(process: subprocess.Popen) -> None:
    """Sends SIGTERM, after which the program must exit with status 0."""
    process.terminate()
    try:
        status = process.wait(WAIT_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        raise AssertionError(f"did not stop within {WAIT_SECONDS_MAX} s of SIGTERM") from None
    assert status == 0, f"SIGTERM must end it with status 0, not {status}"


def freeze(process: subprocess.Popen) -> None:
    """Sends SIGSTOP to a child and waits for it to stop, because its other threads keep running for a moment."""
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED)


def resident(process: subprocess.Popen) -> int:
    """Returns the resident memory of a process in bytes."""
    for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    raise AssertionError("the process has exited")
