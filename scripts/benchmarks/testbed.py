"""Runs the servers and clients for one round of a benchmark, and reads their CPU time."""

import contextlib
import dataclasses
import functools
import inspect
import os
import re
import resource
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from support.certificates import Authority, Pair
from support.ports import claim, release
from support.process_tree import descendants
from support.processes import Process, scope
from support.resp import Wire, decoded
from support.waiting import Value, until

from benchmarks.ratios import INVALID, Sample

CPUS = sorted(os.sched_getaffinity(0))
# Load generators, and the web server behind the proxies, use the upper half of the CPUs.
CLIENT_CPUS = CPUS[len(CPUS) // 2 :]
LOG_BYTES_MAX = 2000
# While one server is measured, the others should be idle. If their combined CPU use exceeds this share of one CPU,
# the measurement is marked invalid.
IDLE_SHARE_MAX = 0.2
# The prefixes of the names of the kernel threads that work for files.
KERNEL_WORKERS = ("kworker/", "ksoftirqd/", "jbd2/", "xfsaild/", "btrfs-")

Address = tuple[str, int]


def ask(address: Address, *words: object) -> Any:
    """Sends one Redis request on a new connection, and returns the decoded reply."""
    with Wire(address) as wire:
        return decoded(wire.ask(*words))


@dataclasses.dataclass
class Server:
    """A running server under test. The CPU time of `processes` and their descendants counts as its cost."""

    processes: list[Process]
    port: int
    scheme: str = "redis"
    host: str = "127.0.0.1"
    path: str = ""
    tls_port: int | None = None
    admin_port: int | None = None
    # A `Cluster` of clusters.py or a list of ports, if the server has several nodes.
    cluster: Any = None
    # The names of the data sets that loads have stored in the server.
    data_sets: set[str] = dataclasses.field(default_factory=set)
    # Whether the server sometimes keeps a CPU busy without any clients, as the I/O threads of Valkey 9.1 do after a
    # load. Such a server is suspended while another server is measured.
    may_spin: bool = False
    # A client that keeps its connections between turns.
    client: Process | None = None
    # The server behind this proxy, unless the proxies share that of the testbed.
    origin: "Server | None" = None

    @property
    def address(self) -> Address:
        return self.host, self.port

    def pids(self) -> list[int]:
        return [pid for process in self.processes for pid in family(process)]

    def url(self, has_tls: bool = False) -> str:
        scheme, port = (f"{self.scheme}s", self.tls_port) if has_tls else (self.scheme, self.port)
        return f"{scheme}://{self.host}:{port}{self.path}"


def family(process: subprocess.Popen[Any]) -> list[int]:
    return [process.pid, *descendants(process.pid)]


def cpu_clock(pid: int) -> int:
    """Returns the clock ID that clock_getcpuclockid(3) returns on Linux."""
    return ~pid << 3 | 2


def log_end(process: Process) -> str:
    """Returns the end of a log, without the frames of backtraces, which would displace the message of a panic."""
    return re.sub(r"(?m)^ +(\d+: |at ).*\n", "", process.logged())[-LOG_BYTES_MAX:]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including that of threads which have ended."""
    return time.clock_gettime(cpu_clock(pid))


class CpuTimer:
    """Measures the CPU time that a server's current processes use from now on."""

    def __init__(self, server: Server):
        self.pids = server.pids()
        self.start = sum(map(cpu_seconds, self.pids))

    def seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids)) - self.start


class DiskTimer(CpuTimer):
    """Also measures the kernel threads that complete disk requests and write the journal.

    They work for the whole machine, which must therefore be idle. The workers of io_uring are threads of the server.
    """

    def __init__(self, server: Server):
        self.workers = cpu_seconds_by_pid(kernel_workers())
        super().__init__(server)

    def seconds(self) -> float:
        own = super().seconds()
        return own + sum(now - self.workers.get(pid, 0) for pid, now in cpu_seconds_by_pid(kernel_workers()).items())


def kernel_workers() -> list[int]:
    """Returns the threads that match KERNEL_WORKERS. A container sees none."""
    found = []
    for path in Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if path.read_text().startswith(KERNEL_WORKERS):
                found.append(int(path.parent.name))
    return found


