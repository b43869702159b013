"""The IDs of an `App`'s tasks.

A task's ID determines the core of the service that queues it, and the order of tasks is exact only within a core. The
response to a submission therefore proposes an ID of the same core, which the thread uses for its next task.
"""

from __future__ import annotations

import os
import re
import threading
import time
import uuid

# The service orders tasks that are this far apart even on different cores. The limit keeps the copies of a process
# that are restored from one snapshot from using the same ID.
AGE_SECONDS_MAX = 1.0

_PROPOSAL = re.compile(rb'"next_task_id":"([0-9a-f-]{36})"')


class NextIds(threading.local):
    """Holds the latest proposal to each thread."""

    def take(self) -> str:
        """Returns an ID that no other task has."""
        # One call reads and removes the proposal, so that a signal handler that submits a task cannot get it too.
        proposed, pid, received = vars(self).pop("_proposal", ("", 0, 0.0))
        if pid == os.getpid() and abs(time.time() - received) < AGE_SECONDS_MAX:
            return str(proposed)
        # `task_ids.new` keeps random bits, which the children of a fork without Python's handlers would share.
        return str(uuid.uuid4())

    def on_response(self, answer: bytes) -> None:
        """Keeps the proposal of a response. A service with a shared store makes none."""
        if match := _PROPOSAL.search(answer):
            self._proposal = match[1].decode(), os.getpid(), time.time()
