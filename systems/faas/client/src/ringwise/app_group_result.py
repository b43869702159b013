"""The handle of a group of an application's tasks."""

from __future__ import annotations

import time
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from . import app_current, inspection, states
from .errors import NotFoundError, ServiceError

if TYPE_CHECKING:
    from .app import App

# The most IDs that `GET /groups/NAME` returns.
PAGE_SIZE = 100_000


class GroupResult:
    """The handles of several tasks, in order. Its methods ask the service about each of them."""

    def __init__(self, id: str | None = None, results: Iterable[Any] = (), app: App | None = None) -> None:
        self.id, self.results, self.parent, self._app = id, list(results), None, app
        self._is_stored = False

    def __repr__(self) -> str:
        return f"<ringwise.GroupResult {self.id}>"

    def __iter__(self) -> Iterator[Any]:
        return iter(self.results)

    def __len__(self) -> int:
        return len(self.results)

    def __bool__(self) -> bool:
        return bool(self.id or self.results)

    def __getitem__(self, index: int) -> Any:
        return self.results[index]

    @property
    def children(self) -> list[Any]:
        return self.results

    def add(self, result: Any) -> None:
        self.results.append(result)
        self._is_stored = False

    def get(
        self,
        timeout: float | None = None,
        propagate: bool = True,
        interval: float = 0,
        callback: Callable[[str, Any], object] | None = None,
        disable_sync_subtasks: bool = True,
    ) -> Any:
        """Returns the list of the results, or passes each to `callback(id, result)`. See `TaskResult.get`."""
        until = None if timeout is None else time.monotonic() + timeout
        values = []
        for result in self.results:
            values.append(result.get(None if until is None else max(until - time.monotonic(), 0), propagate))
            if callback:
                callback(result.id, values.pop())
        return None if callback else values

    join = join_native = get

    def ready(self) -> bool:
        """Whether all tasks have ended."""
        return all(result.ready() for result in self.results)

    def waiting(self) -> bool:
        """Whether any task has not ended."""
        return not self.ready()

    def successful(self) -> bool:
        """Whether all tasks have succeeded."""
        return all(result.successful() for result in self.results)

    def failed(self) -> bool:
        """Whether any task has failed."""
        return any(result.state == states.FAILURE for result in self.results)

    def completed_count(self) -> int:
        """Returns the number of tasks that have succeeded."""
        return sum(result.successful() for result in self.results)

    def revoke(self, **options: Any) -> None:
        """Revokes each task."""
        for result in self.results:
            result.revoke(**options)

    def save(self) -> GroupResult:
        """Checks that `restore` will find the group, which the service stores with its tasks."""
        if not self._is_stored:
            raise TypeError(
                "only the result of a group() of tasks or chains can be saved: store the tasks' IDs instead"
            )
        return self

    @classmethod
    def restore(cls, id: str, app: App | None = None) -> GroupResult | None:
        """Returns the group that any process has submitted, or None if the service has none of its tasks."""
        app = app or app_current.get("GroupResult.restore()")
        ids: list[str] = []
        while True:
            path = f"/groups/{urllib.parse.quote(id, safe='')}?offset={len(ids)}&limit={PAGE_SIZE}"
            try:
                with app._connections.borrow() as connection:
                    page = inspection.get(connection, path, away_max=app._outage_timeout)
            except NotFoundError:
                return None
            ids += page["task_ids"]
            if len(page["task_ids"]) < PAGE_SIZE:
                break
        if len(ids) < (page.get("size") or 0):
            raise ServiceError(f"the group {id} has only {len(ids)} of its {page['size']} tasks: results have expired")
        group = cls(id, map(app.AsyncResult, ids), app)
        group._is_stored = True
        return group
