"""Makes `submit` raise for a function that can neither be copied nor be imported by the workers."""

from __future__ import annotations

import concurrent.futures
import contextlib
from collections.abc import Callable
from typing import Any

from .errors import PicklingError, ServiceError

# If no worker answers in this time, the call is submitted, and its future reports any error.
PROBE_SECONDS_MAX = 5.0


class Probes:
    """Remembers the queues that have been tested, so that a client waits at most once for each."""

    def __init__(self) -> None:
        self.passed: set[object] = set()

    def check(self, queue: str | None, reason: str, submit: Callable[[], concurrent.futures.Future[Any]]) -> None:
        """Runs a task that only loads the function. Raises PicklingError with `reason` if the worker cannot."""
        if queue in self.passed:
            return
        with contextlib.suppress(concurrent.futures.TimeoutError, concurrent.futures.CancelledError, ServiceError):
            error = submit().exception(PROBE_SECONDS_MAX)
            if isinstance(error, PicklingError):
                raise PicklingError(f"{reason}; {str(error).partition(', and cloudpickle')[0]}")
        self.passed.add(queue)
