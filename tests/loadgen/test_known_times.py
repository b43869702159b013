"""Tests loadgen against a server whose response times are known. The server also drops one request in a hundred.

Other programs on the machine can inflate every figure, so by default the test only checks that no percentile is below
the known time.

`loadgen_known_times.py LOADGEN quiet` is for an idle machine with one core each for loadgen and the server. In this
mode, loadgen's report must rate every run as VALID, and the percentiles must be accurate to 2 %, at up to 50,000
requests per second. Build both programs for this mode with `cargo build --release --bin loadgen --example known_times`.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile

from support.processes import ready, stop
from support.programs import LOADGEN

QUIET = "quiet" in sys.argv[2:]
TIMEOUT_MS = 100
# p99 is not checked, because it lies on the boundary between answered and dropped requests.
PERCENTILES = {"p50": 10, "p90": 20, "p95": 40, "p99_9": TIMEOUT_MS}
TOLERANCE = 0.02
# The requests per second, the connections and the seconds of each run. Each run has more connections than it needs to
# sustain its rate at the server's response times.
RATES = [(10, 10, 30), (1000, 100, 8), (50_000, 2000, 8)]
WAIT_SECONDS_MAX = 120


def measured(address, rate, connections, seconds):
    """Runs loadgen and returns its run.json."""
    with tempfile.TemporaryDirectory() as out:
        command = [LOADGEN, "run", f"http://{address}/", "-r", str(rate), "-c", str(connections)]
        command += ["-d", f"{seconds}s", "--timeout", f"{TIMEOUT_MS}ms", "--out", out]
        command += ["--cores", str(max(os.sched_getaffinity(0)))] if QUIET else []
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.returncode == 0, done.stderr[-1000:]
        with open(f"{out}/run.json") as file:
            return json.load(file)


def test_percentiles_have_the_known_times():
    core = [str(min(os.sched_getaffinity(0)))] if QUIET else []
    program = pathlib.Path(LOADGEN).with_name("examples") / "known_times"
    server = subprocess.Popen([program, *core], stdout=subprocess.PIPE, text=True)
    try:
        address = ready(server, "known_times")["http"]
        for rate, connections, seconds in RATES if QUIET else RATES[1:2]:
            result = measured(address, rate, connections, seconds)
            response = result["latency_us"]["response"]
            print(f"  {rate}/s: {result['verdict']} {result['why']} {response} {result['errors']}")
            assert result["verdict"] == "VALID" or not QUIET, result["why"]
            for name, ms in PERCENTILES.items():
                deviation = response[name] / 1000 / ms - 1
                assert deviation > -TOLERANCE and (deviation < TOLERANCE or not QUIET), (
                    f"{name} of {rate}/s: {response[name]} µs"
                )
    finally:
        stop(server)
