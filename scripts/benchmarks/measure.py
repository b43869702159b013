"""Helpers for benchmarks: pinning, CPU time, and a key-value server."""

import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator

CPUS = sorted(os.sched_getaffinity(0))


def pinned(cpu: int, is_pinned: bool) -> list[str]:
    return ["taskset", "-c", str(cpu)] if is_pinned else []


@contextlib.contextmanager
def server(program: str, is_dht: bool, has_one_core: bool, has_log: bool) -> Iterator[tuple[int, int]]:
    """Runs a server, and yields its process id and its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as data:
        if is_dht:
            options = ["serve", "--core-port", "0", "--frame-port", "0", "--metrics-port", "0"]
            options += ["--data", data] if has_log else []
        else:
            options = ["--save", "", "--dir", data, "--appendonly", "yes" if has_log else "no"]
        command = [*pinned(CPUS[0], has_one_core), program, *options, "--port", str(port)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                while (
                    subprocess.run(["redis-cli", "-p", str(port), "ping"], check=False, capture_output=True).stdout
                    != b"PONG\n"
                ):
                    if process.poll() is not None:
                        raise SystemExit(f"{program} did not start")
                    time.sleep(0.05)
                yield process.pid, port
            finally:
                process.kill()


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including that of threads which have ended."""
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime(~pid << 3 | 2)
