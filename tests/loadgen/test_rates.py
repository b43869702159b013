"""Compares the rates that loadgen reports with a mock server's own record of its replies.

A slow machine lowers the true rate and the reported one alike, so no assertion depends on its speed.
"""

import asyncio
import contextlib
import json
import re
import subprocess
import time

import pytest
from support.processes import Process
from support.programs import LOADGEN
from support.timeouts import WAIT_SECONDS_MAX

CAPACITY = 200
DELAY_SECONDS = 0.1
TOLERANCE = 0.02
# The 60 requests that wait for the stall are far fewer than 1 % of all requests.
STALLED_REQUESTS, STALL_SECONDS = 20_000, 8
GREETING_BYTES_MAX = 100
# A closed loop, an open loop that the server sustains, and one that overloads it.
LOOPS = ["", "--rate 150", "--rate 400"]
# For each protocol: the method of the mock, the target with its options, and whether only `--full` runs it.
PROTOCOLS = {
    "resp": ("resp", "redis://{} --no-preload --mix set=1", False),
    "command": ("resp", "redis://{} --command SET", False),
    "frame": ("frame", "frame://{} --no-preload --mix set=1", False),
    "http": ("http", "http://{}/", False),
    "http2": ("http2", "http://{}/ --http2", False),
    "cluster": ("resp", "resp-cluster://{} --no-preload --mix set=1", True),
    "reconnect": ("http", "http://{}/ --reconnect", True),
    "jobs": ("http", "jobs://{}", True),
    "faas": ("http", "faas://{}/function", True),
    "waves": ("http", "waves://{}", True),
}


