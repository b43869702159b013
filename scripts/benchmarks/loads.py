"""The loads that the rows of several programs share.

A load is a function that runs a client once against one server, and returns the measurement. `scripts/bench --with` can
set each of its parameters that has a default.
"""

import bisect
import shlex
import signal
import time
from typing import Any

from support.process_tree import read

from benchmarks.clients import (
    CLIENT_SECONDS_MAX,
    POLL_SECONDS,
    Readings,
    finish,
    run_loadgen,
    search,
    spin_until,
    start_client,
)
from benchmarks.ratios import INVALID, MILLISECONDS, PER_CPU_SECOND, PER_SECOND, PER_TOTAL_CPU_SECOND, Sample
from benchmarks.testbed import CLIENT_CPUS, CPUS, ClientTimer, CpuTimer, Server, Testbed, ask

KEYS = 100_000
WARM_UP_SECONDS = 0.05
# A load at a low rate lasts long enough for this many requests.
PACED_REQUESTS_MIN = 5
# The time that a server gets to finish its work before it counts as idle.
SETTLE_SECONDS = 1
# wrk must negotiate the same key exchange with every server, whichever groups the system prefers. If it offers a key for
# P-384, some servers accept that and others ask for P-256, and its own CPU time for P-384 then limits the rate.
OPENSSL_CONFIG = """openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Groups = X25519:P-256
"""


class EmptyTurn(AssertionError):
    """The server did no work during a measurement, so there is no rate."""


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


def rates(count: float, seconds: float, cpu_seconds: float, client_timer: ClientTimer | None = None) -> Sample:
    """Returns the sample for `count` requests. A load that transfers bulk data also passes `client_timer`."""
    if count <= 0 or cpu_seconds <= 0:
        raise EmptyTurn("no request was answered" if count <= 0 else "the server used no CPU time")
    total = {PER_TOTAL_CPU_SECOND: count / (cpu_seconds + client_timer.seconds())} if client_timer else {}
    return {PER_CPU_SECOND: count / cpu_seconds, **total, PER_SECOND: count / seconds}


def fill(bed: Testbed, server: Server, count: int = KEYS, value_size: int = 32) -> None:
    """Writes the keys that loadgen reads, unless the server has them or is no key-value store."""
    if server.scheme in ("redis", "resp-cluster") and ask(server.address, "DBSIZE") < count:
        options = f"--mix set=1 --key-choice sequential -k {count} -n {count} -s {value_size} -c 4 -P 128"
        run_loadgen(bed, server.url(), f"{options} --cores {CPUS[-1]} --timeout 60s".split())
        assert ask(server.address, "DBSIZE") == count, "the server does not have all keys"


def timed_options(bed: Testbed, options: str, length: float) -> list[str]:
    """Returns the options for a run of loadgen that lasts `length * bed.seconds` seconds."""
    times = f"--warm-up {WARM_UP_SECONDS * length * 1000:.0f}ms --duration {bed.seconds * length * 1000:.0f}ms"
    return [*shlex.split(f"--keys {KEYS} {times} {options}"), *bed.loadgen_options]


def timed_run(
    bed: Testbed, server: Server, options: str, length: float, has_tls: bool = False
) -> tuple[dict[str, Any], Sample]:
    """Runs loadgen while reading the server's CPU time. Returns the report, and a sample with the rates."""
    words = timed_options(bed, options + " --tls-insecure" * has_tls, length)
    report, readings = run_loadgen(bed, server.url(has_tls), words, CpuTimer(server))
    start = report["started"] + WARM_UP_SECONDS * length
    if used := utilization(readings, start, report["seconds"]):
        return report, rates(report["rate"], 1, used) | verdict(report)
    # The machine has kept loadgen off its CPU for the whole period, which can happen if that period is short.
    first, last = readings[0][0], readings[-1][0]
    sample = rates(report["rate"], 1, utilization(readings, first, last - first))
    return report, sample | {INVALID: "the server was idle when its CPU time was read"}


