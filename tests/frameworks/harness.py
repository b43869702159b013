"""Helpers for the framework tests: the server's address, worker processes, and jobs that hang or fail.

dht/external.py runs each `test_` function of a script in a process of its own, and passes the address of a new server
in the environment variable RESP.
"""

import contextlib
import os
import threading
from collections.abc import Iterator

import redis
from support.processes import Process, scope
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

URL = f"redis://{os.environ['RESP']}"
NUMBERS = range(20)
SQUARES = [number * number for number in NUMBERS]

client = redis.Redis.from_url(URL, socket_timeout=WAIT_SECONDS_MAX)


@contextlib.contextmanager
def worker(*command: str) -> Iterator[Process]:
    """Runs a worker during the block, and then kills it and its children with SIGKILL. It shares the test's output."""
    with scope():
        yield Process(command, stdout=None, stderr=None)
    # Wait until the server has noticed the closed connections. Otherwise it could hand the next job to the dead worker.
    until(lambda: client.info("clients")["blocked_clients"] == 0, "the server to notice the worker's death")


def hang_once() -> str:
    """The body of a job that hangs on its first attempt, so that a test can kill the worker in the middle of it."""
    if client.incr("hang_once:attempts") == 1:
        threading.Event().wait()
    return "recovered"


def wait_for_hang() -> None:
    until(lambda: client.exists("hang_once:attempts"), "the job to hang")


def fail_once() -> str:
    """The body of a job that succeeds only if it is retried."""
    if client.incr("fail_once:attempts") == 1:
        raise RuntimeError("the first attempt fails")
    return "retried"
