"""Decides whether a task that the worker has sent to a slot starts there, or is recalled by the worker.

The tasks that a slot receives have sequence numbers from 1. The slot and the zygote, which acts for the worker, share
two numbers: STARTED, the last task that the slot has started, and RECALLED.

Invariant: a task starts only if its number exceeds RECALLED, and STARTED is set before any of its code runs. Both sides
hold one lock while they use the numbers. If the zygote sets RECALLED and reads STARTED, the tasks after STARTED and up
to RECALLED therefore have not started and never will. STARTED remains readable after the slot has died.

The lock is a POSIX semaphore, which orders memory accesses and needs no system call unless it is contended. The zygote
never waits for it, because a slot may be stopped or killed while holding it.
"""

from __future__ import annotations

import ctypes
import mmap

# The indexes of the 8-byte words. The semaphore precedes them, and has at most 128 bytes in glibc and musl.
STARTED, RECALLED = 16, 17

# `PyDLL` keeps the GIL during a call, so that taking the lock does not yield to another thread.
LIBC = ctypes.PyDLL(None)


class Recalls:
    """The shared memory of one slot."""

    def __init__(self) -> None:
        self.memory = mmap.mmap(-1, mmap.PAGESIZE)
        self.words = memoryview(self.memory).cast("Q")
        self.lock = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(self.memory)))
        self.received = 0
        if LIBC.sem_init(self.lock, 1, 1):
            raise OSError("cannot create a process-shared semaphore")

    def close(self) -> None:
        self.words.release()
        self.memory.close()

    def start_next(self) -> bool:
        """Claims the next task for the slot. Returns False if the task was recalled, and must be skipped."""
        self.received += 1
        while LIBC.sem_wait(self.lock):
            pass  # A signal has interrupted the wait.
        may_start = self.received > self.words[RECALLED]
        if may_start:
            self.words[STARTED] = self.received
        LIBC.sem_post(self.lock)
        return may_start

    def give_back(self) -> None:
        """Undoes `start_next` for a task whose function has not been called. The slot must exit after this."""
        self.words[STARTED] = self.received - 1

    def recall(self, kept: int, last: int) -> int | None:
        """Recalls the unstarted tasks up to `last`, and returns the last task that has started.

        Returns None and recalls nothing if the slot holds the lock, or has not started task `kept` yet.
        """
        if LIBC.sem_trywait(self.lock):
            return None
        started = self.started()
        if started >= kept:
            self.words[RECALLED] = last
        LIBC.sem_post(self.lock)
        return started if started >= kept else None

    def started(self) -> int:
        """Returns the last task that has started. The caller must hold the lock, unless the slot has ended."""
        return self.words[STARTED]
