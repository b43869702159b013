"""Finds the limit that caused an exception, so that the message can name the worker option and its value."""

from __future__ import annotations

import errno
import signal
import socket
import subprocess
from typing import Any

CAUSES_MAX = 10  # At most this many exceptions in a chain of causes are examined.
# These errors occur in a network namespace whose only interface is down.
UNREACHABLE = errno.ENETUNREACH, errno.EADDRNOTAVAIL
UNREACHABLE_TEXTS = "Network is unreachable", "Temporary failure in name resolution"


def exceeded(error: BaseException | None, config: dict[str, Any], restrictions: set[str], has_forked: bool) -> str:
    """Describes the limits that may have caused the error or any error in its chain. Returns "" if there are none."""
    options = {
        "memory": f"--slot-memory-mib {config['memory'] >> 20}",
        "file-size": f"--slot-file-mib {config['file_size'] >> 20}",
        "cpu": f"--slot-cpu {config['cpu']:g}s",
        "processes": f"--slot-processes {config['processes']}",
    }
    for _ in range(CAUSES_MAX):
        if error is None:
            break
        if "no-network" in restrictions and needs_network(error):
            return "tasks have no network, not even localhost, unless the worker has --allow-network"
        names = [options[name] for name in suspects(error, has_forked) if name in restrictions]
        if names:
            return "the worker limits tasks with " + " and ".join(names)
        error = error.__cause__ or error.__context__
    return ""


def needs_network(error: BaseException) -> bool:
    if isinstance(error, socket.gaierror) or isinstance(error, OSError) and error.errno in UNREACHABLE:
        return True
    # asyncio and database drivers pass on only the text of the system's error.
    return any(text in part for part in error.args if type(part) is str for text in UNREACHABLE_TEXTS)


def suspects(error: BaseException, has_forked: bool) -> list[str]:
    """Returns the limits that can cause such an exception."""
    if isinstance(error, MemoryError):
        return ["memory"]
    if isinstance(error, OSError):
        # EAGAIN points to the process limit only if the task has forked. Otherwise it comes from non-blocking I/O.
        forks = ["processes"] if has_forked else []
        return {errno.ENOMEM: ["memory"], errno.EFBIG: ["file-size"], errno.EAGAIN: forks}.get(error.errno or 0, [])
    if isinstance(error, subprocess.CalledProcessError):
        return {-signal.SIGXCPU: ["cpu"], -signal.SIGXFSZ: ["file-size"]}.get(error.returncode, [])
    if isinstance(error, RuntimeError) and str(error) == "can't start new thread":
        return ["processes", "memory"]  # The stack of a thread counts as memory.
    return []


def annotated(error: BaseException, limit: str) -> BaseException:
    """Returns the exception with `limit` added to its message.

    If the exception's class may format its own message, `limit` is added as a note instead.
    """
    if isinstance(error, MemoryError):
        # Create a new exception, because numpy's subclass of MemoryError does not take its message from `args`.
        return MemoryError(f"{error} ({limit})" if error.args else limit)
    if isinstance(error, OSError) and error.strerror:
        error.strerror = f"{error.strerror} ({limit})"
        error.args = error.errno, error.strerror
    elif type(error) is ModuleNotFoundError:
        error.msg = f"{error} ({limit})"
        error.args = (error.msg,)
    elif isinstance(reason := vars(error).get("reason"), OSError):  # urllib's URLError shows its reason.
        annotated(reason, limit)
    elif type(error) in (RuntimeError, OSError) and len(error.args) == 1:
        error.args = (f"{error} ({limit})",)
    else:
        vars(error).setdefault("__notes__", []).append(limit)
    return error
