"""Waits for a condition. Tests use this module instead of sleeping or polling by themselves."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from support.timeouts import WAIT_SECONDS_MAX

# The pause between two polls doubles from the first value to the second, so that a long wait takes little CPU time.
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.005, 0.05

Value = TypeVar("Value")


def until(
    condition: Callable[[], Value | None],
    what: str | Callable[[], str] = "a condition",
    seconds_max: float = WAIT_SECONDS_MAX,
    ignoring: tuple[type[Exception], ...] = (OSError,),
) -> Value:
    """Polls until the condition returns a true value, and returns that value. An error in `ignoring` counts as false.

    Raises AssertionError after `seconds_max`. If `what` is a function, it is called only then.
    """
    deadline = time.monotonic() + seconds_max
    pause = POLL_SECONDS_MIN
    while True:
        last_error = None
        try:
            if value := condition():
                return value
        except ignoring as error:
            last_error = error
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds_max} s for {what() if callable(what) else what}") from last_error
        time.sleep(pause)
        pause = min(2 * pause, POLL_SECONDS_MAX)


def until_steady(sample: Callable[[], object], seconds: float = 0.5) -> None:
    """Waits until two samples that are taken `seconds` apart are equal."""

    def is_steady() -> bool:
        before = sample()
        time.sleep(seconds)
        return sample() == before

    until(is_steady, "a steady state")
