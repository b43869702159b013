"""Reports the classes of an exception, by which the service decides on a retry. See functions/retry_filter.rs."""

from __future__ import annotations

NAMES_BYTES_MAX = 16 * 1024


def classes_prefix(error: BaseException) -> bytes:
    """Returns pickle opcodes that push the names of the classes and discard them again.

    The service removes these opcodes from the pickled exception.
    """
    try:
        text = "\n".join([f"{each.__module__}.{each.__qualname__}" for each in type(error).__mro__[:-1]])
    except BaseException:  # A metaclass can run any code here.
        return b""
    return prefix(text.encode("utf-8", "replace")[:NAMES_BYTES_MAX])


def retry_prefix(countdown: float, payload: bytes | None = None) -> bytes:
    """Like `classes_prefix`, but requests a retry after `countdown` seconds, optionally with other arguments.

    Only an application may do that.
    """
    return prefix(b"retry %d" % round(countdown * 1000)) + (prefix(payload) if payload else b"")


def prefix(names: bytes) -> bytes:
    return b"\x80\x04B" + len(names).to_bytes(4, "little") + names + b"0"
