"""The future of a submitted call: a `concurrent.futures` future that also knows its task."""

from __future__ import annotations

import concurrent.futures
import os
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

T = TypeVar("T")
R = TypeVar("R")

if TYPE_CHECKING:

    class _Future(concurrent.futures.Future[T]):
        pass

else:  # Before Python 3.9 `Future` was not generic.

    class _Future(concurrent.futures.Future, Generic[T]):
        pass


class Owner:
    """The interface that a future needs from its client."""

    def cancel_task(self, future: TaskFuture[Any]) -> None:
        """Cancels the future's task, whether it is queued or running."""
        raise NotImplementedError

    def cancel_all(self) -> None:
        """Cancels all unfinished tasks, and waits for the service to confirm."""
        raise NotImplementedError

    def is_task_running(self, future: TaskFuture[Any]) -> bool:
        """Whether a worker has the task."""
        return False

    def on_finished(self, future: TaskFuture[Any]) -> None:
        """Called when the future is done and its callbacks have returned."""


class TaskFuture(_Future[T]):
    """The future result of a task."""

    def __init__(self, owner: Owner) -> None:
        super().__init__()
        self._owner = owner
        self._process = os.getpid()
        self._has_callbacks = False
        self._cancel_once = threading.Lock()  # Acquired once and never released, so that only one `cancel` notifies.
        self.task_id: str | None = None
        """The task's id in the service, once it is accepted there."""
        self.output = ""
        """The beginning and end of the function's printed output, available once the task has ended."""
        self.traceback_text = ""
        """The traceback on the worker, if the task failed."""

    def running(self) -> bool:
        """Whether a worker has the task now. This asks the service."""
        return self.task_id is not None and not self.done() and self._owner.is_task_running(self) and not self.done()

    def add_done_callback(self, fn: Callable[[concurrent.futures.Future[T]], object]) -> None:
        """Calls `fn` with the future when it is done. At exit, the program waits until the callback has run."""
        self._has_callbacks = True
        super().add_done_callback(fn)

    def cancel(self) -> bool:
        """Cancels the task, even if it is running.

        Returns False if the task has already ended, or if it was submitted by the parent of this forked process.
        """
        if self._process != os.getpid():
            return self.cancelled()
        # `super().cancel()` runs the callbacks, which may cancel other futures or call this method again.
        if not super().cancel():
            return False
        if self._cancel_once.acquire(blocking=False):
            self.set_running_or_notify_cancel()  # This wakes up `wait` and `as_completed`.
            self._owner.cancel_task(self)
        self._owner.on_finished(self)
        return True

    def result(self, timeout: float | None = None) -> T:
        """Returns the function's result or raises its exception. Ctrl-C cancels all of the client's tasks."""
        return self._interruptible(super().result, timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Returns the function's exception, or None. Ctrl-C cancels all of the client's tasks."""
        return self._interruptible(super().exception, timeout)

    def _interruptible(self, wait: Callable[[float | None], R], timeout: float | None) -> R:
        was_done = self.done()
        if not was_done and self._process != os.getpid():
            raise RuntimeError("this future was submitted before the fork, and only the parent process gets its result")
        try:
            return wait(timeout)
        except KeyboardInterrupt as error:
            # The remote function may itself have raised KeyboardInterrupt.
            if not was_done and getattr(self, "_exception", None) is not error:
                self._owner.cancel_all()
            raise
