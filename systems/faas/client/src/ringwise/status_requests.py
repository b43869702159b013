"""Requests about a task's progress: `running()`, a cancelled future's `output`, and `shutdown(cancel_futures=True)`."""

from __future__ import annotations

import contextlib
import threading
import time
from typing import Any

from .addresses import Service
from .connection import Connection
from .errors import ServiceError
from .futures import TaskFuture
from .tasks import Cancellations

# The timeout of the request that `running()` or `output` sends, and the pause after such a request fails. During the
# pause, they do not ask the service.
STATUS_SECONDS_MAX, STATUS_PAUSE_SECONDS = 3.0, 3.0
# How long `shutdown` retries a service that is unavailable.
CANCEL_AWAY_SECONDS_MAX = 3.0


class States:
    """Sends requests about whether tasks have started. They run synchronously, in the calling thread."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.lock = threading.Lock()
        self.connection = Connection(service)
        self.paused_until = 0.0

    def close(self) -> None:
        """Closes the connection; the next request opens it again."""
        with self.lock:
            self.connection.close()

    def is_running(self, future: TaskFuture[Any]) -> bool:
        """Whether the task has left the queue. A future counts as running from then until its result arrives."""
        with self.lock:
            return bool(self._get(self.connection, f"/status/{future._id}").get("status", "QUEUED") != "QUEUED")

    def output(self, future: TaskFuture[Any]) -> str:
        """Returns what the task has printed so far, or an empty string if the service does not answer."""
        with contextlib.closing(Connection(self.service)) as connection:  # The client may have been shut down.
            return str(self._get(connection, f"/output/{future._id}").get("output", ""))

    def _get(self, connection: Connection, path: str) -> dict[str, Any]:
        """Returns the JSON object at `path`, or an empty one if the request fails or is skipped during the pause."""
        if time.monotonic() < self.paused_until:
            return {}
        try:
            status, answer = connection.ask("GET", path, away_max=0.0, answer_min=STATUS_SECONDS_MAX, room_max=0.0)
        except ServiceError:
            self.paused_until = time.monotonic() + STATUS_PAUSE_SECONDS
            return {}
        except BaseException:  # After Ctrl-C the response may be unread, so the connection cannot be reused.
            connection.close()
            raise
        return answer if status == 200 and isinstance(answer, dict) else {}

    def cancel_queued(self, futures: list[TaskFuture[Any]]) -> None:
        """Cancels the tasks that have not started. The service must already have accepted all of `futures`.

        The service checks and cancels in one step, so a task that starts in the meantime is not interrupted.
        """
        for future in futures:
            future._is_withdrawn = True
        step = Cancellations.ids_max
        with contextlib.closing(Connection(self.service)) as connection:
            for start in range(0, len(futures), step):
                by_id = {future._id: future for future in futures[start : start + step]}
                document = {"task_ids": list(by_id)}
                away_max = CANCEL_AWAY_SECONDS_MAX
                status, answer = connection.ask(
                    "POST", "/cancel/queued", document, away_max=away_max, room_max=away_max
                )
                if status == 200:
                    queued = [by_id[task_id] for task_id in answer["task_ids"]]
                else:  # The service has refused the request, so check each task separately.
                    queued = [future for future in by_id.values() if not future.running()]
                for future in queued:
                    future.cancel()