def verdict(report: dict[str, Any]) -> Sample:
    return {} if report["verdict"] == "VALID" else {INVALID: report["why"]}


def latency_ms(report: dict[str, Any], percentile: str) -> float:
    return float(report["latency_us"]["response"][percentile]) / 1000


def throughput(
    bed: Testbed,
    server: Server,
    options: str = "",
    connections: int = 50,
    depth: int = 1,
    value_size: int = 32,
    has_tls: bool = False,
    length: float = 1,
) -> Sample:
    """Runs loadgen in a closed loop."""
    fill(bed, server, value_size=value_size)
    options = f"--no-rx-timestamps -c {connections} -P {depth} -s {value_size} {options}"
    return timed_run(bed, server, options, length, has_tls)[1]


def p99(bed: Testbed, server: Server, options: str, length: float = 1, runs: int = 1) -> Sample:
    """Runs loadgen with Poisson arrivals, and returns the run with the median p99.

    The server's CPU time is not read, because that could delay a request.
    """
    fill(bed, server)
    words = timed_options(bed, f"--arrival poisson {options}", length)
    reports = [run_loadgen(bed, server.url(), words)[0] for _ in range(bed.scaled(runs))]
    report = sorted(reports, key=lambda each: latency_ms(each, "p99"))[len(reports) // 2]
    return {MILLISECONDS: latency_ms(report, "p99")} | verdict(report)


def paced(
    bed: Testbed, server: Server, rate: int = 100, connections: int = 1, options: str = "", length: float = 1
) -> Sample:
    """Sends requests at a fixed rate. Returns the requests per CPU-second and the median latency."""
    fill(bed, server)
    length = max(length, PACED_REQUESTS_MIN / rate / bed.seconds)
    report, sample = timed_run(bed, server, f"--rate {rate} -c {connections} {options}", length)
    del sample[PER_SECOND]
    return sample | {MILLISECONDS: latency_ms(report, "p50"), "p99, ms": latency_ms(report, "p99")}


def idle(bed: Testbed, server: Server) -> Sample:
    """Returns the CPU time that the server uses per second without requests."""
    time.sleep(SETTLE_SECONDS * min(1, bed.scale))
    timer, seconds = CpuTimer(server), 3 * bed.seconds
    time.sleep(seconds)
    return {MILLISECONDS: timer.seconds() * 1000 / seconds}


def catches(pid: int, number: signal.Signals) -> bool:
    """Whether a process has a handler for a signal."""
    return bool(int(search(r"SigCgt:\s*(\w+)", read(pid, "status"))[1], 16) >> (number - 1) & 1)


def wrk(
    bed: Testbed,
    server: Server,
    path: str = "",
    options: str = "",
    connections: int = 50,
    has_tls: bool = False,
    length: float = 1,
    is_bulk: bool = False,
) -> Sample:
    threads = min(len(CLIENT_CPUS), connections, 10)
    options = f"-c{connections} -t{threads} -d{CLIENT_SECONDS_MAX} {options} {server.url(has_tls)}{path}"
    client_timer = ClientTimer(bed, server) if is_bulk else None
    timer = CpuTimer(server)
    config = bed.folder / "openssl.cnf"
    config.write_text(OPENSSL_CONFIG)
    client = start_client(bed, ["env", f"OPENSSL_CONF={config}", bed.tools["wrk"], *shlex.split(options)])
    # wrk accepts only whole seconds as its duration. It is therefore stopped with SIGINT, after which it still prints its
    # report. It installs its signal handler once it has started its threads.
    spin_until(lambda: client.poll() is not None or catches(client.pid, signal.SIGINT), "the start of wrk")
    time.sleep(length * bed.seconds)
    client.send_signal(signal.SIGINT)
    output, _ = finish(client)
    assert "Non-2xx" not in output and "Socket errors" not in output, output
    count, rate = map(float, search(r"(?s)(\d+) requests in.*Requests/sec: *([\d.]+)", output).groups())
    return rates(count, count and count / rate, timer.seconds(), client_timer)
