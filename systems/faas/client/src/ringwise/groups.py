"""Named groups: the tasks of a `map(..., name=...)`, which any process can collect later."""

from __future__ import annotations

import contextlib
import sys
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

from .addresses import Service
from .connection import Connection, deadline, request_deadline, sentence, sleep
from .errors import NotFoundError, ServiceError
from .futures import TaskFuture
from .inspection import get
from .mapping import Calls
from .progress import Progress

# The number of task IDs in one request or response.
PAGE_TASKS_MAX = 10_000
# If an incomplete group gains no task for `GROWTH_SECONDS_MAX`, the process that submits it is presumed dead. The
# group's size is checked every `GROWTH_PAUSE_SECONDS`.
GROWTH_SECONDS_MAX, GROWTH_PAUSE_SECONDS = 10.0, 0.1


class Group:
    """The tasks of a named `map`, as `Client.group` returns them. Iterating yields the results in the items' order."""

    def __init__(self, name: str, service: Service, attach: Callable[[list[str]], list[TaskFuture[Any]]]) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError(f"the name of a group must be a non-empty string, not {name!r}")
        self.name = name
        self._service, self._attach = service, attach
        self._path = "/groups/" + urllib.parse.quote(name, safe="")
        self._futures: list[TaskFuture[Any]] | None = None
        self._summary: dict[str, Any] = {}

    def __repr__(self) -> str:
        return f"<ringwise.Group {self.name!r}>"

    def __len__(self) -> int:
        """Returns the number of tasks. With `chunksize`, a task has several items."""
        return int(self._page()["count"]) if self._futures is None else len(self._futures)

    def __iter__(self) -> Iterator[Any]:
        return self.results()

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("a Group cannot be pickled: pass `group.futures` or `group.name` instead")

    @property
    def futures(self) -> list[TaskFuture[Any]]:
        """The futures of the tasks that the service has, in order. With `chunksize`, each result is a list."""
        if self._futures is None or len(self._futures) < (self._summary.get("size") or 0):
            summary = self._wait_for_submitter()
            self._futures, self._summary = self._attach(self._task_ids()), summary
        return list(self._futures)

    def results(self, timeout: float | None = None, *, progress: bool = False) -> Iterator[Any]:
        """Returns an iterator over the results, like `Client.map`. Leaving it early cancels nothing.

        Raises ServiceError if tasks are missing, because the results would not line up with the items.
        """
        until = None if timeout is None else time.monotonic() + timeout
        with deadline(request_deadline(timeout)):
            futures = self.futures
        if len(futures) < (size := self._summary.get("size") or 0):
            raise ServiceError(
                f"the group {self.name!r} has only {len(futures)} of its {size} tasks: its submission was interrupted, "
                "or results have expired; `group.futures` has the remaining tasks"
            )
        line = Progress(self.name, len(futures), sys.stderr) if progress else None
        calls = Calls(self._summary.get("chunksize") or 1, line, until)
        for future in futures:
            calls.add(future, 1)
        return calls.results()

    def counts(self) -> dict[str, int]:
        """Returns the number of tasks that are "queued", "running", "completed", "failed" and "cancelled"."""
        return dict(self._page()["counts"])

    def cancel(self) -> int:
        """Cancels the unfinished tasks, including running ones, and returns their number."""
        # Cancel the last tasks first, because cancelling a running task frees its slot to start a queued task.
        ids = self._task_ids()[::-1]
        pages = (ids[start : start + PAGE_TASKS_MAX] for start in range(0, len(ids), PAGE_TASKS_MAX))
        return sum(self._change("POST", "/cancel", {"task_ids": page})["cancelled"] for page in pages)

    def forget(self) -> None:
        """Removes the name from the service. The tasks continue, and their IDs stay valid."""
        with contextlib.suppress(NotFoundError):
            # Send a read first, to check that the service responds. A hanging service could execute the deletion much
            # later, when the name belongs to a new group.
            self._page()
            self._change("DELETE", self._path)

    def _page(self, offset: int = 0, limit: int = 1) -> dict[str, Any]:
        with contextlib.closing(Connection(self._service)) as connection:
            return get(connection, f"{self._path}?offset={offset}&limit={limit}")

    def _change(self, method: str, path: str, document: Any = None) -> Any:
        with contextlib.closing(Connection(self._service)) as connection:
            status, answer = connection.ask(method, path, document)
        if status not in (200, 204):
            raise (NotFoundError if status == 404 else ServiceError)(sentence(status, answer))
        return answer

    def _task_ids(self) -> list[str]:
        ids: list[str] = []
        while True:
            page = self._page(len(ids), PAGE_TASKS_MAX)
            ids += page["task_ids"]
            if not page["task_ids"] or len(ids) >= page["count"]:
                return ids

    def _wait_for_submitter(self) -> dict[str, Any]:
        """Returns the group's summary once all its tasks are submitted, or the group has stopped growing."""
        count, until = -1, 0.0
        while True:
            page = self._page()
            if page["count"] > count:
                count, until = page["count"], time.monotonic() + GROWTH_SECONDS_MAX
            if count >= (page.get("size") or 0) or time.monotonic() >= until:
                return page
            sleep(GROWTH_PAUSE_SECONDS)


def member_fields(name: str, items: int, chunksize: int, fields: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yields the JSON fields of each call of a named map over this many items."""
    size = -(-items // chunksize)
    for index in range(size):
        yield {**fields, "group": name, "group_index": index, "group_size": size, "group_chunksize": chunksize}
