"""The benchmark loads. Each is a function that runs a client once against one server, and returns the measurement.

If any request fails, the load raises an error.
"""

import bisect
import contextlib
import json
import math
import os
import re
import select
import signal
import subprocess
import time

from dht.cluster.replicas import ask
from failover import Valkey, outages, stopped_by
from measure import CPUS
from ratios import BYTES, INVALID, MILLISECONDS, PER_CPU_SECOND, PER_SECOND, Sample
from servers import celery_worker, task_client
from support.processes import resident
from support.waiting import until
from testbed import CLIENT_CPUS, CpuTimer, Server, Testbed, kill
from tools import HERE, ROOT

KEYS = 100_000
MEMORY_KEYS = 1_000_000
WARM_UP_SECONDS = 0.05
# h2load needs a longer warm-up, because it performs its TLS handshakes during that time.
H2LOAD_WARM_UP_SECONDS = 0.15
POLL_SECONDS = 0.02
CLIENT_SECONDS_MAX = 300
PIPES = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}

# Pairs of a Unix time and the server's CPU time.
Readings = list[tuple[float, float]]


def run_client(bed: Testbed, command: list, timer: CpuTimer | None = None) -> tuple[str, Readings]:
    """Runs a client until it exits. Returns its output, and the readings of `timer` that were taken while it ran."""
    readings = [(time.time(), 0.0)]
    client = bed.spawn(command, CLIENT_CPUS, **PIPES)
    deadline = time.monotonic() + CLIENT_SECONDS_MAX
    while client.returncode is None:
        assert time.monotonic() < deadline, f"{command[0]} did not finish within {CLIENT_SECONDS_MAX} s"
        with contextlib.suppress(subprocess.TimeoutExpired):
            output, errors = client.communicate(timeout=POLL_SECONDS if timer else CLIENT_SECONDS_MAX)
        if timer:
            readings.append((time.time(), timer.seconds()))
    assert client.returncode == 0, f"{command[0]} has failed: {errors or output}"
    return output, readings


def utilization(readings: Readings, start: float, seconds: float) -> float:
    """Returns the average number of CPUs that the server used in the `seconds` after the Unix time `start`.

    The caller chooses this period so that it excludes connecting and warming up.
    """

    def interpolate(moment: float) -> float:
        index = bisect.bisect(readings, (moment,), 1, len(readings) - 1)
        (earlier, before), (later, after) = readings[index - 1 : index + 1]
        return before + (after - before) * (moment - earlier) / (later - earlier)

    # Leave out the last part of the period. Interpolating there would use a reading from after the period, which
    # includes the CPU time for closing the connections.
    seconds -= min(POLL_SECONDS, seconds / 2)
    return (interpolate(start + seconds) - interpolate(start)) / seconds


def rates(count: float, seconds: float, cpu_seconds: float) -> Sample:
    assert count > 0 and cpu_seconds > 0, "no request was answered"
    return {PER_CPU_SECOND: count / cpu_seconds, PER_SECOND: count / seconds}


def run_loadgen(bed: Testbed, url: str, options: list[str], timer: CpuTimer | None = None) -> tuple[dict, Readings]:
    # Pass `--spin 0s`, because a busy-waiting client would take CPU time from the servers that share its CPUs.
    common = f"run {url} --json --seed {bed.seed} --no-preload --spin 0s --cores {','.join(map(str, CLIENT_CPUS))}"
    output, readings = run_client(bed, [bed.tools["loadgen"], *common.split(), *options], timer)
    report = json.loads(output)
    # A stall at the end of a run leaves requests unsent. These requests do not count as failures here, because their
    # waiting time is already included in the latency percentiles.
    assert set(report["errors"]) <= {"unsent"}, f"requests to {url} have failed: {report['errors']}"
    return report, readings


def fill(bed: Testbed, server: Server, keys: int = KEYS) -> None:
    if server.scheme == "redis" and ask(server.address, "DBSIZE") < keys:
        options = (
            f"--mix set=1 --key-choice sequential -k {keys} -n {keys} -c 4 -P 128 --cores {CPUS[-1]} --timeout 60s"
        )
        run_loadgen(bed, server.url(), options.split())
        assert ask(server.address, "DBSIZE") == keys, "the server does not have all keys"


