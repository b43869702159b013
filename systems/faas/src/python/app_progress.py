"""Publishes the progress of an application's task as the task's live output, with one line for each update.

An application prints to the worker's log, so the output file is otherwise unused. The worker reads that file a few
times a second, and again after it has reconnected. Frequent updates therefore cost the service few messages.
"""

from __future__ import annotations

import mmap
import os

from .live_output import HEAD, READ_MAX, OutputFile


class ProgressFile:
    def __init__(self, file: OutputFile) -> None:
        self.file = file
        self.size = 0
        self.kept_from = HEAD  # The memory between `HEAD` and this position has been freed.

    def write(self, task: bytes, line: bytes) -> None:
        self.file.begin(task)
        self.size += os.write(self.file.fd, line)
        if self.size > self.kept_from + 3 * READ_MAX:  # The zygote reads only the last `READ_MAX` bytes.
            start = self.kept_from + -self.kept_from % mmap.PAGESIZE
            self.kept_from = start + READ_MAX
            with mmap.mmap(self.file.fd, READ_MAX, offset=start) as old:
                old.madvise(mmap.MADV_REMOVE)

    def end_task(self) -> None:
        if self.size:
            os.ftruncate(self.file.fd, 0)
            self.size, self.kept_from = 0, HEAD
