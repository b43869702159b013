"""Names the worker option, and its value, behind an exception that a resource limit caused."""

from __future__ import annotations

import errno
import signal
import subprocess
from typing import Any

CAUSES_MAX = 10  # How far the chain of causes is followed.


def exceeded(error: BaseException | None, config: dict[str, Any], restrictions: set[str], has_forked: bool) -> str:
    """Describes the limits that can have caused the error or one of its causes; empty if there are none."""
    options = {
        "memory": f"--slot-memory-mib {config['memory'] >> 20}",
        "file-size": f"--slot-file-mib {config['file_size'] >> 20}",
        "cpu": f"--slot-cpu {config['cpu']:g}s",
        "processes": f"--slot-processes {config['processes']}",
    }
    for _ in range(CAUSES_MAX):
        if error is None:
            break
        names = [options[name] for name in suspects(error, has_forked) if name in restrictions]
        if names:
            return "the worker limits tasks with " + " and ".join(names)
        error = error.__cause__ or error.__context__
    return ""


def suspects(error: BaseException, has_forked: bool) -> list[str]:
    """Returns the limits that can cause such an exception."""
    if isinstance(error, MemoryError):
        return ["memory"]
    if isinstance(error, OSError):
        # Without a fork, EAGAIN comes from non-blocking I/O.
        forks = ["processes"] if has_forked else []
        return {errno.ENOMEM: ["memory"], errno.EFBIG: ["file-size"], errno.EAGAIN: forks}.get(error.errno or 0, [])
    if isinstance(error, subprocess.CalledProcessError):
        return {-signal.SIGXCPU: ["cpu"], -signal.SIGXFSZ: ["file-size"]}.get(error.returncode, [])
    if isinstance(error, RuntimeError) and str(error) == "can't start new thread":
        return ["processes", "memory"]  # The stack of a thread counts as memory.
    return []


def annotated(error: BaseException, limit: str) -> BaseException:
    """The exception with the limit in its message, or in a note if its class formats the message."""
    if isinstance(error, MemoryError):
        # numpy's subclass ignores `args`.
        return MemoryError(f"{error} ({limit})" if error.args else limit)
    if isinstance(error, OSError) and error.strerror:
        error.strerror = f"{error.strerror} ({limit})"
        error.args = error.errno, error.strerror
    elif type(error) is RuntimeError and len(error.args) == 1:
        error.args = (f"{error} ({limit})",)
    else:
        vars(error).setdefault("__notes__", []).append(limit)
    return error
