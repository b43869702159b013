"""The handle of a task that an `App` has submitted."""

from __future__ import annotations

import concurrent.futures
import math
import pickle
import time
import uuid
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar, cast

from . import app_control, app_current, app_progress, data, exceptions, inspection, states, task_ids
from .celery_options import refuse_attribute
from .connection import LOG, deadline, request_deadline, sentence
from .errors import NotFoundError, RemoteError, ServiceError, TokenError
from .exceptions import ChordError, Ignore, TaskRevokedError, TimeLimitExceeded, WorkerLostError
from .outcomes import ENDED
from .pickling import loaded, remote_exception
from .states import State

if TYPE_CHECKING:
    from .app import App

T = TypeVar("T")

# The duration of one long poll.
WAIT_SECONDS_MAX = 3.0
# The UUID version of the IDs of applications' functions. See apps.rs of the service.
APP_VERSION = 8

_RENAMED: dict[type, type[Exception]] = {
    TimeoutError: TimeLimitExceeded,
    concurrent.futures.CancelledError: TaskRevokedError,
}


class Snapshot(NamedTuple):
    """What is known about a task at one time."""

    state: str
    word: str
    """The state in the words of the REST API."""
    value: Any = None
    traceback: str | None = None
    ignored: Ignore | None = None


def failure(error: BaseException, traceback: str | None) -> Snapshot:
    """Describes a task that has ended with an exception."""
    if isinstance(error, Ignore):
        state, meta = error.progress or (states.PENDING, None)
        return Snapshot(state, "COMPLETED" if state == states.SUCCESS else "FAILED", meta, ignored=error)
    return Snapshot(
        states.REVOKED if isinstance(error, TaskRevokedError) else states.FAILURE, "FAILED", error, traceback
    )


def _chord_error(task_id: str, cause: BaseException) -> BaseException:
    """Celery raises either ChordError or the exception of the header's task, so this exception is both if possible."""
    message = f"Dependency {task_id} raised {cause!r}"
    try:
        methods = {"__init__": BaseException.__init__, "__str__": BaseException.__str__}
        error: BaseException = type("ChordError", (ChordError, type(cause)), methods)(message)
        vars(error).update(vars(cause))
    except TypeError:
        error = ChordError(message)
    error.__cause__ = cause
    return error