def timed_options(bed: Testbed, options: str, length: float) -> list[str]:
    times = f"--warm-up {WARM_UP_SECONDS * length * 1000:.0f}ms --duration {bed.seconds * length * 1000:.0f}ms"
    return [*f"--keys {KEYS} {times} {options}".split(), *bed.loadgen_options]


def verdict(report: dict) -> Sample:
    return {} if report["verdict"] == "VALID" else {INVALID: report["why"]}


def throughput(bed: Testbed, server: Server, options: str = "", has_tls: bool = False, length: float = 1) -> Sample:
    """Runs loadgen in a closed loop, for `length * bed.seconds` seconds."""
    fill(bed, server)
    options += " --no-rx-timestamps" + " --tls-insecure" * has_tls
    report, readings = run_loadgen(bed, server.url(has_tls), timed_options(bed, options, length), CpuTimer(server))
    start = report["started"] + WARM_UP_SECONDS * length
    return rates(report["rate"], 1, utilization(readings, start, report["seconds"])) | verdict(report)


def p99(bed: Testbed, server: Server, options: str, length: float = 1) -> Sample:
    fill(bed, server)
    report, _ = run_loadgen(bed, server.url(), timed_options(bed, f"--arrival poisson {options}", length))
    return {MILLISECONDS: report["latency_us"]["response"]["p99"] / 1000} | verdict(report)


def memory(bed: Testbed, server: Server) -> Sample:
    before = resident(server.processes[0])
    fill(bed, server, MEMORY_KEYS)
    return {BYTES: (resident(server.processes[0]) - before) / MEMORY_KEYS}


def valkey_benchmark(bed: Testbed, server: Server, depth: int) -> Sample:
    fill(bed, server)
    # valkey-benchmark does not support durations under a second. Pass a request count instead, which takes the
    # desired time at a typical rate.
    count = math.ceil(bed.seconds * (100_000 if depth == 1 else 800_000))
    options = f"-p {server.port} -c 50 -P {depth} -n {count} -r {KEYS} --csv GET k000__rand_int__"
    assert ask(server.address, "EXISTS", f"k000{KEYS - 1:012}"), "loadgen and valkey-benchmark use different keys"
    timer = CpuTimer(server)
    output, _ = run_client(bed, [bed.tools["valkey-benchmark"], *options.split()])
    return rates(count, count / float(re.search(r'"GET.*?","([\d.]+)"', output)[1]), timer.seconds())


def replicated_writes(bed: Testbed, server: Server, depth: int) -> Sample:
    """Writes new keys with valkey-benchmark, because loadgen cannot send WAITAOF.

    At the end of a load, Valkey can stall for a second while its last clients wait in WAITAOF. To exclude that stall,
    the rate is computed from two DBSIZE readings that are taken while the load is still running.
    """
    batch = [f"SET {depth}:__rand_int__ {'x' * 32}"] * depth + ["WAITAOF 1 1 0"] * isinstance(server.cluster, Valkey)
    options = f"-h {server.host} -p {server.port} -c 50 -n 2000000000 -r 2000000000 -q -- {' ; '.join(batch)}"
    timer, initial = CpuTimer(server), ask(server.address, "DBSIZE")
    client = bed.spawn([bed.tools["valkey-benchmark"], *options.split()], CLIENT_CPUS, **PIPES)
    until(lambda: client.poll() is not None or ask(server.address, "DBSIZE") > initial, "the first write")
    readings = []
    for seconds in WARM_UP_SECONDS, 2 * bed.seconds:
        time.sleep(seconds)
        readings.append((ask(server.address, "DBSIZE"), time.monotonic(), timer.seconds()))
    assert client.poll() is None, f"valkey-benchmark has failed: {client.stderr.read()}"
    kill(client)
    return rates(*(after - before for before, after in zip(*readings, strict=True)))


