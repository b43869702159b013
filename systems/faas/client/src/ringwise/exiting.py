"""Makes a program's exit fail if a map has lost calls."""

from __future__ import annotations

import sys
from typing import Any

from . import nested


def fail_exit() -> None:
    """Makes the program exit with status 120, unless it is a task, whose process belongs to the worker.

    An exit handler cannot set the status, and `os._exit` would skip other handlers and lose buffered writes. However,
    Python exits with 120 after its complete cleanup if the last flush of a standard stream fails; see `sys.exit`.
    """
    if nested.RELAY is None and not isinstance(sys.stderr, _FailsLastFlush):
        sys.stderr = _FailsLastFlush(sys.stderr)


class _FailsLastFlush:
    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            sys.stderr = self._stream
            raise OSError("a map has lost calls")
