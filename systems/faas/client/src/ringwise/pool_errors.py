"""Gives failures the types that `ProcessPoolExecutor` raises. Each is a subclass of the type that it replaces.

This module is imported on first use, because `concurrent.futures.process` is slow to import.
"""

from __future__ import annotations

import re
from concurrent.futures.process import BrokenProcessPool

from .errors import PicklingError, RemoteError


class UnloadableResultError(RemoteError, BrokenProcessPool):
    """The client cannot unpickle a task's result."""


class UnpicklableResultError(RuntimeError, PicklingError):
    """The worker cannot pickle a task's result."""


# The service, the worker and the client mark such a failure with one of these values in `_ringwise_failure`. They cannot
# use the types themselves, because a client of the REST interface must be able to unpickle the exception.
_TYPES: dict[str, type[Exception]] = {
    "broken": BrokenProcessPool,
    "unpicklable": UnpicklableResultError,
    "unloadable": UnloadableResultError,
}

# Release 0.1.6 sets no mark, so only the message identifies a failure that it has reported or stored.
_UNMARKED = {
    r"the function (crashed|ended) its process|the (function|arguments) cannot be loaded": "broken",
    r"given up after \d+ attempts .* the process that ran the function was killed": "broken",
    r"the result, of type \S+, cannot be pickled": "unpicklable",
}


def converted(error: BaseException) -> BaseException:
    """Returns a copy of `error` with the pool's type, or `error` itself if the pool has no such failure."""
    by_message = (mark for pattern, mark in _UNMARKED.items() if re.match(pattern, str(error)))
    kind = _TYPES.get(vars(error).get("_ringwise_failure") or next(by_message, ""))
    if kind is None or not issubclass(kind, type(error)):
        return error
    copy = kind(*error.args)
    copy.__cause__ = error.__cause__
    return copy
