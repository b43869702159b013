"""The exceptions of an application, under the names of `celery.exceptions`."""

from __future__ import annotations

import builtins
import concurrent.futures
from typing import Any

from .errors import (
    CeleryError,
    ImproperlyConfigured,
    MaxRetriesExceededError,
    NoServiceError,
    Retry,
    SoftTimeLimitExceeded,
)

__all__ = [
    "CeleryError",
    "ChordError",
    "Ignore",
    "ImproperlyConfigured",
    "MaxRetriesExceededError",
    "NotRegistered",
    "OperationalError",
    "Reject",
    "Retry",
    "SoftTimeLimitExceeded",
    "TaskRevokedError",
    "TimeLimitExceeded",
    "TimeoutError",
    "WorkerLostError",
]

OperationalError = NoServiceError


class TimeoutError(CeleryError, concurrent.futures.TimeoutError):
    """The task has not ended within the `timeout` of `get`."""


class TimeLimitExceeded(builtins.TimeoutError):
    """The worker has killed the task at its `time_limit`."""


class WorkerLostError(RuntimeError):
    """The task's process has ended without a result."""


class TaskRevokedError(CeleryError, concurrent.futures.CancelledError):
    """The task was revoked or cancelled, or has expired."""


class ChordError(CeleryError):
    """The body of a chord has not run, because a task of the header has failed."""


class NotRegistered(CeleryError, KeyError):
    """The application has no task with this name."""


class Ignore(CeleryError):
    """Ends a task without a result and without hooks. Its result keeps the state of the last `update_state`."""

    progress: tuple[str, Any] | None = None


class Reject(Ignore):
    """Like `Ignore`, but with `requeue`, the task runs again at once."""

    def __init__(self, reason: object = None, requeue: bool = False) -> None:
        super().__init__(reason, requeue)
        self.reason, self.requeue = reason, requeue
