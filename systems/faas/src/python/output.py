"""Captures a task's output and traceback. Both are bounded, and tracebacks omit this package's frames."""

from __future__ import annotations

import errno
import io
import os
import sys
import traceback
import types
from typing import Any

from .live_output import OutputFile, left_out, whole
from .pickling import install_hint

PRINTED = 501  # High enough to avoid the descriptors that user code expects.
NOTHING = 499
TRACEBACK_MAX = 16 * 1024
OURS = "<ringwise_slot/"
LOOP = os.path.dirname(os.__file__) + "/asyncio/"
# The modules whose frames lie between a slot and an application's task, or raise its exception again after a retry.
CALLERS = ("ringwise.app", "ringwise.app_attempt", "ringwise.app_task", "ringwise.running", "contextlib")


class Print(io.FileIO):
    """A standard stream that raises once its output limit is exceeded."""

    left = 0  # All streams share this allowance, because a log handler may hold a stream that has been replaced.

    def write(self, data: object) -> int:
        size = len(data)  # type: ignore[arg-type]
        if Print.left >= 0:
            Print.left -= size
            if Print.left < 0:
                raise OSError(errno.EFBIG, "the task exceeded its output limit")
            return super().write(data)  # type: ignore[arg-type]
        return size


class Output:
    """Captures a slot's standard output and standard error, including those of its subprocesses."""

    def __init__(self, most: int, file: OutputFile) -> None:
        self.most = Print.left = most or sys.maxsize  # 0 means no limit.
        self.keeps_streams = False  # Whether the streams that a task installs last.
        self.wrapped: dict[str, Any] = {}  # This keeps former streams open while lasting streams use their buffers.
        if file.fd != PRINTED:
            os.dup2(file.fd, PRINTED, inheritable=False)
            os.close(file.fd)
        self.file, file.fd = file, PRINTED
        os.dup2(os.open("/dev/null", os.O_RDWR), NOTHING, inheritable=False)
        self.connect()
        sys.stdin = open(0, closefd=False)
        self.open()

    def connect(self) -> None:
        """Reconnects the standard descriptors, which user code may have closed or redirected."""
        os.dup2(NOTHING, 0)
        os.dup2(PRINTED, 1)
        os.dup2(PRINTED, 2)

    def open(self) -> None:
        out, error = (io.BufferedWriter(Print(end, "wb", closefd=False)) for end in (1, 2))
        # Line buffering keeps both streams, and the output of subprocesses, in order.
        self.out = io.TextIOWrapper(out, "utf-8", "backslashreplace", line_buffering=True)
        self.error = io.TextIOWrapper(error, "utf-8", "backslashreplace", line_buffering=True)
        sys.stdout = sys.__stdout__ = self.out  # type: ignore[misc]
        sys.stderr = sys.__stderr__ = self.error  # type: ignore[misc]

    def replacements(self) -> dict[str, Any]:
        """Returns the streams that user code has installed, each with the slot's stream that it may wrap."""
        streams = {"stdout": (sys.stdout, self.out), "stderr": (sys.stderr, self.error)}
        return {name: pair for name, pair in streams.items() if pair[0] is not pair[1]}

    def replace(self, replacements: dict[str, Any]) -> None:
        for name, (stream, _) in replacements.items():
            if not getattr(stream, "closed", False):
                setattr(sys, name, stream)

    def flush(self) -> int:
        """Flushes the streams, and returns the number of bytes printed since the last task."""
        is_whole = sys.stdout is self.out and sys.stderr is self.error
        if not is_whole:
            for theirs in (sys.stdout, sys.stderr):
                try:
                    theirs.flush()
                except BaseException:
                    pass
        is_whole |= self.keeps_streams
        for file in (self.out, self.error):
            try:
                file.flush()
            except OSError:
                Print.left = -1  # Discard the rest.
                file.flush()
            except ValueError:  # The stream was closed or detached.
                is_whole = False
        if not is_whole:
            # The task's own streams may wrap the slot's streams, and would close them when garbage-collected.
            replacements = self.replacements() if self.keeps_streams else {}
            self.wrapped.update(replacements)
            self.open()
            self.replace(replacements)
        size = os.lseek(PRINTED, 0, os.SEEK_END)  # Code that reopened /dev/stderr has its own file offset.
        return max(size, self.most + 1) if Print.left < 0 else size

    def take(self) -> bytes:
        Print.left = self.most
        text = self.file.shortened()
        os.ftruncate(PRINTED, 0)
        return text


def traceback_of(error: BaseException) -> bytes:
    """Formats a traceback as Python does, starting at the first frame of user code."""
    try:
        lines = traceback.format_exception(type(error), error, without_ours(error.__traceback__))
        missing = install_hint(error)
        text = "".join(lines + ([missing[2:] + "\n"] if missing else [])).encode("utf-8", "replace")
    except BaseException:
        return b""
    if len(text) <= TRACEBACK_MAX:
        return text
    end = whole(text[-TRACEBACK_MAX:])
    return left_out(len(text) - len(end))[1:] + end


def without_ours(frames: types.TracebackType | None) -> types.TracebackType | None:
    at, module = frames, None
    while at is not None:
        module = at.tb_frame.f_globals.get("__name__")
        if module not in CALLERS and not at.tb_frame.f_code.co_filename.startswith((OURS, LOOP)):
            return at
        at = at.tb_next
    # A built-in function has no frame, and neither has a call with wrong arguments. A slot calls a function under the
    # name `__main__`. Any other exception is ours, and keeps its frames.
    return None if module in (*CALLERS, "__main__") else frames
