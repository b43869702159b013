"""Runs the library's examples `memcached` and `proxy` as real processes."""

import contextlib
import re
import socket
import subprocess

import pytest
from support.ports import claim
from support.process_tree import cpu_ticks, read
from support.processes import Process, stop
from support.programs import EXAMPLES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until, until_steady


@pytest.fixture(autouse=True, params=["default", "epoll"])
def driver(request, monkeypatch):
    monkeypatch.setenv("RINGWISE_TEST_CPUS", "2")
    if request.param == "epoll":
        monkeypatch.setenv("RINGWISE_IO", "epoll")


@contextlib.contextmanager
def example(name, *arguments):
    port = claim()
    with Process([EXAMPLES / name, f"127.0.0.1:{port}", *arguments]) as process:
        until(lambda: "runs on" in process.logged(), "the program to start")
        yield process, port


def assert_capable(port):
    command = ["memccapable", "-a", "-h", "127.0.0.1", "-p", str(port), "-t", "10"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert "All tests passed" in result.stdout, result.stdout + result.stderr


def test_memcached_passes_the_text_tests_through_the_proxy():
    with example("memcached") as (cache, port), example("proxy", f"localhost:{port}") as (_, front):
        assert_capable(front)
        with socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX) as idle:
            idle.sendall(b"get missing\r\n")
            assert idle.recv(5) == b"END\r\n"
            stop(cache)
        assert "timed out" not in cache.logged()


def test_client_that_never_reads_costs_little_memory():
    with example("memcached") as (cache, port), socket.create_connection(("127.0.0.1", port)) as client:
        for key in range(8):
            client.sendall(b"set %d 0 0 1000000 noreply\r\n%b\r\n" % (key, b"v" * 1_000_000))
        client.settimeout(1)
        with pytest.raises(TimeoutError):
            client.sendall(b"get 0 1 2 3 4 5 6 7\r\n" * 5_000_000)
        until_steady(lambda: cpu_ticks(cache.pid))
        assert_capable(port)
        assert client.recv(6) == b"VALUE "
        peak_kib = int(re.search(r"VmHWM:\s*(\d+)", read(cache.pid, "status"))[1])
        print(f"peak: {peak_kib / 1024:.1f} MiB")
        assert peak_kib < 64 * 1024
