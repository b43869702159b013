"""Requests about one task: whether it exists, its status, why it waits, and its output."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator
from typing import Any

from . import task_ids
from .addresses import Service
from .connection import LOG, PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX, Connection, sentence, sleep
from .errors import NotFoundError, ServiceError
from .futures import TaskFuture
from .outcomes import ENDED, INLINE_BYTES_MAX

# The duration of a long poll for output.
OUTPUT_WAIT_SECONDS = 3.0
# At most every `CHECK_SECONDS_MIN`, the client checks why a task is waiting. It repeats a warning with the same reason
# at most every `REPEAT_SECONDS_MIN`.
CHECK_SECONDS_MIN, REPEAT_SECONDS_MIN = 2.0, 60.0
# A task may wait for the result of another task, which may itself be waiting. To find a task that no worker can take,
# the client follows such a chain for at most this many tasks.
STAGES_MAX = 10


def get(connection: Connection, path: str, **how: Any) -> dict[str, Any]:
    """Returns the JSON object at `path`. Raises NotFoundError or ServiceError if the service refuses the request."""
    status, answer = connection.ask("GET", path, **how)
    if status != 200 or not isinstance(answer, dict) or "detail" in answer:
        raise (NotFoundError if status == 404 else ServiceError)(sentence(status, answer))
    return answer


def find(connection: Connection, task_id: str) -> dict[str, Any] | None:
    """Waits until the service has a task that another process submitted. Returns the task's outcome if it has ended."""
    pause, seconds_left = PAUSE_SECONDS_FIRST, task_ids.arrival_seconds(task_id)
    while True:
        document = {"task_ids": [task_id], "wait_s": 0, "inline_max": INLINE_BYTES_MAX}
        status, answer = connection.ask("POST", "/results", document)
        if status != 200:
            raise ServiceError(f"the service refuses to give results: {sentence(status, answer)}")
        report: dict[str, Any] | None = next(iter(answer["results"]), None)
        if report is None or report["status"] != "UNKNOWN" or "error" in report:
            return report
        if seconds_left <= 0:
            raise NotFoundError(f"there is no task {task_id}: it was never submitted, or its result has expired")
        sleep(pause)
        seconds_left -= pause
        pause = min(2 * pause, PAUSE_SECONDS_MAX)


def follow_output(service: Service, task_id: str) -> Iterator[str]:
    """Yields a task's output in pieces until the task ends. After a retry, the new attempt's output follows."""
    offset = attempt = 0
    with contextlib.closing(Connection(service)) as connection:
        while True:
            path = f"/output/{task_id}?offset={offset}&attempt={attempt}&wait={OUTPUT_WAIT_SECONDS}"
            answer = get(connection, path, wait=OUTPUT_WAIT_SECONDS)
            offset, attempt = answer["offset"], answer["attempt"]
            if answer["output"]:
                yield answer["output"]
            if answer["status"] in ENDED:
                return


class StallWarnings:
    """Logs a warning when the program waits for a task that no worker can take."""

    def __init__(self) -> None:
        self.check_at = self.repeat_at = 0.0
        self.reason = ""

    def check(self, futures: Iterable[TaskFuture[Any]], connection: Connection) -> None:
        """Checks the first of these unfinished futures that the program waits for."""
        now = time.monotonic()
        awaited = next((each for each in futures if each._is_awaited()), None) if now >= self.check_at else None
        if awaited is None:
            return
        self.check_at = now + CHECK_SECONDS_MIN
        task_id = awaited._id
        for _ in range(STAGES_MAX):
            try:
                status = get(connection, f"/status/{task_id}", away_max=0.0, room_max=0.0)
            except ServiceError:
                return  # The poll for results reports this error.
            if not status.get("waiting_for"):
                break
            task_id = status["waiting_for"][0]
        reason = status.get("missing")
        # A task that waits for its function's concurrency or rate limit needs no attention.
        if reason and "has reached its" not in reason and (reason != self.reason or now >= self.repeat_at):
            self.reason, self.repeat_at = reason, now + REPEAT_SECONDS_MIN
            LOG.warning("task %s of %s is waiting: %s", task_id, status.get("function", "a function"), reason)
