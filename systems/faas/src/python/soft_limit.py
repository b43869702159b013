"""The soft time limit of an application's task, which raises an exception in the task so that it can clean up.

A timer thread sends SIGUSR1 to the main thread, as Celery does, which leaves SIGALRM to the task. The signal's handler
raises the exception in code that is executing. A suspended coroutine is cancelled instead, because an exception from
the handler would leave the event loop without running the coroutine's `finally` blocks.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
import types
from collections.abc import Coroutine, Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any


class SoftLimit:
    """Limits the time of a `with` block."""

    def __init__(self, seconds: float, error_class: type[Exception]) -> None:
        self.error = error_class(f"the task ran longer than its soft_time_limit of {seconds:g} s")
        self.timer = threading.Timer(seconds, self.expire)
        self.has_expired = self.is_due = self.is_cancelling = False
        self.cancellation: BaseException | None = None
        self.task: asyncio.Task[Any] | None = None

    def __enter__(self) -> None:
        self.previous_handler = signal.signal(signal.SIGUSR1, self.interrupt)
        self.thread = threading.get_ident()
        self.timer.start()

    def __exit__(self, *_: object) -> None:
        try:
            self.timer.cancel()
            self.timer.join()
        finally:
            signal.signal(signal.SIGUSR1, self.previous_handler or signal.SIG_DFL)
            if self.has_expired and (asgiref := sys.modules.get("asgiref.sync")):
                # The one thread of `sync_to_async` may be stuck, and all later tasks would then wait behind it.
                asgiref.SyncToAsync.single_thread_executor = ThreadPoolExecutor(1)

    def expire(self) -> None:
        self.has_expired = self.is_due = True
        signal.pthread_kill(self.thread, signal.SIGUSR1)

    def interrupt(self, *_: object) -> None:
        if not self.is_due:
            return
        self.is_due = False
        if self.task is None:
            raise self.error
        if self.task.done():
            return
        loop = self.task.get_loop()
        executing = asyncio.current_task(loop)
        if executing is self.task:
            raise self.error
        # The task catches this as SoftTimeLimitExceeded. Locks and task groups clean up only after a CancelledError.
        bases = type(self.error), asyncio.CancelledError
        self.cancellation = type(bases[0].__name__, bases, {})(*self.error.args)
        self.is_cancelling = True
        if executing:  # A subtask may be blocking the loop. An earlier `cancel` would interrupt its clean-up.
            executing.add_done_callback(self.cancel)
            raise self.cancellation
        loop.call_soon_threadsafe(self.cancel)

    def cancel(self, *_: object) -> None:
        if self.task and self.is_cancelling:
            self.task.cancel()

    async def watch(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Awaits the task's coroutine."""
        self.task = asyncio.current_task()
        try:
            return await self.drive(coroutine)
        except asyncio.CancelledError as error:
            if self.cancellation is None:
                raise
            raise self.error.with_traceback(error.__traceback__) from None

    @types.coroutine
    def drive(self, coroutine: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
        """Works like `await`, but replaces the CancelledError that `cancel` causes."""
        thrown: BaseException | None = None
        while True:
            try:
                future = coroutine.send(None) if thrown is None else coroutine.throw(thrown)
            except StopIteration as stop:
                return stop.value
            try:
                thrown = yield future
            except BaseException as error:
                thrown = error
                if self.is_cancelling and isinstance(error, asyncio.CancelledError):
                    self.is_cancelling = False
                    thrown = self.error if awaits_asgiref(coroutine) else self.cancellation
                    if self.task and hasattr(self.task, "uncancel"):  # Python 3.11 counts the cancellations.
                        self.task.uncancel()


def awaits_asgiref(coroutine: Any) -> bool:
    """Whether a coroutine waits in `sync_to_async`, which would replace a CancelledError with a plain one."""
    while isinstance(coroutine, types.CoroutineType):
        if coroutine.cr_frame and coroutine.cr_frame.f_globals.get("__name__") == "asgiref.sync":
            return True
        coroutine = coroutine.cr_await
    return False
