"""When a task exceeds a limit, the caller's exception includes the option that sets the limit, and its value."""

import itertools
import mmap
import pathlib
import subprocess
import threading
import time

import pytest
import ringwise
from conftest import PROGRAM, Service

LIMITS = "--slot-cpu 500ms --slot-memory-mib 200 --slot-file-mib 2 --slot-output-kib 4 --slot-processes 8"


@pytest.fixture(scope="module")
def limited():
    if not PROGRAM:
        pytest.skip("RINGWISE_FAAS names no program")
    service = Service("--store", "memory", "--worker-args", LIMITS, "--data-max", "1200000", "--body-max", "100000")
    with ringwise.Client(service.url) as client:
        yield client
    service.stop()


class Huge:
    def __reduce__(self):
        return bytearray, (1 << 30,)


def start_threads():
    while True:
        threading.Thread(target=time.sleep, args=(60,), daemon=True).start()


@pytest.mark.parametrize(
    ("function", "argument", "kind", "words"),
    [
        (lambda _: sum(itertools.count()), 0, TimeoutError, "--slot-cpu 500ms"),
        (bytearray, 1 << 30, MemoryError, "--slot-memory-mib 200"),
        (len, Huge(), RuntimeError, "--slot-memory-mib 200"),
        (lambda size: mmap.mmap(-1, size, mmap.MAP_PRIVATE), 1 << 30, OSError, "--slot-memory-mib 200"),
        (lambda _: start_threads(), 0, RuntimeError, "--slot-memory-mib 200"),
        (lambda size: pathlib.Path("a").write_bytes(bytes(size)), 3 << 20, OSError, "--slot-file-mib 2"),
        (bytes, 3 << 20, RuntimeError, "--slot-file-mib 2"),
        (print, "x" * 5000, RuntimeError, "--slot-output-kib 4"),
        (bytes, 1_500_000, ValueError, "1200000 bytes (--data-max)"),
        (len, bytes(1_500_000), ringwise.ServiceError, "--data-max"),
        (len, "x" * 200_000, ringwise.ServiceError, "--body-max"),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 50 else "",
)
def test_the_limit_is_named(limited, function, argument, kind, words):
    error = limited.submit(function, argument).exception(60)
    assert isinstance(error, kind) and words in str(error), repr(error)


def test_the_timeout_is_named(limited):
    error = limited.function(time.sleep, timeout=0.1).submit(60).exception(60)
    assert "100ms (the task's timeout, or else --task-timeout)" in str(error)


def test_a_limit_that_ends_a_subprocess_is_named_in_the_traceback(limited):
    future = limited.submit(subprocess.run, ["dd", "if=/dev/zero", "of=a", "bs=1M", "count=3"], check=True)
    assert isinstance(future.exception(60), subprocess.CalledProcessError)
    assert "--slot-file-mib 2" in future.traceback_text


def test_other_errors_name_no_limit(limited):
    def would_block():
        raise BlockingIOError(11, "try again")

    assert str(limited.submit(would_block).exception(60)) == "[Errno 11] try again"


def test_zero_means_no_limit_on_output(start):
    client = ringwise.Client(start("--store", "memory", "--worker-args", "--slot-output-kib 0").url)
    future = client.submit(print, "hello")
    assert future.result(60) is None and future.output == "hello\n"