class TaskResult(Generic[T]):
    """A stored task, as Celery's `AsyncResult`. It runs whether or not this object is kept.

    The methods raise NoServiceError after an outage, and NotFoundError if the task does not exist or has expired. Only
    for a handle that was made with `AsyncResult(id)`, such a task is PENDING instead.
    """

    parent: Any = None
    """In a chain, the handle of the previous step."""
    ignored = False
    """Whether the task has `ignore_result`, so that `get` returns None at once."""
    _follows_group = False
    _may_be_unknown = True
    # Whether the task is known to belong to an application. The result of a sandboxed task is never unpickled.
    _is_verified = False

    def __init__(self, id: str | uuid.UUID, backend: object = None, app: App | None = None) -> None:
        self.id = self.task_id = task_ids.parse(id)
        self.app = app or app_current.get("AsyncResult")
        self._connections, self._outage_timeout = self.app._connections, self.app._outage_timeout

    @classmethod
    def _of_call(cls, app: App, task_id: str, is_verified: bool) -> TaskResult[T]:
        result = cls.__new__(cls)
        result.id = result.task_id = task_id
        result.app, result._connections, result._outage_timeout = app, app._connections, app._outage_timeout
        result._is_verified, result._may_be_unknown = is_verified, False
        return result

    def __repr__(self) -> str:
        return f"<ringwise.TaskResult {self.id}>"

    def __str__(self) -> str:
        return self.id

    def __eq__(self, other: object) -> bool:
        return self.id == (other.id if isinstance(other, TaskResult) else other)

    def __hash__(self) -> int:
        return hash(self.id)

    def as_tuple(self) -> tuple[Any, ...]:
        """Returns the handle in the form that `result_from_tuple` reads. A task of `Celery` can also return a handle."""
        parent = self.parent.as_tuple() if isinstance(self.parent, TaskResult) else None
        return (self.id, parent), None

    __json__ = as_tuple

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("a TaskResult cannot be pickled: pass its id")

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name):
            if hasattr(type(self), name):  # A property has raised AttributeError.
                return object.__getattribute__(self, name)
            refuse_attribute("a result", name)

    @property
    def state(self) -> State:
        """Celery's word for the state, or the state that the running task has passed to `update_state`.

        It also equals the word of the REST API: QUEUED, RUNNING, COMPLETED or FAILED. Calling it, as in
        `result.status()`, returns the response of `GET /status/ID`, whose field `missing` explains why a task waits.
        """
        now = self._snapshot(needs_value=False)
        return State.of(now.state, now.word, self._details)

    status = state

    @property
    def info(self) -> Any:
        """The result or the exception of a task that has ended, the `meta` of `update_state`, or else None."""
        return self._snapshot(needs_value=True).value

    result = info

    @property
    def traceback(self) -> str | None:
        """The traceback of a failed task as text. It is None unless the task has failed with an exception."""
        return self._snapshot(needs_value=False).traceback

    @property
    def name(self) -> str:
        """The name of the task's function."""
        return str(self._details()["function"])

    def ready(self) -> bool:
        """Whether the task has ended."""
        return self.state in states.READY_STATES

    def successful(self) -> bool:
        """Whether the task has returned a result."""
        return self.state == states.SUCCESS

    def failed(self) -> bool:
        """Whether the task has failed for good, or was cancelled."""
        return self.state in (states.FAILURE, states.REVOKED)

    def get(
        self,
        timeout: float | None = None,
        propagate: bool = True,
        interval: float = 0,
        disable_sync_subtasks: bool = True,
        on_message: None = None,
    ) -> T:
        """Waits for the task, even through an outage of a minute, and returns its result or raises its exception.

        Without `propagate`, it returns the exception. It raises `concurrent.futures.TimeoutError` after `timeout`
        seconds, and leaves the task alone. `interval` and `disable_sync_subtasks` have no effect.
        """
        if on_message is not None:
            raise TypeError("get() has no on_message: read the attributes state and info while the task runs")
        if self.ignored:
            return cast(T, None)
        end = self._end(timeout)
        if propagate and end.word == "FAILED":
            raise end.ignored or end.value
        return cast(T, end.value)

    wait = get

    def maybe_throw(self) -> None:
        """Raises the exception of a task that has failed."""
        if self.failed():
            self.get()

    def revoke(self, *, terminate: bool = False, signal: object = None, wait: bool = False, timeout: float = 0) -> None:
        """Cancels the task. If it is running, it may finish but is not retried, unless `terminate` kills it.

        The call always waits until the service has stored the revocation, so `wait` and `timeout` have no effect.
        """
        app_control.revoke(self._connections, self._outage_timeout, [self.id], terminate, signal)

    def cancel(self) -> bool:
        """Cancels the task, and kills its process if it is running. Returns False if the task has already ended."""
        seconds = self._outage_timeout
        with self._connections.borrow() as connection:
            status, answer = connection.ask("DELETE", f"/task/{self.id}", away_max=seconds, answer_min=seconds)
        if status not in (200, 409):
            raise (NotFoundError if status == 404 else ServiceError)(sentence(status, answer))
        return status == 200

    def _details(self) -> dict[str, Any]:
        return self._status(away_max=self._outage_timeout, answer_min=self._outage_timeout)

    def _snapshot(self, needs_value: bool) -> Snapshot:
        """Without `needs_value`, the result of a successful task is not downloaded."""
        if self.app._is_eager():
            eager = self.app._eager.results.get(self.id)
            return eager._snapshot(needs_value) if eager else Snapshot(states.PENDING, "")
        try:
            status = self._details()
        except NotFoundError:
            if (found := self._stored_by_django()) or self._may_be_unknown or self.ignored:
                return found or Snapshot(states.PENDING, "")
            raise
        word = status["status"]
        task = self.app.tasks.get(status["function"])
        if self.ignored or (word == "COMPLETED" and not needs_value):
            return Snapshot(states.PENDING, "") if self.ignored else Snapshot(states.SUCCESS, word)
        untracked = Snapshot(states.RETRY if status.get("retries") else states.PENDING, word)
        if status.get("retries") and status.get("last_error"):
            untracked = untracked._replace(value=RemoteError(status["last_error"]))
        if word == "QUEUED":
            return untracked
        is_tracked = task.track_started if task else self.app.conf.task_track_started
        running = Snapshot(states.STARTED, word) if is_tracked else untracked
        try:
            if word in ENDED:
                return self._outcome(self._wait(math.inf))
            state, meta = self._progress()
        except TokenError:  # A read-only token can read neither the progress nor the exception.
            if needs_value:
                raise
            return Snapshot(states.FAILURE, word) if word in ENDED else running
        if state in ENDED and self._details()["status"] in ENDED:
            return self._snapshot(needs_value)
        if state in ("QUEUED", "RUNNING"):
            return running if meta is None else running._replace(value=meta)
        return Snapshot(state, state, meta)

    def _end(self, timeout: float | None) -> Snapshot:
        if self.app._is_eager():
            return self.app.result(self.id)._end(timeout)
        try:
            if timeout is None:
                return self._outcome(self._wait(math.inf))
            with deadline(request_deadline(timeout)):
                return self._outcome(self._wait(time.monotonic() + timeout))
        except NotFoundError:
            if found := self._stored_by_django():
                return found
            raise

    def _outcome(self, report: dict[str, Any]) -> Snapshot:
        if report["status"] != "FAILED":
            return Snapshot(states.SUCCESS, "COMPLETED", loaded(report["result"], self._large_parts(report)))
        traceback = report.get("traceback")
        error = remote_exception(report["result"], [], report.get("error") or "", traceback or "")
        if not traceback:  # The service or the worker has ended the task.
            is_lost = getattr(error, "_ringwise_failure", "") == "broken"
            kind = WorkerLostError if is_lost else _RENAMED.get(type(error))
            error = kind(*error.args) if kind else error
        if self._follows_group and "cause" in report:
            error = _chord_error(report["cause"], error)
        return failure(error, traceback)

    def _large_parts(self, report: dict[str, Any]) -> list[bytearray]:
        if "data" not in report:
            return []
        with self._connections.borrow() as connection:
            return data.download(report["data"], connection)

    def _stored_by_django(self) -> Snapshot | None:
        """Returns the outcome of a task that the service no longer has, if the result backend django-db has it."""
        results = self.app._django_results()
        row = results.find(self.id) if results else None
        if not row or row["status"] not in states.READY_STATES:
            return None
        word = "COMPLETED" if row["status"] == states.SUCCESS else "FAILED"
        return Snapshot(row["status"], word, row["result"], row["traceback"])

    def _progress(self) -> tuple[str, Any]:
        """Returns the state and `meta` of a task that `_status` has verified."""
        seconds = self._outage_timeout
        with self._connections.borrow() as connection:
            answer = inspection.get(connection, f"/output/{self.id}", away_max=seconds, answer_min=seconds)
        progress = app_progress.decode(answer["output"]) if answer["status"] == "RUNNING" else None
        return progress or (answer["status"], None)

    def _status(self, **how: float) -> dict[str, Any]:
        with self._connections.borrow() as connection:
            status = inspection.get(connection, f"/status/{self.id}", **how)
        if uuid.UUID(status["function_id"]).version != APP_VERSION:
            raise NotFoundError(f"the task {self.id} does not belong to an application")
        self._is_verified = True
        return status

    def _wait(self, until: float) -> dict[str, Any]:
        if not self._is_verified:
            self._status()
        reason = None
        while True:
            wait = max(0.0, min(until - time.monotonic(), WAIT_SECONDS_MAX))
            with self._connections.borrow() as connection:
                status, answer = connection.exchange("GET", f"/result/{self.id}?wait={wait:.3f}&raw=true", wait=wait)
                if status == 200 and answer.startswith(pickle.PROTO):
                    return {"status": "COMPLETED", "result": answer}
                report = connection.parsed(status, answer)
            if not isinstance(report, dict) or "status" not in report:
                raise (NotFoundError if status == 404 else ServiceError)(sentence(status, report))
            if report["status"] in ENDED:
                return report
            if time.monotonic() >= until:
                raise exceptions.TimeoutError(f"the task {self.id} is still {report['status']}")
            if not reason and (reason := self._status().get("missing")):
                LOG.warning("task %s is waiting: %s", self.id, reason)
