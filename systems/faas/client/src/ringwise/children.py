"""Detects whether this is a child process, because a child can end without running any exit handler.

`multiprocessing.Pool` ends its workers with SIGTERM, and a child of `os.fork` usually ends with `os._exit`. Calls that
are still queued for a background thread would then be lost, so a child must wait until its calls are sent.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

# Linux sets this flag in a process that was forked and has not called exec.
PF_FORKNOEXEC = 0x40

_IMPORTED_BY = os.getpid()


def is_child() -> bool:
    """Whether this process was forked, or started by `multiprocessing`."""
    return os.getpid() != _IMPORTED_BY or _is_of_multiprocessing() or _was_forked_before_import()


def at_multiprocessing_exit(handler: Callable[[], None]) -> None:
    """Registers `handler` to run when this process ends, if `multiprocessing` started the process.

    Before Python 3.13, such processes do not run `atexit` handlers.
    """
    if _is_of_multiprocessing():
        import multiprocessing.util

        multiprocessing.util.Finalize(None, handler, exitpriority=0)


def _is_of_multiprocessing() -> bool:
    module = sys.modules.get("multiprocessing")
    return module is not None and module.parent_process() is not None


def _was_forked_before_import() -> bool:
    try:
        with open("/proc/self/stat", "rb") as file:
            return bool(int(file.read().rpartition(b")")[2].split()[6]) & PF_FORKNOEXEC)
    except (OSError, ValueError, IndexError):  # This is not Linux.
        return False
