"""Tests loadgen against common web servers. Its report must have no errors and match the server's request count.

`loadgen_servers.py LOADGEN rates` also compares loadgen's throughput with that of wrk and hey on the same servers,
which would reveal slow reconnects.
"""

import json
import re
import subprocess
import sys
import tempfile

from support.programs import LOADGEN
from support.web_servers import COMMANDS, WebServer

CONNECTIONS = 8
# The requests are sent on two connections. nginx closes a connection after 1,000 requests, so loadgen must reconnect.
REQUESTS = 2500
SECONDS = 2
ROUNDS = 3
WAIT_SECONDS_MAX = 120


def output(command):
    try:
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    except FileNotFoundError:
        raise AssertionError(f"{command[0]} is missing here; apt-get install {command[0]}") from None
    assert done.returncode == 0, f"{command}: {done.returncode} {done.stderr[-1000:]}"
    return done.stdout


def loadgen(url, *options):
    """Runs loadgen and returns its run.json."""
    with tempfile.TemporaryDirectory() as out:
        output([LOADGEN, "run", url, "-c", str(CONNECTIONS), "--out", out, *options])
        with open(f"{out}/run.json") as file:
            return json.load(file)


def peer(*command):
    """Runs wrk or hey and returns the requests per second, which both print in the same format."""
    return float(re.search(r"Requests/sec:\s+([\d.]+)", output(command))[1])


def test_every_request_counts_once_and_none_is_an_error():
    for name in COMMANDS:
        with WebServer(name) as server:
            result = loadgen(server.url, "-c", "2", "-n", str(REQUESTS))
            assert (result["requests"], result["errors"]) == (REQUESTS, {}), (name, result)
            server.stop()  # this flushes its log
            assert server.answered() == REQUESTS, f"{name} answered {server.answered()}"


def test_the_rate_is_reached_even_if_idle_connections_block_server_workers():
    with WebServer("gunicorn sync") as server:
        result = loadgen(server.url, "-r", "50", "-d", "4s")
    assert (result["requests"], result["errors"]) == (200, {}), (result["requests"], result["errors"])


def compare_rates():
    for name in COMMANDS:
        with WebServer(name) as server:
            rounds = [
                (
                    loadgen(server.url, "-d", f"{SECONDS}s")["rate"],
                    peer("wrk", "-t1", f"-c{CONNECTIONS}", f"-d{SECONDS}s", server.url),
                    peer("hey", "-c", str(CONNECTIONS), "-z", f"{SECONDS}s", server.url),
                )
                for _ in range(ROUNDS)
            ]
        ours, wrk, hey = (sorted(rates)[ROUNDS // 2] for rates in zip(*rounds, strict=True))
        print(f"  {name}: loadgen {ours:.0f}/s, wrk {wrk:.0f}/s, hey {hey:.0f}/s")


if __name__ == "__main__":
    if "rates" in sys.argv[2:]:
        compare_rates()
    run(sys.modules[__name__])
