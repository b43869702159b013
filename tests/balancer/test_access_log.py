"""Tests that the access log has one line per request, even for a failed one, and that rotation loses no line."""

import contextlib
import json
import os
import pathlib
import re
import signal
import socket
import tempfile

from support.timeouts import WAIT_SECONDS_MAX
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


@contextlib.contextmanager
def logging(*options):
    """Yields a balancer that writes a JSON access log, and the path of the log."""
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "access.log")
        log = ["--access-log", str(path), "--access-log-format", "json"]
        with Balancer(*log, *options) as balancer:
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
            "host": "{}:{}".format(*balancer.http),
            "error": None,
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
        conns = [
            stack.enter_context(socket.create_connection(balancer.http, timeout=WAIT_SECONDS_MAX))
            for _ in range(AT_ONCE)
        ]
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
