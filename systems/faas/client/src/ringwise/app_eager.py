"""The eager mode: runs a task in the calling process as a worker would, but without a service, delays and time limits."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import importlib
import inspect
import logging
import os
import pickle
import sys
import traceback
from collections.abc import Iterator
from typing import Any, TypeVar

from . import app_progress, exceptions, states
from .app_attempt import Attempt
from .app_result import Snapshot, TaskResult, failure
from .app_settings import django_settings
from .errors import Retry

T = TypeVar("T")

# `App.result` finds this many of the latest results.
RESULTS_MAX = 10_000
# Retries have no delay here, so a task with `max_retries=None` would otherwise hang its test.
RETRIES_MAX = 1000

_WORDS = {"1": True, "true": True, "yes": True, "on": True, "0": False, "false": False, "no": False, "off": False}


def is_on(value: bool | None, name: str) -> bool:
    """Returns `value`, or else Django's setting `name`, or else the environment variable `name`."""
    found: object = value
    if found is None:
        found = getattr(django_settings(), name, None)
    if found is None:
        found = os.environ.get(name)
    if not found or not isinstance(found, str):
        return bool(found)
    if found.lower() not in _WORDS:
        raise ValueError(f"{name} must be true or false, not {found!r}")
    return _WORDS[found.lower()]


class EagerResult(TaskResult[T]):
    """The result of a task that has run in this process."""

    def __init__(self, task_id: str) -> None:
        self.id = self.task_id = task_id
        self.error: BaseException | None = None
        self.pickled: bytes | None = None
        self.attempts = 0
        self.progress: list[tuple[str, Any]] = []
        """The `state` and `meta` of each call of `update_state`."""

    def revoke(self, **_: Any) -> None:
        """Does nothing, because the task has run."""

    def cancel(self) -> bool:
        return False

    def _details(self) -> dict[str, Any]:
        return {"task_id": self.id, "status": self._snapshot(False).word, "attempts": self.attempts}

    def _snapshot(self, needs_value: bool) -> Snapshot:
        if (error := self.error) is not None:
            return failure(error, "".join(traceback.format_exception(type(error), error, error.__traceback__)))
        if self.pickled is not None:
            return Snapshot(states.SUCCESS, "COMPLETED", pickle.loads(self.pickled) if needs_value else None)
        state, meta = self.progress[-1] if self.progress else (states.STARTED, None)
        return Snapshot(state, "RUNNING", meta)

    def _end(self, timeout: float | None) -> Snapshot:
        if self.error is None and self.pickled is None:
            raise exceptions.TimeoutError(f"the task {self.id} is still RUNNING")
        return self._snapshot(True)

    def _on_progress(self, state: str, meta: Any) -> None:
        self.progress.append(app_progress.decode(app_progress.encode(state, meta).decode()) or (state, meta))


