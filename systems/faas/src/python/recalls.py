"""Lets the worker take back the tasks that it has sent to a slot in advance, while the slot runs a long task.

The zygote makes the request for the worker, through shared memory, so the running task is not interrupted. Each side
first writes its own word and then reads the other's. At least one side therefore sees the other: either the task had
ended and the zygote refuses the recall, or the slot skips the recalled tasks.
"""

from __future__ import annotations

import mmap
import struct
import time

# The indexes of the words. REQUEST holds the number of a task, and in its last byte how many tasks to skip after it.
ENDED, REQUEST = 0, 1
# Python has no memory barrier. This pause is far longer than a CPU can delay a write that precedes a read.
BARRIER_SECONDS = 0.0005


class Recalls:
    """The shared memory of one slot. The tasks that the slot runs are numbered from 1."""

    def __init__(self) -> None:
        self.memory = mmap.mmap(-1, struct.calcsize("2Q"))
        self.words = memoryview(self.memory).cast("Q")
        self.ended = 0

    def close(self) -> None:
        self.words.release()
        self.memory.close()

    def request(self, number: int, count: int) -> bool:
        """Asks the slot to skip `count` tasks after task `number`. Returns whether the slot is certain to do so."""
        self.words[REQUEST] = number << 8 | count
        time.sleep(BARRIER_SECONDS)
        return self.words[ENDED] < number

    def end_task(self) -> int:
        """Records that the running task has ended. Returns how many of the following tasks the slot must skip."""
        self.words[ENDED] = self.ended = self.ended + 1
        request = self.words[REQUEST]
        return request & 0xFF if request >> 8 == self.ended else 0
