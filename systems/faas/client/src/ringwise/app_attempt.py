"""One attempt of a task, with its hooks and signals in Celery's order.

A worker, or the eager mode, runs an attempt as follows. The block raises `Retry` if the task has requested a retry.

    with (attempt := task._attempt(task_id, retries, args, kwargs, on_progress)):
        attempt.value = task(*args, **kwargs)  # A coroutine must also be awaited within the block.

Workers of any later release use the attributes `value`, `retry`, `retry.exc`, `retry.countdown`, `retry_payload`,
`soft_time_limit`, `own_time_limit` and `is_expected`.
"""

from __future__ import annotations

import contextvars
import logging
import os
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from . import signals, states
from .app_payload import as_json
from .app_request import Request, announce, confirm
from .errors import Retry
from .exceptions import Ignore, Reject
from .function import class_names

if TYPE_CHECKING:
    from .running import RunningTask


class ExceptionInfo:
    """The argument `einfo` of hooks and signals."""

    def __init__(self, error: BaseException) -> None:
        self.type, self.exception, self.tb = self.exc_info = type(error), error, error.__traceback__

    @property
    def traceback(self) -> str:
        return "".join(traceback.format_exception(*self.exc_info))

    def __str__(self) -> str:
        return self.traceback


class Attempt:
    """Makes a task the current one for the duration of a `with` block."""

    def __init__(self, task: RunningTask, request: Request, on_progress: Callable[[str, Any], object]) -> None:
        self.task, self.request, self._on_progress = task, request, on_progress
        self.value: Any = None
        self.retry: Retry | None = None
        self.retry_payload: bytes | None = None
        self.max_retries: int | None = None  # As in Celery, a limit that `retry` has received binds `autoretry_for`.
        self.is_expected = False  # Whether the exception is no error for the log and for Sentry.
        hard, soft = request._headers.get("timelimit", (None, None))
        self.soft_time_limit = soft or task.soft_time_limit
        # A caller without the task's definition could not give the service its time limit.
        self.own_time_limit = request._headers.get("is_sent_by_name") and not hard and task.time_limit
        self._ignores_result = request._headers.get("ignore_result", task.ignore_result)
        self._progress: tuple[str, Any] | None = None
        self._results = None if request.is_eager else task.app._django_results()

    def __enter__(self) -> None:
        task, request = self.task, self.request
        if "periodic_task_name" in request._headers and not request.retries:  # The service has submitted it.
            confirm(announce(request))
        self._begin()
        try:
            if signals.task_prerun.receivers:
                signals.task_prerun.send(task, task_id=request.id, task=task, args=request.args, kwargs=request.kwargs)
            if "is_sent_by_name" in request._headers:
                self._check_options()
            if self._results and task.track_started:
                self._store(states.STARTED, {"pid": os.getpid(), "hostname": request.hostname})
            task.before_start(request.id, request.args, request.kwargs)
        except BaseException as error:
            self.__exit__(None, error, None)
            raise

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        try:
            self._conclude(error)
        except BaseException as raised:
            error = raised
            raise
        finally:
            self._end(error)

    def report_timeout(self, error: BaseException) -> None:
        """Runs the hooks for an attempt whose process has been killed at its time limit."""
        self._results = None  # The task may have run again since, which `DjangoResults.store_lost` allows for.
        self._begin()
        self._end(error)

    def update_state(self, state: str, meta: Any) -> None:
        self._on_progress(state, meta)
        self._progress = state, meta
        if self._results:
            self._results.store(self.request, state, meta)

    def _begin(self) -> None:
        self._token, self._begun = _CURRENT.set(self), time.monotonic()
        BY_ID[self.request.id] = self

    def _end(self, error: BaseException | None) -> None:
        try:
            self._report(error)
        finally:
            _CURRENT.reset(self._token)
            BY_ID.pop(self.request.id, None)

    def _check_options(self) -> None:
        lost = {"rate_limit": self.task.rate_limit, **self.task._own_options}
        if names := [name for name, value in lost.items() if value and name not in self.request.is_sent_by_name]:
            raise TypeError(
                f"{self.task.name} has the option {names[0]}, which its caller must give to the service: pass it to "
                "send_task(), or import the task's module in the caller"
            )

    def _conclude(self, error: BaseException | None) -> None:
        """Completes the outcome of the task's function, or raises the exception that replaces it."""
        if isinstance(error, Reject) and error.requeue:
            self.retry = Retry(None, 0)
        # As in Celery, a requested retry happens even if the task has caught the exception.
        if self.retry and self.retry is not error:
            raise self.retry
        if isinstance(error, Ignore):
            error.progress = self._progress
        elif isinstance(error, self.task.autoretry_for) and not isinstance(error, Retry):
            self.task._retry_automatically(error, self.max_retries)
        elif error is None:
            self._store(states.SUCCESS, self.value)

    def _report(self, error: BaseException | None) -> None:
        task, request = self.task, self.request
        call = request.id, request.args, request.kwargs
        value: Any = error
        if error is None:
            state, value = states.SUCCESS, self.value
            _guarded(task.on_success, value, *call)
            signals.task_success.send(task, result=value, runtime=time.monotonic() - self._begun)
            if self._ignores_result and not request.is_eager:
                self.value = None
            elif task.app.conf.result_serializer == "json" and not request.is_eager:
                self.value = as_json(value)
        elif isinstance(error, Ignore):
            state, self.is_expected = states.REJECTED if isinstance(error, Reject) else states.IGNORED, True
        elif self.retry or task._service_retries(request.retries, error):
            state, info = states.RETRY, ExceptionInfo(error)
            self.is_expected = bool(self.retry) and task.app._is_celery
            cause = self.retry.exc if self.retry else error
            _guarded(self._store, state, cause or error, info)
            _guarded(task.on_retry, cause, *call, info)
            signals.task_retry.send(task, request=request, reason=error, einfo=info)
        else:
            state, info, self.is_expected = states.FAILURE, ExceptionInfo(error), isinstance(error, task.throws)
            _guarded(self._store, state, error, info)
            _guarded(task.on_failure, error, *call, info)
            failure = {"exception": error, "traceback": info.tb, "einfo": info}
            signals.task_failure.send(task, task_id=request.id, args=request.args, kwargs=request.kwargs, **failure)
        if state in states.READY_STATES:
            _guarded(task.after_return, state, value, *call, None)
        if signals.task_postrun.receivers:
            ending = {"args": request.args, "kwargs": request.kwargs, "retval": value, "state": state}
            signals.task_postrun.send(task, task_id=request.id, task=task, **ending)

    def _store(self, state: str, value: Any, info: ExceptionInfo | None = None) -> None:
        if self._results and (not self._ignores_result or (info and self.task.store_errors_even_if_ignored)):
            self._results.store(self.request, state, value, info.traceback if info else None)


_CURRENT: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar("ringwise_attempt", default=None)
# Threads do not inherit context variables, so they find their attempt by its ID.
BY_ID: dict[str | None, Attempt] = {}


def current() -> Attempt | None:
    attempt = _CURRENT.get()
    # An asyncio task that has outlived its attempt still has it in its context.
    return attempt if attempt and BY_ID.get(attempt.request.id) is attempt else None


def matches(error: BaseException, included: Any, excluded: Any) -> bool:
    """Applies `retry_on` and `dont_retry_on` as the service does in `functions/retry_filter.rs`."""
    names = {f"{kind.__module__}.{kind.__qualname__}" for kind in type(error).__mro__}
    names |= {name.rpartition(".")[2] for name in names}
    is_included = included is None or not names.isdisjoint(class_names(included))
    return is_included and names.isdisjoint(class_names(excluded))


def _guarded(hook: Callable[..., object], *args: Any) -> None:
    """Calls a hook whose exception must not replace the task's outcome. The eager mode raises it, for the tests."""
    try:
        hook(*args)
    except Exception:
        if (attempt := current()) and attempt.request.is_eager:
            raise
        logging.getLogger("ringwise.task").exception("The hook %r failed", hook)
