"""Gives failures the types that `ProcessPoolExecutor` raises. Each is a subclass of the type in earlier releases.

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


# Workers of all releases report these failures as a plain RuntimeError, so only the message identifies them.
_TYPES: dict[str, type[Exception]] = {
    r"the function (crashed|ended) its process|the (function|arguments) cannot be loaded": BrokenProcessPool,
    r"given up after \d+ attempts .* the process that ran the function was killed": BrokenProcessPool,
    r"the result, of type \S+, cannot be pickled": UnpicklableResultError,
    r"the result cannot be loaded here": UnloadableResultError,
}


def converted(error: BaseException) -> BaseException:
    """Returns a copy of `error` with the pool's type, or `error` itself if the pool has no such failure."""
    for pattern, kind in _TYPES.items():
        if issubclass(kind, type(error)) and re.match(pattern, str(error)):
            copy = kind(*error.args)
            copy.__cause__ = error.__cause__
            return copy
    return error
