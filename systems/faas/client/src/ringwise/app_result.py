"""The handle of a task that an `App` has submitted."""

from __future__ import annotations

import concurrent.futures
import math
import time
import uuid
from typing import Any, Generic, TypeVar, cast

from . import app_progress, inspection
from .app_connections import Connections
from .connection import LOG, deadline, request_deadline, sentence
from .errors import NotFoundError, ServiceError, TokenError
from .outcomes import ENDED
from .pickling import loaded, remote_exception

T = TypeVar("T")

# The duration of one long poll.
WAIT_SECONDS_MAX = 3.0
# The UUID version of the IDs of applications' functions. See apps.rs of the service.
APP_VERSION = 8


class TaskResult(Generic[T]):
    """A stored task. It runs whether or not this object is kept, and only the methods below cause requests.

    They raise NotFoundError if the task does not exist or has expired, and NoServiceError after an outage.
    """

    def __init__(self, task_id: str, connections: Connections, outage_timeout: float, is_verified: bool) -> None:
        self.id = self.task_id = task_id
        self._connections, self._outage_timeout = connections, outage_timeout
        # Whether the task is known to belong to an application. The result of a sandboxed task is never unpickled.
        self._is_verified = is_verified

    def __repr__(self) -> str:
        return f"<ringwise.TaskResult {self.id}>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("a TaskResult cannot be pickled: pass its id")

    def status(self) -> dict[str, Any]:
        """Returns the response of `GET /status/ID`. Its field `missing` explains why a task waits."""
        return self._status(away_max=self._outage_timeout, answer_min=self._outage_timeout)

    @property
    def state(self) -> str:
        """QUEUED, RUNNING, COMPLETED or FAILED, or the state that the running task has passed to `update_state`."""
        status = str(self.status()["status"])
        try:
            return self._progress()[0] if status == "RUNNING" else status
        except TokenError:  # A read-only token cannot read the progress.
            return status

    @property
    def info(self) -> Any:
        """The `meta` that the running task has passed to `update_state`, or else None.

        Once the task has ended, this is its result or its exception.
        """
        status = self.status()["status"]
        if status == "RUNNING":
            status, meta = self._progress()
            if status not in ENDED or not self.ready():
                return meta
        return self._outcome(self._wait(math.inf)) if status in ENDED else None

    def ready(self) -> bool:
        """Whether the task has completed or failed."""
        return self.status()["status"] in ENDED

    def successful(self) -> bool:
        """Whether the task has completed."""
        return bool(self.status()["status"] == "COMPLETED")

    def failed(self) -> bool:
        """Whether the task has failed for good, or was cancelled."""
        return bool(self.status()["status"] == "FAILED")

    @property
    def traceback(self) -> str | None:
        """The traceback of a failed task as text. It is None unless the task has failed with an exception."""
        return self._wait(math.inf).get("traceback") if self.failed() else None

    def get(self, timeout: float | None = None) -> T:
        """Waits for the task, even through an outage of a minute, and returns its result or raises its exception.

        Raises `concurrent.futures.TimeoutError` after `timeout` seconds, and leaves the task alone.
        """
        if timeout is None:
            report = self._wait(math.inf)
        else:
            with deadline(request_deadline(timeout)):
                report = self._wait(time.monotonic() + timeout)
        if report["status"] == "FAILED":
            raise self._outcome(report)
        return cast(T, self._outcome(report))

    result = get

    def cancel(self) -> bool:
        """Cancels the task, and kills its process if it is running. Returns False if the task has already ended."""
        seconds = self._outage_timeout
        with self._connections.borrow() as connection:
            status, answer = connection.ask("DELETE", f"/task/{self.id}", away_max=seconds, answer_min=seconds)
        if status not in (200, 409):
            raise (NotFoundError if status == 404 else ServiceError)(sentence(status, answer))
        return status == 200

    def _outcome(self, report: dict[str, Any]) -> Any:
        if report["status"] == "FAILED":
            return remote_exception(report["result"], [], report.get("error") or "", report.get("traceback") or "")
        return loaded(report["result"], [])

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
                status, report = connection.ask("GET", f"/result/{self.id}?wait={wait:.3f}", wait=wait)
            if not isinstance(report, dict) or "status" not in report:
                raise (NotFoundError if status == 404 else ServiceError)(sentence(status, report))
            if report["status"] in ENDED:
                return report
            if time.monotonic() >= until:
                raise concurrent.futures.TimeoutError(f"the task {self.id} is still {report['status']}")
            if not reason and (reason := self._status().get("missing")):
                LOG.warning("task %s is waiting: %s", self.id, reason)
