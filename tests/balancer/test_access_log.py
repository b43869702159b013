"""Tests that the access log has one line per request, even for a failed one, and that rotation loses no line.

`balancer_access_log.py BALANCER cost` instead measures the cost of logging with wrk. That takes two minutes and needs
an idle machine.
"""

import contextlib
import json
import os
import pathlib
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile

from support.waiting import until

from balancer.server import Balancer, say

GET = b"GET /home HTTP/1.1\r\nHost: a\r\n\r\n"
AT_ONCE = 20
# One test logs `UNREAD` requests for this path to a pipe that is never read. Together, their lines are several times
# larger than the pipe's buffer of 64 KiB.
LONG_PATH = "/" + "a" * 4000
UNREAD = 100
# The standard combined log format, followed by the balancer's own fields.
COMBINED = re.compile(
    r'\S+ - - \[\d\d/[A-Z][a-z]{2}/\d{4}:\d\d:\d\d:\d\d \+0000\] "([^"]*)" (\d{3}|-) (\d+) "([^"]*)" "([^"]*)"'
    r" replica=\S+ retries=\d+ wait_ms=\S+ response_ms=\S+ total_ms=\d+\.\d( cut)?"
)

SECONDS = 5
ROUNDS = 7
CONNECTIONS = 50


@contextlib.contextmanager
def logging(*options):
    """Yields a balancer that writes a JSON access log, and the path of the log."""
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "access.log")
        log = ["--access-log", str(path), "--access-log-format", "json"]
        # A long heartbeat interval keeps a briefly stopped replica from being replaced.
        with Balancer(*log, "--heartbeat-interval", "30s", *options) as balancer:
            yield balancer, path


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


def entries(path, count):
    """Waits until the log has exactly `count` lines, and returns them parsed."""
    until(lambda: len(lines(path)) >= count, lambda: f"{count} lines, not {lines(path)}")
    found = [json.loads(line) for line in lines(path)]
    assert len(found) == count, found
    return found


def stop_one_replica(balancer):
    pid = next(iter(balancer.child_pids().values()))
    os.kill(pid, signal.SIGSTOP)
    # Wait until all threads have stopped, because a thread on another core may still answer just after the signal.
    until(
        lambda: all(state_of(stat) == "T" for stat in pathlib.Path(f"/proc/{pid}/task").glob("*/stat")),
        "the replica has stopped",
    )
    return pid


def state_of(stat):
    return stat.read_text().rsplit(")", 1)[1].split()[0]


def test_a_line_records_the_request_and_response():
    with logging("--replicas", "1") as (balancer, path):
        balancer.settled(1)
        headers = {"User-Agent": 'a "quoted" \\ one', "Referer": "http://a/"}
        status, body = balancer.ask("GET", "/home?x=1", headers=headers)
        assert status == 200
        assert balancer.ask("GET", "/nothing")[0] == 404
        assert say(balancer.http, b"no HTTP\r\n\r\n")[0].startswith(b"HTTP/1.1 400 ")
        found = {entry["status"]: entry for entry in entries(path, 3)}
        whole = found[200]
        expected = {
            "client": "127.0.0.1",
            "method": "GET",
            "target": "/home?x=1",
            "protocol": "HTTP/1.1",
            "bytes": len(body),
            "referer": headers["Referer"],
            "user_agent": headers["User-Agent"],
            "replica": "Server-1",
            "retries": 0,
            "cut": False,
        }
        assert expected.items() <= whole.items(), whole
        assert whole["total_ms"] >= whole["response_ms"] >= 0 and whole["wait_ms"] >= 0, whole
        assert found[404]["target"] == "/nothing" and found[400]["method"] is None, found


