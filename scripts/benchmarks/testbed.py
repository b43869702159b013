"""Runs the servers and clients for one round of a benchmark, and reads their CPU time."""

import contextlib
import dataclasses
import functools
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from dht.cluster.replicas import Processes
from measure import CPUS, cpu_seconds
from ratios import INVALID, Sample
from support.certificates import Authority, Pair
from support.ports import claim, release
from support.process_tree import children
from support.waiting import until

# Load generators, and the web server behind the proxies, use the upper half of the CPUs.
CLIENT_CPUS = CPUS[len(CPUS) // 2 :]
LOG_BYTES_MAX = 2000
# While one server is measured, the others should be idle. If their combined CPU use exceeds this share of one CPU,
# the measurement is marked invalid.
IDLE_SHARE_MAX = 0.2


@dataclasses.dataclass
class Server:
    """A running server under test. The CPU time of `processes` and their descendants counts as its cost."""

    processes: list[subprocess.Popen]
    port: int
    scheme: str = "redis"
    host: str = "127.0.0.1"
    tls_port: int | None = None
    cluster: Processes | None = None
    # Whether the server sometimes keeps a CPU busy without any clients, as the I/O threads of Valkey 9.1 do after a
    # load. Such a server is suspended while another server is measured.
    may_spin: bool = False

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port

    def url(self, has_tls: bool = False) -> str:
        return (
            f"{self.scheme}s://{self.host}:{self.tls_port}" if has_tls else f"{self.scheme}://{self.host}:{self.port}"
        )


def family(process: subprocess.Popen) -> list[int]:
    return [process.pid, *(pid for pid, _ in children(process.pid))]


class CpuTimer:
    """Measures the CPU time that a server's current processes use from now on."""

    def __init__(self, server: Server):
        self.pids = [pid for process in server.processes for pid in family(process)]
        self.start = sum(map(cpu_seconds, self.pids))

    def seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids)) - self.start


def cpu_seconds_by_pid(pids: list[int]) -> dict[int, float]:
    """Returns the CPU time of each process that still exists."""
    times = {}
    for pid in pids:
        with contextlib.suppress(OSError):
            times[pid] = cpu_seconds(pid)
    return times


def undisturbed(load: Callable[[], Sample], others: list[Server]) -> Sample:
    """Runs a load, and marks its sample as invalid if the servers in `others` used too much CPU time meanwhile.

    Servers with `may_spin` are suspended during the load. The remaining servers keep running, because a suspension
    would make their health checks and heartbeats fail.
    """
    running = [process for server in others for process in server.processes if process.poll() is None]
    pids = [pid for process in running for pid in family(process)]
    with contextlib.ExitStack() as suspended:
        for process in (process for server in others if server.may_spin for process in server.processes):
            process.send_signal(signal.SIGSTOP)
            suspended.callback(process.send_signal, signal.SIGCONT)
        start = time.monotonic()
        before = cpu_seconds_by_pid(pids)
        sample = load()
        used = sum(after - before[pid] for pid, after in cpu_seconds_by_pid(list(before)).items())
        share = used / (time.monotonic() - start)
    return sample | {INVALID: f"the other servers used {share:.0%} of a CPU"} if share > IDLE_SHARE_MAX else sample


def kill(process: subprocess.Popen) -> None:
    if process.poll() is None:
        for pid in family(process):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        process.wait()


class Testbed(contextlib.ExitStack):
    """Owns processes, ports and directories, and releases all of them at the end of a `with` block."""

    def __init__(
        self, tools: dict[str, str], cpus: list[int], seconds: float, loadgen_options: list[str], seed: int = 1
    ):
        super().__init__()
        self.tools = tools
        self.cpus = cpus
        self.seconds = seconds
        self.loadgen_options = loadgen_options
        # Within a round, all servers receive the same keys and arrival times.
        self.seed = seed
        self.origin: Server | None = None

    def port(self) -> int:
        port = claim()
        self.callback(release, port)
        return port

    @functools.cached_property
    def certificate(self) -> Pair:
        self.authority = Authority()  # Keep a reference, because freeing the Authority deletes its files.
        return self.authority.self_signed("localhost")

    def spawn(self, command: list, cpus: list[int], **options) -> subprocess.Popen:
        words = ["taskset", "-c", ",".join(map(str, cpus)), *map(str, command)]
        # Servers and clients all stay in this script's session. Linux can divide CPU time between sessions instead of
        # threads (autogroup scheduling), so separate sessions would distort the results.
        process = self.enter_context(subprocess.Popen(words, text=True, **options))
        self.callback(kill, process)
        return process

    def serve(self, command: list, port: int, config: str = "", cpus: list[int] | None = None) -> subprocess.Popen:
        """Starts a server in a new directory, and waits until the server listens on `port`.

        The text `config` is first written to a file named "config" in that directory.
        """
        folder = Path(self.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        (folder / "config").write_text(config)
        homes = {f"XDG_{kind}_HOME": str(folder) for kind in ("CONFIG", "DATA", "STATE")}
        with (folder / "log").open("w") as log:
            process = self.spawn(command, cpus or self.cpus, cwd=folder, env=os.environ | homes, stdout=log, stderr=log)

        def is_listening() -> bool:
            assert process.poll() is None, f"{command[0]} has exited: {(folder / 'log').read_text()[-LOG_BYTES_MAX:]}"
            with socket.create_connection(("127.0.0.1", port)):
                return True

        until(is_listening, f"the start of {command[0]}")
        return process
