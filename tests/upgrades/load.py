"""Submits work from another thread while a test upgrades the servers."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from support.waiting import until

PAUSE_SECONDS = 0.05
# A test waits for this many submissions, so that the load reaches every mixture of releases.
SUBMISSIONS_MIN = 10


class Load:
    """Calls `submit` with rising numbers during a `with` block. `accepted` has the result of each call."""

    def __init__(self, submit):
        self.submit = submit
        self.accepted = []
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(1)

    def __enter__(self):
        self.sender = self.pool.submit(self.send)
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.pool.shutdown()
        self.sender.result()

    def send(self):
        for number in itertools.count():
            self.accepted.append(self.submit(number))
            if self.stopping.wait(PAUSE_SECONDS):
                return

    def await_submissions(self):
        """Waits for further submissions, and returns the result of the last one."""
        goal = len(self.accepted) + SUBMISSIONS_MIN
        until(lambda: len(self.accepted) >= goal or self.sender.done(), "submissions")
        assert not self.sender.done(), self.sender.exception()
        return self.accepted[-1]