class EagerWorker:
    """Stands in for the service and the worker of one `App`."""

    def __init__(self) -> None:
        self.results: dict[str, EagerResult[Any]] = {}
        self.pid = self.hooks_run = 0
        # As in a worker's process, coroutines share a loop. A task that starts while that loop is in use gets another.
        self.idle_loops: list[asyncio.AbstractEventLoop] = []

    def __del__(self) -> None:
        for loop in self.idle_loops:
            loop.close()

    def run(self, app: Any, task: Any, task_id: str, payload: bytes) -> EagerResult[Any]:
        """Runs a task with its retries, unless `task_id` has already run."""
        result: EagerResult[Any] = EagerResult(task_id)
        if (known := self.results.setdefault(task_id, result)) is not result:
            return known
        if len(self.results) > RESULTS_MAX:
            self.results.pop(next(iter(self.results)), None)
        if _is_in_event_loop():  # Neither another loop nor Django's synchronous queries could run in this thread.
            with concurrent.futures.ThreadPoolExecutor(1) as thread:
                thread.submit(self._run, app, task, payload, result).result()
        else:
            self._run(app, task, payload, result)
        return result

    def _run(self, app: Any, task: Any, payload: bytes, result: EagerResult[Any]) -> None:
        self._start_process(app)
        for retries in range(RETRIES_MAX + 1):
            result.attempts += 1
            error, attempt = self._attempt(app, task, payload, result)
            retry = attempt.retry if attempt else None
            if error is None and retry is None:
                return
            _log(task.name, result.id, None if attempt and attempt.is_expected else error, retry)
            if error is not None and retry is None and not task._service_retries(retries, error):
                result.error = error
                return
            payload = attempt and attempt.retry_payload or payload
        result.error = RuntimeError(f"{task.name} was retried {RETRIES_MAX} times, which is the eager mode's limit")

    def _start_process(self, app: Any) -> None:
        """Runs the hooks of `on_process_start` that have not run in this process."""
        if self.pid != os.getpid():
            self.pid, self.idle_loops = os.getpid(), []
            self.hooks_run = len(app.process_hooks) if "ringwise_slot" in sys.modules else 0
        while self.hooks_run < len(app.process_hooks):
            self.hooks_run += 1  # The hook may itself submit a task.
            try:
                self._finished(app.process_hooks[self.hooks_run - 1]())
            except BaseException:
                self.hooks_run -= 1
                raise

    def _attempt(
        self, app: Any, task: Any, payload: bytes, result: EagerResult[Any]
    ) -> tuple[BaseException | None, Attempt | None]:
        """Stores the value of a successful attempt. Returns the exception of another, and the attempt."""
        value = attempt = error = None
        try:
            with contextlib.ExitStack() as contexts:
                contexts.enter_context(_variables(FAAS_TASK_ID=result.id, FAAS_ATTEMPT=str(result.attempts)))
                for context in app.task_contexts:
                    # A worker adds a context that closes Django's connections, which the calling task is still using.
                    if not getattr(context, "__module__", "").startswith("ringwise_slot."):
                        contexts.enter_context(context())
                args, kwargs = _loaded_arguments(payload)
                attempt = task._attempt(result.id, result.attempts - 1, args, kwargs, result._on_progress, True)
                contexts.enter_context(attempt)
                value = attempt.value = self._finished(task(*attempt.request.args, **attempt.request.kwargs))
            if not (attempt and attempt.retry):  # One of the contexts may have suppressed the request.
                result.pickled = _pickled_result(value)
        except (Exception, SystemExit, asyncio.CancelledError) as raised:  # noqa: BLE001
            error = raised
        retry = attempt.retry if attempt else None
        return (retry.exc or retry.__context__) if retry and error in (retry, None) else error, attempt

    def _finished(self, value: Any) -> Any:
        """Runs a coroutine or generator to its end."""
        if inspect.isgenerator(value):
            return list(value)
        if inspect.isasyncgen(value):
            value = _items(value)
        if not inspect.iscoroutine(value):
            return value
        if "django.db" in sys.modules:  # Queries must run in this thread, whose connection has the test's transaction.
            return importlib.import_module("asgiref.sync").async_to_sync(_awaited)(value)
        try:
            loop = self.idle_loops.pop()
        except IndexError:
            loop = asyncio.new_event_loop()
        try:
            return loop.run_until_complete(value)
        finally:
            self.idle_loops.append(loop)


async def _awaited(coroutine: Any) -> Any:
    return await coroutine


async def _items(values: Any) -> list[Any]:
    return [value async for value in values]


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


@contextlib.contextmanager
def _variables(**values: str) -> Iterator[None]:
    before = {name: os.environ[name] for name in values if name in os.environ}
    os.environ.update(values)
    try:
        yield
    finally:
        for name in values:
            os.environ.pop(name, None)
        os.environ.update(before)


def _log(name: str, task_id: str, error: BaseException | None, retry: Retry | None) -> None:
    """Writes the same record as the worker's `app_log.py`."""
    logger, extra = logging.getLogger("ringwise.task"), {"task_name": name, "task_id": task_id}
    event = f"is retried in {retry.countdown:g} s" if retry else "failed"
    if error is None:
        logger.info("Task %s[%s] %s", name, task_id, event, extra=extra)
    else:
        message = f"{type(error).__name__}: {error}"
        logger.error("Task %s[%s] %s: %s", name, task_id, event, message, exc_info=error, extra=extra)


def _loaded_arguments(payload: bytes) -> Any:
    try:
        return pickle.loads(payload)
    except Exception as error:
        raise RuntimeError(f"the arguments cannot be loaded: {error}") from error


def _pickled_result(value: Any) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception as error:
        raise RuntimeError(f"the result, of type {type(value).__name__}, cannot be pickled: {error}") from error
