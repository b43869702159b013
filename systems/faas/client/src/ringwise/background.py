"""Queues that background threads process.

Threads start on demand and exit when they have been idle for a while, so a client that is never closed leaks nothing.
They are daemon threads, so the interpreter does not wait for them at exit.
"""

from __future__ import annotations

import collections
import contextlib
import threading
import time
from collections.abc import Iterable
from typing import Generic, TypeVar

from .addresses import Service
from .connection import Connection, Outage

Item = TypeVar("Item")

IDLE_SECONDS_MAX = 10.0
# How often a waiting thread checks its deadline, and checks whether it must process a batch itself (see `help_out`).
RECHECK_SECONDS = 0.05

_current = threading.local()


def current_queue() -> object | None:
    """Returns the queue that the calling thread serves, or None if it is not a background thread.

    The callbacks of futures run in these threads, so a callback must not wait for the queue that its own thread serves.
    """
    return getattr(_current, "queue", None)


class BackgroundQueue(Generic[Item]):
    """A queue served by up to `threads_max` threads, each with its own connection."""

    threads_max = 1

    def __init__(self, service: Service) -> None:
        self.service = service
        self.outage = Outage()
        self.changed = threading.Condition()
        self.waiting: collections.deque[Item] = collections.deque()
        self.threads = self.idle = 0

    def take(self) -> list[Item]:
        """Removes and returns the next batch from `waiting`, which is not empty. Called with the lock held."""
        raise NotImplementedError

    def handle(self, items: list[Item], connection: Connection) -> None:
        """Processes a batch. It must report errors on the affected items instead of raising them."""
        raise NotImplementedError

    def put(self, items: Iterable[Item], *, first: bool = False) -> None:
        """Adds items at the end of the queue, or at its front, and makes sure that a thread handles them."""
        with self.changed:
            if first:
                self.waiting.extendleft(reversed(list(items)))
            else:
                self.waiting.extend(items)
            if self.idle:
                self.changed.notify()
            elif self.waiting and self.threads < self.threads_max:
                self.threads += 1
                try:
                    threading.Thread(target=self._run, name=f"ringwise {type(self).__name__}", daemon=True).start()
                except RuntimeError:  # The interpreter is exiting, so `help_out` must handle the items.
                    self.threads -= 1

    def drain(self) -> list[Item]:
        """Removes and returns all waiting items."""
        with self.changed:
            items = list(self.waiting)
            self.waiting.clear()
            return items

    def flush(self, seconds_max: float) -> bool:
        """Waits until the queue is empty and idle. Returns False if `seconds_max` passes first."""
        until = time.monotonic() + seconds_max
        while True:
            with self.changed:
                if not self.waiting and self.idle == self.threads:
                    return True
            self.help_out()
            if time.monotonic() > until:
                return False
            time.sleep(0.002)

    def help_out(self) -> None:
        """Handles a batch in the calling thread if items are waiting and no background thread could be started."""
        with self.changed:
            items = self.take() if self.waiting and not self.threads else []
        if items:
            with contextlib.closing(Connection(self.service)) as connection:
                self.handle(items, connection)

    def _run(self) -> None:
        _current.queue = self
        connection = Connection(self.service, self.outage)
        try:
            while True:
                with self.changed:
                    if not self._wait():
                        self.threads -= 1
                        return
                    items = self.take()
                if items:
                    self.handle(items, connection)
                    items.clear()  # An idle thread must not keep futures and their results alive.
        finally:
            connection.close()

    def _wait(self) -> bool:
        """Waits for an item. Returns False if none arrives before the idle timeout."""
        until = time.monotonic() + IDLE_SECONDS_MAX
        self.idle += 1
        while not self.waiting and time.monotonic() < until:
            self.changed.wait(until - time.monotonic())
        self.idle -= 1
        return bool(self.waiting)
