"""Runs the clients of the benchmarks and reads their reports. If any request fails, the functions raise an error."""

import contextlib
import http.client
import json
import os
import re
import select
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from typing import IO, Any

from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX

from benchmarks.testbed import CLIENT_CPUS, CPUS, Address, CpuTimer, Server, Testbed

POLL_SECONDS = 0.02
SPIN_SECONDS = 0.0005
CLIENT_SECONDS_MAX = 3600

# Pairs of a Unix time and the server's CPU time.
Readings = list[tuple[float, float]]


def start_client(bed: Testbed, command: Sequence[object], cpus: list[int] = CLIENT_CPUS) -> Process:
    return bed.spawn(command, cpus, stdout=subprocess.PIPE)


def finish(client: Process, timer: CpuTimer | None = None) -> tuple[str, Readings]:
    """Waits until a client exits. Returns its output, and the readings of `timer` that were taken meanwhile."""
    readings, output = [(time.time(), 0.0)], None
    deadline = time.monotonic() + CLIENT_SECONDS_MAX
    while output is None:
        assert time.monotonic() < deadline, f"a client did not finish within {CLIENT_SECONDS_MAX} s"
        with contextlib.suppress(subprocess.TimeoutExpired):
            output, _ = client.communicate(timeout=POLL_SECONDS if timer else CLIENT_SECONDS_MAX)
        if timer:
            readings.append((time.time(), timer.seconds()))
    assert client.returncode == 0, f"a client has failed: {client.logged() or output}"
    return output, readings


def start_loadgen(bed: Testbed, url: str, options: list[str]) -> Process:
    # Pass `--spin 0s`, because a busy-waiting client would take CPU time from the servers that share its CPUs.
    common = f"run {url} --json --seed {bed.seed} --no-preload --spin 0s --cores {','.join(map(str, CLIENT_CPUS))}"
    return start_client(bed, [bed.tools["loadgen"], *common.split(), *options])


def output_of(client: Process) -> IO[str]:
    assert client.stdout, "the output is not a pipe"
    return client.stdout


def search(pattern: str, text: str) -> re.Match[str]:
    """Returns the first match, and raises an error if there is none."""
    found = re.search(pattern, text)
    assert found, f"{pattern} is not in this text: {text}"
    return found


def checked_report(output: str) -> dict[str, Any]:
    report: dict[str, Any] = json.loads(output)
    # A stall at the end of a run leaves requests unsent. These requests do not count as failures here, because their
    # waiting time is already included in the latency percentiles.
    assert set(report["errors"]) <= {"unsent"}, f"requests have failed: {report['errors']}"
    return report


def run_loadgen(
    bed: Testbed, url: str, options: list[str], timer: CpuTimer | None = None
) -> tuple[dict[str, Any], Readings]:
    output, readings = finish(start_loadgen(bed, url, options), timer)
    return checked_report(output), readings


def interrupt(loadgen: Process) -> str:
    """Ends a run of loadgen that is still in progress, and returns its output."""
    assert loadgen.poll() is None, f"loadgen has ended early: {loadgen.logged()}"
    loadgen.terminate()
    output = str(loadgen.communicate(timeout=CLIENT_SECONDS_MAX)[0])
    assert output, f"loadgen has printed no report: {loadgen.logged()}"
    return output


def start_benchmark(
    bed: Testbed, server: Server, arguments: str, tool: str = "valkey-benchmark", cpus: list[int] = CLIENT_CPUS
) -> Process:
    """Starts valkey-benchmark or redis-benchmark. `arguments` are split as a shell would split them."""
    command = [bed.tools[tool], "-h", server.host, "-p", server.port, "-q", *shlex.split(arguments)]
    return start_client(bed, command, cpus)


def benchmark_rate(client: Process) -> float:
    """Waits for a client from `start_benchmark`, and returns its requests per second."""
    return float(search(r"([\d.]+) requests per second", finish(client)[0])[1])


def run_jobs(bed: Testbed, server: Server, command: Sequence[object], **variables: str) -> tuple[float, float]:
    """Runs a job queue's client. Returns the time that the client reports and the server's CPU time, both in seconds.

    The client must warm up, print a line to show that it is ready, and wait for a line on its standard input. It must
    then run its jobs, and print the time that it has measured.
    """
    client = bed.spawn(command, CPUS, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def read_line() -> str:
        output = output_of(client)
        line = output.readline() if select.select([output], [], [], CLIENT_SECONDS_MAX)[0] else ""
        assert line, f"the client has failed or timed out: {client.logged()}"
        return line

    read_line()
    timer = CpuTimer(server)
    print(file=client.stdin, flush=True)
    times = float(read_line()), timer.seconds()
    client.kill_tree()
    return times


class Http:
    """One HTTP connection, for requests that a load sends by itself."""

    def __init__(self, address: Address) -> None:
        self.connection = http.client.HTTPConnection(*address, timeout=WAIT_SECONDS_MAX)

    def request(self, method: str, path: str, value: object = None) -> tuple[int, str]:
        """Sends `value` as JSON, unless it is None. Returns the status and the body of the response."""
        body = None if value is None else json.dumps(value).encode()
        self.connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
        response = self.connection.getresponse()
        return response.status, response.read().decode()

    def text(self, method: str, path: str, value: object = None) -> str:
        status, text = self.request(method, path, value)
        assert 200 <= status < 300, f"{method} {path} has failed with status {status}: {text}"
        return text

    def json(self, method: str, path: str, value: object = None) -> Any:
        return json.loads(self.text(method, path, value))


def spin_until(condition: Callable[[], object], what: str) -> None:
    """Like `until`, but polls so often that the end of the wait can be timed to about a millisecond."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS_MAX} s for {what}"
        time.sleep(SPIN_SECONDS)


@contextlib.contextmanager
def on_client_cpus() -> Iterator[None]:
    """Pins this thread during the block, for a load in which this script is the client."""
    os.sched_setaffinity(0, CLIENT_CPUS)
    try:
        yield
    finally:
        os.sched_setaffinity(0, CPUS)