class ClientTimer:
    """Measures the CPU time that a server's clients, and the server behind it, use from now on.

    Apart from `server.client`, a client counts once it has exited, and with its whole life.
    """

    def __init__(self, bed: "Testbed", server: Server):
        origin = server.origin or bed.origin
        self.pids = [server.client.pid] if server.client else []
        self.pids += origin.pids() if origin else []
        self.start = self.reading()

    def reading(self) -> float:
        exited = resource.getrusage(resource.RUSAGE_CHILDREN)
        return exited.ru_utime + exited.ru_stime + sum(map(cpu_seconds, self.pids))

    def seconds(self) -> float:
        return self.reading() - self.start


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


def await_start(process: Process, condition: Callable[[], Value | None]) -> Value:
    """Waits for a condition and returns its value. Fails with the end of the log if the process exits first."""

    def has_started() -> Value | None:
        assert process.poll() is None, f"a process has exited: {log_end(process)}"
        return condition()

    return until(has_started, lambda: f"the start of {process.args}")


def announced(process: Process, pattern: str) -> re.Match[str]:
    """Waits until a process has printed text that matches `pattern`."""
    return await_start(process, lambda: re.search(pattern, process.logged()))


def parameters(function: Callable[..., Any]) -> set[str]:
    """Returns the names of the parameters that --with can set, which are those that have a default."""
    return {name for name, each in inspect.signature(function).parameters.items() if each.default is not each.empty}


@dataclasses.dataclass
class Testbed(contextlib.ExitStack):
    """Owns processes, ports and directories, and releases all of them at the end of a `with` block."""

    # The path of each tool.
    tools: dict[str, str]
    # The CPUs of the servers.
    cpus: list[int]
    # The length of a typical measurement, which is one turn.
    seconds: float
    # The factor that `scaled` applies.
    scale: float = 1
    loadgen_options: list[str] = dataclasses.field(default_factory=list)
    # The values of --with.
    overrides: dict[str, int | str] = dataclasses.field(default_factory=dict)
    # Within a turn, all servers receive the same keys and arrival times.
    seed: int = 1
    # The web server behind the proxies.
    origin: Server | None = None
    # The entries of `tools` that the servers of --baseline replace. Both builds must be measured by the same client.
    replaced_tools: dict[str, str] = dataclasses.field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.enter_context(scope())

    def call(self, function: Callable[..., Any], argument: object) -> Any:
        """Calls a load or a set-up's `start` with this testbed, and with the overrides for which it has parameters."""
        names = parameters(function)
        return function(self, argument, **{name: value for name, value in self.overrides.items() if name in names})

    def scaled(self, size: int) -> int:
        """Applies --scale to the size of a large data set, or to a number of repetitions."""
        return max(1, round(size * self.scale))

    def port(self) -> int:
        port = claim()
        self.callback(release, port)
        return port

    @functools.cached_property
    def certificate(self) -> Pair:
        self.authority = Authority()  # Keep a reference, because freeing the Authority deletes its files.
        pair: Pair = self.authority.self_signed("localhost")
        return pair

    @functools.cached_property
    def cluster_key(self) -> Path:
        """A file for --key-file."""
        path = self.folder / "key"
        path.touch(0o600)
        path.write_text(os.urandom(32).hex())
        return path

    def spawn(self, command: Sequence[object], cpus: list[int], **options: Any) -> Process:
        # Servers and clients all stay in this script's session. Linux can divide CPU time between sessions instead of
        # threads (autogroup scheduling), so separate sessions would distort the results.
        return Process(["taskset", "-c", ",".join(map(str, cpus)), *command], text=True, **options)

    def serve(
        self,
        command: Sequence[object],
        port: int | None = None,
        files: dict[str, str] | None = None,
        cpus: list[int] | None = None,
    ) -> Process:
        """Starts a server in a new directory that contains `files`. With `port`, waits until the server listens."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        folder.chmod(0o755)  # If root starts nginx, its workers run as another user.
        for name, text in (files or {}).items():
            (folder / name).write_text(text)
        homes = {f"XDG_{kind}_HOME": str(folder) for kind in ("CONFIG", "DATA", "STATE")}
        process = self.spawn(command, cpus or self.cpus, cwd=folder, env=os.environ | homes)
        if port:
            await_start(process, lambda: socket.create_connection(("127.0.0.1", port))).close()
        return process