def test_a_retried_request_has_one_line():
    with logging("--replicas", "2") as (balancer, path), contextlib.ExitStack() as stack:
        balancer.settled(2)
        stopped = stop_one_replica(balancer)
        conns = [stack.enter_context(socket.create_connection(balancer.http, timeout=30)) for _ in range(AT_ONCE)]
        for conn in conns:
            conn.sendall(GET)
        until(lambda: len(lines(path)) + balancer.metric("balancer_in_flight") == AT_ONCE, "all are forwarded")
        os.kill(stopped, signal.SIGKILL)
        for conn in conns:
            assert conn.recv(65536).startswith(b"HTTP/1.1 200 ")
        found = entries(path, AT_ONCE)
        assert {entry["status"] for entry in found} == {200}, found
        assert any(entry["retries"] == 1 for entry in found), found


def test_a_client_that_hung_up_has_a_line_too():
    with logging("--replicas", "1") as (balancer, path):
        balancer.settled(1)
        stopped = stop_one_replica(balancer)
        with socket.create_connection(balancer.http) as conn:
            conn.sendall(GET)
            until(lambda: balancer.metric("balancer_in_flight") == 1, "the replica has the request")
        [entry] = entries(path, 1)
        os.kill(stopped, signal.SIGCONT)
        assert entry["cut"] and entry["target"] == "/home" and entry["response_ms"] is None, entry


def test_rotation_loses_no_line():
    with logging("--replicas", "2") as (balancer, path):
        balancer.settled(2)
        moved = path.with_name("access.log.1")
        for number in range(300):
            assert balancer.ask("GET", f"/home?{number}")[0] == 200
            if number == 100:
                until(lambda: lines(path), "there are lines")
                path.rename(moved)
        until(lambda: len(lines(path)) + len(lines(moved)) >= 300, "all lines are there")
        targets = [json.loads(line)["target"] for line in lines(moved) + lines(path)]
        assert sorted(targets) == sorted(f"/home?{number}" for number in range(300))
        assert lines(path) and lines(moved)


def test_the_last_lines_are_written_before_the_program_ends():
    with Balancer("--access-log", "-", "--replicas", "1") as balancer:
        balancer.settled(1)
        for _ in range(50):
            assert balancer.ask("GET", "/home")[0] == 200
    written = balancer.process.stdout.read().splitlines()
    assert len(written) == 50 and all(COMBINED.fullmatch(line) for line in written), written


def test_a_stalled_log_reader_does_not_block_requests():
    with Balancer("--access-log", "-", "--replicas", "1") as balancer:
        balancer.settled(1)
        for _ in range(UNREAD):
            assert balancer.ask("GET", LONG_PATH)[0] == 404


def cpu_seconds(pid):
    """Returns the CPU time of a process, summed over its threads."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(balancer):
    """Returns the requests per second, and the balancer's CPU time per request in microseconds."""
    host, port = balancer.http
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{SECONDS}s", f"http://{host}:{port}/home"]
    before = cpu_seconds(balancer.process.pid)
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    used = cpu_seconds(balancer.process.pid) - before
    assert "Non-2xx" not in done.stdout and "Socket errors" not in done.stdout, done.stdout
    requests = int(re.search(r"(\d+) requests in ", done.stdout)[1])
    return float(re.search(r"Requests/sec: +([\d.]+)", done.stdout)[1]), used / requests * 1e6


def compare_cost():
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        kinds = {"no log": []}
        for form in ("text", "json"):
            kinds[form] = ["--access-log", f"{folder}/{form}", "--access-log-format", form]
        balancers = {
            kind: stack.enter_context(Balancer("--replicas", "2", *options)) for kind, options in kinds.items()
        }
        for balancer in balancers.values():
            balancer.settled(2)
        rounds = [{kind: measure(balancer) for kind, balancer in balancers.items()} for _ in range(ROUNDS)]
        medians = {kind: [statistics.median(column) for column in zip(*(r[kind] for r in rounds))] for kind in kinds}
        rate_without, time_without = medians["no log"]
        for kind, (rate, time) in medians.items():
            print(f"  {kind}: {rate:.0f} requests/s ({rate / rate_without - 1:+.1%}), ", end="")
            print(f"{time:.1f} µs of CPU time per request ({time / time_without - 1:+.1%})")


if __name__ == "__main__":
    if "cost" in sys.argv[2:]:
        compare_cost()
    else:
        run(sys.modules[__name__])