def failover(bed: Testbed, server: Server) -> Sample:
    [seconds], report = outages(server.cluster, stopped_by(signal.SIGKILL), 1, bed.tools["loadgen"])
    # Valkey replicates asynchronously, and may lose acknowledged writes.
    assert isinstance(server.cluster, Valkey) or report["verdict"] == "strictly_serializable", report
    return {MILLISECONDS: seconds * 1000}


def wrk(bed: Testbed, server: Server) -> Sample:
    options = f"-c50 -t{min(len(CLIENT_CPUS), 10)} -d{math.ceil(bed.seconds) + 1} {server.url()}"
    # wrk accepts only whole seconds as its duration. It is therefore stopped early with SIGINT, after which it still
    # prints its report.
    timeout = ["timeout", "--foreground", "--preserve-status", "--signal=INT", bed.seconds]
    timer = CpuTimer(server)
    output, _ = run_client(bed, [*timeout, bed.tools["wrk"], *options.split()])
    assert "Non-2xx" not in output and "Socket errors" not in output, output
    count, rate = map(float, re.search(r"(?s)(\d+) requests in.*Requests/sec: *([\d.]+)", output).groups())
    return rates(count, count / rate, timer.seconds())


def h2load(bed: Testbed, server: Server) -> Sample:
    times = f"--warm-up-time {H2LOAD_WARM_UP_SECONDS * 1000:.0f}ms -D {bed.seconds * 1000:.0f}ms"
    options = f"-c20 -m10 -t{min(len(CLIENT_CPUS), 10)} {times} --tls13-ciphers TLS_AES_128_GCM_SHA256"
    command = ["timeout", "--foreground", CLIENT_SECONDS_MAX, bed.tools["h2load"], *options.split(), server.url(True)]
    timer, output, readings = CpuTimer(server), "", []
    for line in bed.spawn(command, CLIENT_CPUS, stdout=subprocess.PIPE).stdout:
        output += line
        # Each thread prints such a line at the start and at the end of its measurement.
        if "Main benchmark duration is" in line:
            readings.append(timer.seconds())
    found = re.search(r"(\d+) succeeded, 0 failed, 0 errored.*\n.* 0 3xx", output)
    assert found and "Application protocol: h2" in output, output
    return rates(int(found[1]), bed.seconds, readings[-1] - readings[0])


def run_jobs(bed: Testbed, server: Server, command: list, **variables: str) -> tuple[float, float]:
    """Runs a job queue's client. Returns the time that the client reports and the server's CPU time, both in seconds.

    The client must warm up, print a line to show that it is ready, and wait for a line on its standard input. It must
    then run its jobs, and print the time that it has measured.
    """
    client = bed.spawn(command, CPUS, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def read_line() -> str:
        line = select.select([client.stdout], [], [], CLIENT_SECONDS_MAX)[0] and client.stdout.readline()
        assert line, "the client has failed or timed out"
        return line

    read_line()
    timer = CpuTimer(server)
    print(file=client.stdin, flush=True)
    times = float(read_line()), timer.seconds()
    kill(client)
    return times


def bullmq(bed: Testbed, server: Server) -> Sample:
    count = math.ceil(8000 * bed.seconds)
    command = [bed.tools["Node"], HERE / "bullmq_client.js", server.port, count]
    return rates(count, *run_jobs(bed, server, command, NODE_PATH=f"{bed.tools['BullMQ']}/node_modules"))


def tasks(bed: Testbed, server: Server, mode: str = "batch") -> Sample:
    # faas gets a larger batch of tasks than Celery, so that both batches take a similar time.
    typical_rate = 300 if mode == "single" else 20_000 if server.scheme == "http" else 1000
    count = math.ceil(typical_rate * bed.seconds)
    command = task_client(bed, server, mode, count)
    seconds, cpu_seconds = run_jobs(bed, server, command, PYTHONPATH=str(ROOT / "systems/faas/client/src"))
    return rates(count, seconds, cpu_seconds) if mode == "batch" else {MILLISECONDS: seconds * 1000}


def celery(bed: Testbed, broker: Server) -> Sample:
    worker = celery_worker(bed, broker)
    sample = tasks(bed, broker)
    kill(worker)
    return sample