class Mock:
    """Serves `CAPACITY` requests per second, and delays each reply by a further `DELAY_SECONDS`."""

    def __init__(self, protocol):
        self.speak = getattr(self, protocol)
        self.free_at = 0
        # The Unix times before and after each reply was written, and its size.
        self.replies = []

    async def serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            await self.speak(reader, writer)

    def answer(self, writer, reply):
        def write():
            before = time.time()
            writer.write(reply)
            self.replies.append((before, time.time(), len(reply)))

        loop = asyncio.get_running_loop()
        self.free_at = max(self.free_at, loop.time()) + 1 / CAPACITY
        loop.call_at(self.free_at + DELAY_SECONDS, write)

    async def resp(self, reader, writer):
        port = writer.get_extra_info("sockname")[1]
        slots = b"*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$9\r\n127.0.0.1\r\n:%d\r\n" % port
        while header := await reader.readline():
            name = [await reader.readline() for _ in range(2 * int(header[1:]))][1].strip()
            if name == b"SET":
                self.answer(writer, b"+OK\r\n")
            else:
                writer.write({b"PING": b"+PONG\r\n", b"CLUSTER": slots}.get(name, b"-ERR unknown\r\n"))

    async def frame(self, reader, writer):
        while request := await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big")):
            if request.startswith(b"put"):
                self.answer(writer, b"\0\0\0\x07SUCCESS")
            else:
                writer.write(b"\0\0\0\x04NONE")

    async def http(self, reader, writer):
        body = b'{"status":"COMPLETED","children":[]}'
        while head := await reader.readuntil(b"\r\n\r\n"):
            if length := re.search(rb"(?i)content-length: (\d+)", head):
                await reader.readexactly(int(length[1]))
            status = 201 if b"/jobs" in head else 200
            self.answer(writer, b"HTTP/1.1 %d OK\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))

    async def http2(self, reader, writer):
        await reader.readuntil(b"SM\r\n\r\n")
        writer.write(b"\0\0\0\x04\0\0\0\0\0")  # An empty SETTINGS frame.
        while header := await reader.readexactly(9):
            await reader.readexactly(int.from_bytes(header[:3], "big"))
            if header[3] == 1:  # A HEADERS frame gets a HEADERS frame with the status 200.
                self.answer(writer, b"\0\0\x01\x01\x05" + header[5:] + b"\x88")

    def check(self, rate, start, seconds, weight=lambda _size: 1):
        """Checks a rate against the record. A reply that was being written at an end of the interval may count."""
        end = start + seconds
        least = sum(weight(size) for before, after, size in self.replies if start <= before and after < end)
        most = sum(weight(size) for before, after, size in self.replies if start <= after and before < end)
        print(f"reported {rate:.1f}/s, true {least / seconds:.1f}/s")
        assert least * (1 - TOLERANCE) <= rate * seconds <= most * (1 + TOLERANCE)


class StallingMock(Mock):
    """Answers at once, except that it freezes once."""

    replies_before, seconds = STALLED_REQUESTS // 2, STALL_SECONDS

    def answer(self, writer, reply):
        self.replies.append(reply)
        if len(self.replies) == self.replies_before:
            time.sleep(self.seconds)
        writer.write(reply)


class EarlyStallingMock(StallingMock):
    replies_before, seconds = 100, 3


class CountingMock(Mock):
    """Counts the bytes that it receives."""

    received = 0

    async def serve(self, reader, writer):
        counted = asyncio.StreamReader()
        serving = asyncio.create_task(super().serve(counted, writer))
        with contextlib.suppress(OSError, asyncio.CancelledError):
            while data := await reader.read(65536):
                self.received += len(data)
                counted.feed_data(data)
        serving.cancel()


async def measure(protocol, options, command="run", kind=Mock, status=0):
    method, target, _ = PROTOCOLS[protocol]
    mock = kind(method)
    async with await asyncio.start_server(mock.serve, "127.0.0.1", 0) as server:
        target = target.format("{}:{}".format(*server.sockets[0].getsockname()))
        words = [LOADGEN, command, *f"{target} -c 60 --spin 0us --timeout 60s --json {options}".split()]
        done = await asyncio.to_thread(subprocess.run, words, capture_output=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == status, done.stderr
    return mock, done.stdout


async def check_run(protocol, options, warm_up, seconds=None):
    duration = f"--duration {seconds * 1000:.0f}ms" if seconds else ""
    mock, output = await measure(protocol, f"{options} --warm-up {warm_up * 1000:.0f}ms {duration}")
    report = json.loads(output)
    assert set(report["errors"]) <= {"unsent"}, report
    interval = report["started"] + warm_up, seconds or report["seconds"]
    mock.check(report["rate"], *interval)
    # The record lacks the control frames of HTTP/2.
    if protocol != "http2":
        mock.check(report["bytes_per_second"], *interval, weight=lambda size: size)
    return report


async def together(runs):
    return await asyncio.gather(*runs)


def pytest_generate_tests(metafunc):
    if "protocol" in metafunc.fixturenames:
        full = metafunc.config.getoption("--full")
        metafunc.parametrize("protocol", [name for name, (*_, is_rare) in PROTOCOLS.items() if full or not is_rare])


def test_the_rate_agrees_with_the_record_of_the_server(protocol, full):
    seconds = 3 if full else 0.6
    runs = [check_run(protocol, loop, warm_up, seconds) for loop in LOOPS for warm_up in (0, 0.2)]
    assert any(report["requests"] for report in asyncio.run(together(runs)))


def test_a_number_of_requests_is_not_answered_faster_than_it_was_offered():
    runs = [check_run("http", "-n 3 --rate 5", 0), check_run("resp", "-n 60", 0.2)]
    assert asyncio.run(together(runs))[0]["rate"] <= 5


def test_a_closed_loop_fails_its_gate_for_a_stall_that_its_p99_hides():
    options = f"-n {STALLED_REQUESTS} --warm-up 0s --fail-if p99>5s"
    _, output = asyncio.run(measure("resp", options, kind=StallingMock, status=11))
    report = json.loads(output)
    [failure] = report["failures"]
    assert report["verdict"] == "INVALID" and "server stalled: " in failure and "--rate" in failure


def test_wrk_reports_such_a_stall_in_its_p99():
    async def run_wrk():
        mock = EarlyStallingMock("http")
        async with await asyncio.start_server(mock.serve, "127.0.0.1", 0) as server:
            url = "http://{}:{}/".format(*server.sockets[0].getsockname())
            words = ["wrk", "--latency", "--threads=1", "--connections=2", "--duration=6s", "--timeout=60s", url]
            return await asyncio.to_thread(subprocess.check_output, words, text=True, timeout=WAIT_SECONDS_MAX)

    assert re.search(r"99%\s+[\d.]+s\b", asyncio.run(run_wrk()))


@pytest.mark.parametrize("condition", ["p99>60s", "requests>1M", "rate>1M"])
def test_a_run_with_only_errors_fails_its_gate(condition):
    options = f"-n 20 --warm-up 0s --expect-status 204 --fail-if {condition}"
    _, output = asyncio.run(measure("http", options, status=11))
    assert json.loads(output)["failures"] == ["the run is INVALID: nothing was measured: no request succeeded"]


@pytest.mark.parametrize("name", ["resp", "command", "frame", "http", "http2"])
def test_the_bytes_sent_agree_with_those_that_the_server_received(name):
    mock, output = asyncio.run(measure(name, "-n 100 --warm-up 0s --connections 20", kind=CountingMock))
    report = json.loads(output)
    sent = round(report["sent_bytes_per_second"] * report["seconds"])
    # The server also receives the greeting of each connection, which precedes the measurement.
    assert 0 < sent <= mock.received <= sent + 20 * GREETING_BYTES_MAX


def test_a_sweep_reports_the_rate_of_each_run(tmp_path):
    mock, _ = asyncio.run(measure("http", f"--rates 150,400 -d 400ms --warm-up 0s --out {tmp_path}", "sweep"))
    points = json.loads((tmp_path / "sweep.json").read_text())["points"]
    starts = sorted(json.loads(run.read_text())["started"] for run in tmp_path.glob("*/run.json"))
    for point, start in zip(points, starts, strict=True):
        mock.check(point["rate"], start, 0.4)


def test_an_agent_reports_the_replies_within_the_measurement():
    with Process([LOADGEN, "agent", "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE) as agent:
        address = re.search(r"agent=(\S+)", str(agent.stdout.readline()))[1]
        asyncio.run(check_run("resp", f"--agents {address}", 0, 0.6))
