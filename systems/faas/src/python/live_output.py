"""Lets the zygote read a slot's output while a task runs, without the task's help and without interrupting the task.

The zygote is the process that forks the slots.
"""

from __future__ import annotations

import fcntl
import mmap
import os

from .recalls import Recalls
from .restrictions import call

MFD_CLOEXEC = 1
# One read returns at most this many bytes. If there is more unread output, the oldest part of it is skipped.
READ_MAX = 256 * 1024
HEAD = TAIL = 8 * 1024
ID = 16


class OutputFile:
    """A slot's output file, and two IDs in shared memory: the running task, and the task whose output was last read."""

    def __init__(self) -> None:
        self.ids = mmap.mmap(-1, 2 * ID)
        self.recalls = Recalls()  # This memory is shared by the same two processes.
        # A Python built against an old C library, such as conda's, has no `os.memfd_create`.
        self.fd = call("memfd_create", b"printed", MFD_CLOEXEC)
        fcntl.fcntl(self.fd, fcntl.F_SETFL, os.O_RDWR | os.O_APPEND)

    def close(self) -> None:
        self.ids.close()
        self.recalls.close()
        os.close(self.fd)

    def begin(self, task: bytes) -> None:
        self.ids[:ID] = task

    def task(self) -> bytes:
        return self.ids[:ID]

    def is_followed(self, task: bytes) -> bool:
        return self.ids[ID:] == task

    def follow(self, task: bytes, offset: int) -> tuple[int, bytes]:
        """Like `read`, but returns nothing if the slot has moved on to another task."""
        self.ids[ID:] = task
        found = self.read(offset)
        return found if self.ids[:ID] == task else (offset, b"")

    def read(self, offset: int) -> tuple[int, bytes]:
        """Returns the position and the bytes of the output after `offset`."""
        end = os.fstat(self.fd).st_size
        start = max(offset, end - READ_MAX)
        return start, os.pread(self.fd, end - start, start) if end > start else b""

    def shortened(self) -> bytes:
        """Returns the output for a task's result: all of it, or its beginning and end."""
        end = os.fstat(self.fd).st_size
        if end <= HEAD + TAIL:
            return os.pread(self.fd, end, 0)
        head, tail = whole(os.pread(self.fd, HEAD, 0)), whole(os.pread(self.fd, TAIL, end - TAIL))
        return head + left_out(end - len(head) - len(tail)) + tail


def left_out(count: int) -> bytes:
    return f"\n[... {count:,} bytes left out ...]\n".encode()


def whole(text: bytes) -> bytes:
    return text.decode("utf-8", "ignore").encode()
