"""The options and settings with Celery's names. Each has Celery's meaning, or is refused with advice on what to use."""

from __future__ import annotations

import datetime
import time
from collections.abc import Mapping
from typing import Any

SECONDS_MAX = 365 * 24 * 3600
# Unless a task has its own `timeout`, it has this long to clean up after its soft time limit.
CLEAN_UP_SECONDS = 60

# These options describe what the service always does, so only the value True is accepted.
ALWAYS_TRUE = {
    "acks_late": "a task always runs again if its worker is lost, so make it idempotent",
    "reject_on_worker_lost": "a task always runs again if its worker is lost, up to the service's --max-attempts",
    "track_started": "a started task always has the state RUNNING",
}
REPLACEMENTS = {
    "base": "use @app.around_task for code that surrounds every task",
    "compression": "compress large arguments yourself",
    "exchange": "use queue=",
    "expires": "pass the deadline as an argument, and check it in the task",
    "headers": "pass the values as arguments",
    "ignore_result": "remove it, and return None if the result is not needed",
    "link": "let the task submit the next one",
    "link_error": "catch the exception in the task, and submit the other task there",
    "retry": "use App(outage_timeout=...)",
    "retry_policy": "use App(outage_timeout=...)",
    "routing_key": "use queue=",
    "serializer": "remove it, because arguments and results are always pickled",
    "throws": "add a filter to the logger ringwise.task, and use Sentry's ignore_errors",
}


class CeleryOptions:
    """The options that the worker applies, with Celery's defaults. They belong to the definition of a task."""

    bind: bool = False
    """Whether the function receives the task as its first argument."""
    max_retries: int | None = 3
    """The limit for `retry` and `autoretry_for`, or None for no limit. It causes no retry by itself."""
    default_retry_delay: float = 180
    """The delay of `retry` and `autoretry_for`, in seconds."""
    autoretry_for: tuple[type[BaseException], ...] = ()
    """The exception classes after which `retry` is called."""
    dont_autoretry_for: tuple[type[BaseException], ...] = ()
    """The exception classes that are excluded from `autoretry_for`."""
    retry_kwargs: Mapping[str, Any] = {}
    """The arguments with which `autoretry_for` calls `retry`."""
    retry_backoff: float = False
    """The first delay of `autoretry_for`, in whole seconds, which then doubles. True means one second."""
    retry_backoff_max: float = 600
    """The longest delay of `retry_backoff`, in seconds."""
    retry_jitter: bool = True
    """Whether each delay of `retry_backoff` is replaced with a random one that is at most as long."""
    soft_time_limit: float | None = None
    """The number of seconds after which SoftTimeLimitExceeded is raised in the task."""

    def _define(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Takes the options of this class out of those of `@app.task`, and returns the others."""
        own = {name: value for name, value in options.items() if name in DEFINITION}
        others = self._translate({name: value for name, value in options.items() if name not in own})
        celery = own.keys() & {"max_retries", "default_retry_delay", "autoretry_for"}
        if celery and (ours := others.keys() & {"retries", "retry_delay", "retry_on", "dont_retry_on"}):
            raise TypeError(
                f"{min(celery)} cannot be combined with {min(ours)}: use either max_retries, default_retry_delay and "
                "autoretry_for, or retries, retry_delay and retry_on"
            )
        vars(self).update(own)
        if self.bind or self.autoretry_for:
            # A task has copies of its function's attributes, and tenacity's `retry` would hide the method.
            vars(self).pop("retry", None)
        self.autoretry_for = _classes("autoretry_for", self.autoretry_for)
        self.dont_autoretry_for = _classes("dont_autoretry_for", self.dont_autoretry_for)
        for name in ("default_retry_delay", "retry_backoff", "retry_backoff_max"):
            check_seconds(name, getattr(self, name))
        if not isinstance(self.max_retries, (int, type(None))):
            raise TypeError(f"max_retries must be an integer or None, not {self.max_retries!r}")
        if self.soft_time_limit:
            check_seconds("soft_time_limit", self.soft_time_limit)
            if others.get("timeout") is None:
                others["timeout"] = self.soft_time_limit + CLEAN_UP_SECONDS
        return others

    def _translate(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the options of a call under the names of `TaskOptions`."""
        found = {}
        for name, value in options.items():
            if name in DEFINITION:
                raise TypeError(f"{name} cannot be set for one call: pass it to @app.task")
            if name in REPLACEMENTS:
                raise TypeError(f"a task has no option {name}: {REPLACEMENTS[name]}")
            if name not in ALWAYS_TRUE:
                found["timeout" if name == "time_limit" else name] = value
            elif not value:
                raise ValueError(f"{name} cannot be turned off: {ALWAYS_TRUE[name]}")
        if "time_limit" in options and "timeout" in options:
            raise TypeError("time_limit is another name for timeout: pass only one of them")
        if self.soft_time_limit and found.get("timeout") and found["timeout"] < self.soft_time_limit:
            raise ValueError("soft_time_limit must not exceed time_limit or timeout")
        return found


DEFINITION = frozenset(CeleryOptions.__annotations__)


def countdown_of(eta: datetime.datetime | None, countdown: float | None) -> float | None:
    if eta is None:
        return countdown
    if countdown is not None:
        raise ValueError("eta cannot be combined with countdown: pass only one of them")
    if eta.utcoffset() is None:
        raise ValueError("eta needs a time zone: use eta.replace(tzinfo=...), or eta.astimezone() for local time")
    return eta.timestamp() - time.time()


def check_seconds(name: str, value: object) -> None:
    if not isinstance(value, (int, float)) or not 0 <= value <= SECONDS_MAX:
        raise ValueError(f"{name} must be a number of seconds from 0 to {SECONDS_MAX}, not {value!r}")


def _classes(name: str, given: Any) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, (tuple, list, set, frozenset)) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in classes):
        raise TypeError(f"{name} takes a tuple of exception classes, not {given!r}")
    return classes
