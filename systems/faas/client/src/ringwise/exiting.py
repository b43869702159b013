"""Decides how long a program's exit waits for each future, and makes the exit fail if a map has lost calls.

A callback is lost if the program exits first, so the exit waits for it. The exception is a task that will not start
soon, which could keep the program alive for days. A task without a callback loses nothing by outliving the program.
"""

from __future__ import annotations

import sys
import time
from typing import Any

from . import nested
from .futures import TaskFuture
from .inspection import STAGES_MAX
from .status_requests import States

# How long the exit waits for futures without callbacks after `shutdown(wait=False)`.
UNOBSERVED_SECONDS_MAX = 5.0
# The exit does not wait for a task whose delay ends later than this.
DELAY_SECONDS_MAX = 60.0
# How long the exit waits while no worker can take a task. This is long enough for workers to reconnect.
NO_WORKER_SECONDS_MAX = 10.0
# The pause before the next status request, after a task turned out to be worth waiting for.
CHECK_SECONDS = 0.5


def fail_exit() -> None:
    """Makes the program exit with status 120, unless it is a task, whose process belongs to the worker.

    An exit handler cannot set the status, and `os._exit` would skip other handlers and lose buffered writes. However,
    Python exits with 120 after its complete cleanup if the last flush of a standard stream fails; see `sys.exit`.
    """
    if nested.RELAY is None and not isinstance(sys.stderr, _FailsLastFlush):
        sys.stderr = _FailsLastFlush(sys.stderr)


class _FailsLastFlush:
    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            sys.stderr = self._stream
            raise OSError("a map has lost calls")


class ExitPolicy:
    """The state of one exit."""

    def __init__(self, states: States) -> None:
        self.states = states
        self.began_at = time.monotonic()
        self.check_at = self.began_at + CHECK_SECONDS
        self.no_worker_since: float | None = None

    def gives_up(self, future: TaskFuture[Any]) -> bool:
        """Whether the exit should stop waiting for this future now."""
        now = time.monotonic()
        if not future._has_callbacks:
            return now - self.began_at >= UNOBSERVED_SECONDS_MAX
        if now < self.check_at or not future._is_accepted or future.done():
            return False
        if self._is_held_up(str(future._id), now):
            return True
        self.check_at = now + CHECK_SECONDS
        return False

    def _is_held_up(self, task_id: str, now: float) -> bool:
        """Whether the task, or an input that it waits for, has a long delay or has had no worker for too long."""
        for _ in range(STAGES_MAX):
            status = self.states.status(task_id)
            if status.get("starts_at", 0) > time.time() + DELAY_SECONDS_MAX:
                return True
            if not status.get("waiting_for"):
                break
            task_id = status["waiting_for"][0]
        # A task that waits for its function's concurrency or rate limit gets its turn.
        if not status.get("missing") or " limit" in status["missing"]:
            self.no_worker_since = None
            return False
        if self.no_worker_since is None:
            self.no_worker_since = now
        return now - self.no_worker_since >= NO_WORKER_SECONDS_MAX
