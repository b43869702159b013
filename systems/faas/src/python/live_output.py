"""Gives the zygote access to a slot's output, so that reading it does not depend on the task or interrupt it."""

from __future__ import annotations

import fcntl
import mmap
import os

from .restrictions import call

MFD_CLOEXEC = 1
# The most bytes that one read returns. If more are new, the older ones are skipped.
READ_MAX = 256 * 1024
ID = 16


class OutputFile:
    """The file that a slot prints to, and shared memory with the IDs of the running task and of the last task read."""

    def __init__(self) -> None:
        self.ids = mmap.mmap(-1, 2 * ID)
        # A Python built against an old C library, such as conda's, has no `os.memfd_create`.
        self.fd = call("memfd_create", b"printed", MFD_CLOEXEC)
        fcntl.fcntl(self.fd, fcntl.F_SETFL, os.O_RDWR | os.O_APPEND)

    def close(self) -> None:
        self.ids.close()
        os.close(self.fd)

    def begin(self, task: bytes) -> None:
        self.ids[:ID] = task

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
