"""Helpers for the framework tests: the server's address, worker processes, and waiting for an outcome.

`_beside.py` starts the server and passes its address in the environment variable RESP. To check a test against Redis,
set RESP by hand.
"""

import contextlib
import os
import pathlib
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

import redis
from support.process_tree import children

URL = f"redis://{os.environ['RESP']}"
# A test fails if it has to wait longer than this for any one condition or result.
WAIT_SECONDS_MAX = 90
POLL_SECONDS = 0.1
LOG_LINES_MAX = 40
NUMBERS = range(20)
SQUARES = [number * number for number in NUMBERS]

client = redis.Redis.from_url(URL, socket_timeout=WAIT_SECONDS_MAX)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"the condition is still false after {WAIT_SECONDS_MAX} s"
        time.sleep(POLL_SECONDS)


@contextlib.contextmanager
def worker(*command: str) -> Iterator[subprocess.Popen]:
    """Runs a worker during the block, and then kills it and its children with SIGKILL. Prints its log on failure."""
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen(command, cwd=pathlib.Path(__file__).parent, stdout=log, stderr=log)
        try:
            yield process
        except Exception:
            log.seek(0)
            print("".join(log.readlines()[-LOG_LINES_MAX:]))
            raise
        finally:
            # The parent is killed first, so that it cannot react to the death of a child.
            for pid in [process.pid, *(child for child, _ in children(process.pid))]:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            process.wait()
    # Wait until the server has noticed the closed connections. Otherwise it could hand the next job to the dead worker.
    wait_until(lambda: client.info("clients")["blocked_clients"] == 0)


def hang_once() -> str:
    """The body of a job that hangs on its first attempt, so that a test can kill the worker in the middle of it."""
    if client.incr("hang_once:attempts") == 1:
        threading.Event().wait()
    return "recovered"


def wait_for_hang() -> None:
    wait_until(lambda: client.exists("hang_once:attempts"))


def fail_once() -> str:
    """The body of a job that succeeds only if it is retried."""
    if client.incr("fail_once:attempts") == 1:
        raise RuntimeError("the first attempt fails")
    return "retried"
