"""The handles of tasks, under the names of `celery.result`."""

from __future__ import annotations

import contextlib
from typing import Any

from .app_eager import EagerResult
from .app_group_result import GroupResult
from .app_result import TaskResult

__all__ = ["AsyncResult", "EagerResult", "GroupResult", "ResultSet", "allow_join_result", "result_from_tuple"]

AsyncResult = TaskResult


def ResultSet(results: list[Any], app: Any = None) -> GroupResult:
    """Returns a handle for tasks that were submitted separately."""
    return GroupResult(None, results, app=app)


def result_from_tuple(value: Any, app: Any = None) -> TaskResult[Any]:
    """Reverses `AsyncResult.as_tuple`."""
    (task_id, parent), _ = value
    result: TaskResult[Any] = TaskResult(task_id, app=app)
    result.parent = parent and result_from_tuple(parent, app)
    return result


def allow_join_result() -> contextlib.AbstractContextManager[None]:
    """Does nothing, because a task may always wait for another."""
    return contextlib.nullcontext()
