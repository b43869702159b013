"""The running task: its ID, its retries and its progress, under Celery's names.

A worker, or the eager mode, runs one attempt as follows. The block raises `Retry` if the task has requested a retry.

    with task._attempt(task_id, retries, args, kwargs, on_progress):
        value = task(*args, **kwargs)  # A coroutine must also be awaited within the block.

Workers of any later release use `_attempt`, `_encode_progress`, `soft_time_limit`, `SoftTimeLimitExceeded`, and the
attributes `retry`, `retry.exc` and `retry.countdown` of an attempt.
"""

from __future__ import annotations

import contextvars
import datetime
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from . import app_progress
from .celery_options import CeleryOptions, check_seconds, countdown_of
from .errors import MaxRetriesExceededError, Retry, SoftTimeLimitExceeded


class Request:
    """Describes the running attempt. If the task was called like a plain function, `id` is None."""

    def __init__(
        self,
        id: str | None = None,
        retries: int = 0,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        is_eager: bool = False,
    ) -> None:
        self.id, self.retries, self.args, self.kwargs, self.is_eager = id, retries, args, kwargs or {}, is_eager
        self.called_directly = id is None

    def __repr__(self) -> str:
        return f"<ringwise request {self.id}>"


class Attempt:
    """Makes a task the current one for the duration of a `with` block."""

    def __init__(self, task: RunningTask, request: Request, on_progress: Callable[[str, Any], object]) -> None:
        self.task, self.request, self.on_progress = task, request, on_progress
        self.retry: Retry | None = None
        self.max_retries: int | None = None  # As in Celery, a limit that `retry` has received binds `autoretry_for`.

    def __enter__(self) -> None:
        self.token = _CURRENT.set(self)
        _BY_ID[self.request.id] = self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            # As in Celery, a requested retry happens even if the task has caught the exception.
            if self.retry and self.retry is not error:
                raise self.retry
            if isinstance(error, self.task.autoretry_for) and not isinstance(error, Retry):
                self.task._retry_automatically(error, self.max_retries)
        finally:
            _CURRENT.reset(self.token)
            _BY_ID.pop(self.request.id, None)


_CURRENT: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar("ringwise_attempt", default=None)
# Threads do not inherit context variables, so they find their attempt by its ID.
_BY_ID: dict[str | None, Attempt] = {}


def _current() -> Attempt | None:
    attempt = _CURRENT.get()
    # An asyncio task that has outlived its attempt still has it in its context.
    return attempt if attempt and _BY_ID.get(attempt.request.id) is attempt else None


class RunningTask(CeleryOptions):
    """The methods of a `Task` that its own function uses."""

    MaxRetriesExceededError = MaxRetriesExceededError
    SoftTimeLimitExceeded = SoftTimeLimitExceeded
    _encode_progress = staticmethod(app_progress.encode)
    name: str

    @property
    def request(self) -> Request:
        """The running attempt of this task, with `id`, `retries`, `args`, `kwargs` and `called_directly`."""
        attempt = self._own_attempt()
        return attempt.request if attempt else Request()

    def retry(
        self,
        *,
        exc: BaseException | None = None,
        countdown: float | None = None,
        eta: datetime.datetime | None = None,
        max_retries: int | None = None,
        throw: bool = True,
        **others: Any,
    ) -> Retry:
        """Raises `Retry`, after which the task runs again with the same ID and arguments.

        It runs after `countdown` seconds, at the time `eta`, or else after `default_retry_delay`. If the task has had
        `max_retries` retries, this raises `exc` instead, or MaxRetriesExceededError if there is no `exc`.
        """
        if others:
            raise TypeError(f"retry() cannot change {min(others)}: submit a new task with apply_async() instead")
        countdown = countdown_of(eta, countdown)
        countdown = self.default_retry_delay if countdown is None else max(countdown, 0)
        check_seconds("countdown", countdown)
        attempt = self._own_attempt()
        if attempt is None:
            raise exc or Retry(None, countdown)
        if max_retries is not None:
            attempt.max_retries = max_retries
        limit = self.max_retries if max_retries is None else max_retries
        retries = attempt.request.retries
        if limit is not None and retries >= limit:
            raise exc or MaxRetriesExceededError(f"{self.name}[{attempt.request.id}] has had {retries} retries")
        attempt.retry = Retry(exc, countdown)
        if throw:
            raise attempt.retry
        return attempt.retry

    def update_state(self, task_id: str | None = None, state: str | None = None, meta: Any = None) -> None:
        """Publishes the progress of the running attempt, which callers read as `state` and `info` of its result.

        Only another thread of the task needs to pass `task_id`. The call has no effect in a task that was called like a
        plain function.
        """
        attempt = _BY_ID.get(task_id) if task_id else self._own_attempt()
        if attempt:
            attempt.on_progress(str(state or "RUNNING"), meta)
        elif task_id:
            raise ValueError(f"update_state() cannot change the task {task_id}, which is not running in this process")

    def _attempt(
        self,
        task_id: str,
        retries: int,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        on_progress: Callable[[str, Any], object],
        is_eager: bool = False,
    ) -> Attempt:
        """`on_progress` receives each state and its `meta`."""
        return Attempt(self, Request(task_id, retries, args, kwargs, is_eager), on_progress)

    def _arguments(self, args: tuple[Any, ...]) -> tuple[Any, ...]:
        """Returns the positional arguments of the task's function."""
        return (self, *args) if self.bind else args

    def _own_attempt(self) -> Attempt | None:
        attempt = _current()
        return attempt if attempt and attempt.task.name == self.name else None

    def _retry_automatically(self, error: BaseException, max_retries: int | None) -> None:
        if isinstance(error, self.dont_autoretry_for):
            return
        options = dict(self.retry_kwargs)
        if max_retries is not None:
            options["max_retries"] = max_retries
        if self.retry_backoff:
            seconds = int(min(max(1, int(self.retry_backoff)) << self.request.retries, self.retry_backoff_max))
            options["countdown"] = random.randint(0, seconds) if self.retry_jitter else seconds
        raise self.retry(exc=error, **options)


class CurrentTask:
    """Stands for the task that is running in this thread or coroutine. It is false if there is none."""

    def __bool__(self) -> bool:
        return _current() is not None

    def __getattr__(self, name: str) -> Any:
        attempt = None if name.startswith("_") else _current()
        if attempt is None:
            raise AttributeError(f"current_task has no {name}, because no task is running")
        return getattr(attempt.task, name)


current_task = CurrentTask()
