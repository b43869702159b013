"""Tests loadgen against a server whose response times are known. The server also drops one request in a hundred.

Other programs on the machine can inflate every figure, so by default the test only checks that no percentile is below
the known time.

`RINGWISE_PROGRAMS=target/release target/python/bin/pytest tests/loadgen/test_known_times.py -m by_hand` is for an idle
machine with one core each for loadgen and the server. There, loadgen's report must rate every run as VALID, and the
percentiles must be accurate to 2 %, at up to 50,000 requests per second. Build both programs for it with
`cargo build --release --bin loadgen --example known_times`.
"""

import json
import os
import subprocess

import pytest
from support.processes import Process, ready, stop
from support.programs import EXAMPLES, LOADGEN
from support.timeouts import WAIT_SECONDS_MAX

TIMEOUT_MS = 100
# p99 is not checked, because it lies on the boundary between answered and dropped requests.
PERCENTILES = {"p50": 10, "p90": 20, "p95": 40, "p99_9": TIMEOUT_MS}
TOLERANCE = 0.02
# The requests per second, the connections and the seconds of each run. Each run has more connections than it needs to
# sustain its rate at the server's response times.
RATES = [(10, 10, 30), (1000, 100, 8), (50_000, 2000, 8)]


def measure(out, rate, connections, seconds, server_options=(), options=()):
    """Runs loadgen against the server. Returns its run.json, and the relative deviation of each percentile."""
    server = Process([EXAMPLES / "known_times", *server_options], stdout=subprocess.PIPE, text=True)
    command = [LOADGEN, "run", f"http://{ready(server, 'known_times')['http']}/", *options, "--out", out]
    command += ["-r", str(rate), "-c", str(connections), "-d", f"{seconds}s", "--timeout", f"{TIMEOUT_MS}ms"]
    subprocess.run(command, check=True, timeout=seconds + WAIT_SECONDS_MAX)
    stop(server)
    result = json.loads((out / "run.json").read_text())
    response = result["latency_us"]["response"]
    return result, {name: response[name] / 1000 / ms - 1 for name, ms in PERCENTILES.items()}


def test_percentiles_have_the_known_times(tmp_path):
    _, deviations = measure(tmp_path, *RATES[1])
    assert min(deviations.values()) > -TOLERANCE, deviations


@pytest.mark.by_hand
@pytest.mark.parametrize(("rate", "connections", "seconds"), RATES)
def test_percentiles_are_accurate_on_an_idle_machine(tmp_path, rate, connections, seconds):
    cpus = os.sched_getaffinity(0)
    result, deviations = measure(tmp_path, rate, connections, seconds, [min(cpus)], ["--cores", str(max(cpus))])
    assert result["verdict"] == "VALID", result["why"]
    assert max(map(abs, deviations.values())) < TOLERANCE, deviations
