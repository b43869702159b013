"""The future of a submitted call: a `concurrent.futures` future that also knows its task."""

from __future__ import annotations

import concurrent.futures
import contextlib
import math
import os
import threading
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Generic, TypeVar

T = TypeVar("T")

# How often a blocked thread, and a suspended coroutine, check for a long outage of the service.
OUTAGE_CHECK_SECONDS, ASYNC_OUTAGE_CHECK_SECONDS = 0.5, 5.0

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

    def _on_interrupt(self) -> None:
        """Called when Ctrl-C interrupts a wait."""
        self.cancel_all()

    def _on_broken(self, error: BaseException, culprit: TaskFuture[Any]) -> None:
        """Called before a future fails because the initializer has failed."""

    def _check_outage(self, future: TaskFuture[Any], since: float) -> None:
        """Raises NoServiceError if the future is held up by a long outage that was still going on after `since`."""

    def _wait_for_id(self, future: TaskFuture[Any]) -> None:
        """Waits until the service has accepted or refused the future's call, unless the service is stalled."""

    def _wait_until_sent(self, future: TaskFuture[Any]) -> None:
        """Waits until the service has accepted or refused the future's call. Raises NoServiceError in a long outage."""

    def _help_out(self) -> None:
        """Sends calls and polls for results in the calling thread, if no background thread could be started."""

    def _on_callback_added(self) -> None:
        """Called when the program has added a callback to a future."""

    def _status(self, future: TaskFuture[Any]) -> dict[str, Any]:
        raise NotImplementedError

    def _output_so_far(self, future: TaskFuture[Any]) -> str:
        return ""

    def _follow(self, future: TaskFuture[Any]) -> Iterator[str]:
        raise NotImplementedError


class Deferred:
    """A large result that is downloaded when it is first read. A download that fails can be repeated.

    The download has its own thread, so a reader can time out, and a later reader gets the result of the same download.
    """

    def __init__(self, download: Callable[[], Any]) -> None:
        self.download = download
        self.lock = threading.Lock()
        self.attempt: concurrent.futures.Future[Any] | None = None
        self.process = os.getpid()

    def start(self) -> concurrent.futures.Future[Any]:
        """Returns the future of the download, which it starts unless one has succeeded or is in progress."""
        with self.lock:
            last = self.attempt
            # A forked child does not have the thread of a download that its parent started.
            if last and (last.exception() is None if last.done() else self.process == os.getpid()):
                return last
            attempt: concurrent.futures.Future[Any] = concurrent.futures.Future()
            attempt.set_running_or_notify_cancel()
            self.attempt, self.process = attempt, os.getpid()
        try:
            threading.Thread(target=self._run, args=(attempt,), name="ringwise download", daemon=True).start()
        except RuntimeError:  # The interpreter is exiting.
            self._run(attempt)
        return attempt

    def _run(self, attempt: concurrent.futures.Future[Any]) -> None:
        try:
            attempt.set_result(self.download())
        except BaseException as error:  # noqa: BLE001 (it is passed on to the readers)
            attempt.set_exception(error)


class TaskFuture(_Future[T]):
    """The future result of a task. It can be awaited, and it can be an argument of another task."""

    cause: str | None = None
    """If the task failed because a future among its arguments did, the ID of the task in which the failure began."""

    # The client chooses `_id` at submission. The program sees only `_accepted_id`,
    # which is set once the service knows the task.
    _id: str | None = None
    _accepted_id: str | None = None
    _is_accepted = False
    # `_has_waited` is set once the program has waited for the result. `_is_mapped` is set if a `map` will read it.
    _has_waited = _is_mapped = False
    _is_input = False
    # Set if another process may collect the result. Only an explicit cancellation then stops the task.
    _is_detached = False
    # Set if `shutdown` has asked the service to cancel the task unless it has started.
    _is_withdrawn = False
    _inputs: Sequence[TaskFuture[Any]] = ()
    _deferred: Deferred | None = None

    def __init__(self, owner: Owner) -> None:
        super().__init__()
        self._owner = owner
        self._process = os.getpid()
        self._has_callbacks = False
        self._cancel_once = threading.Lock()  # Acquired once and never released, so that only one `cancel` notifies.
        self._output = ""
        self.traceback_text = ""
        """The traceback on the worker, if the task failed."""

    @property
    def task_id(self) -> str | None:
        """The task's ID, which any process can look up at once. Reading it waits until the service has the task.

        It is None if the call was refused, or cancelled before it was sent. It is also None while the service has kept
        the client's submissions waiting for 10 seconds or more; `Client.flush` waits longer.
        """
        if self._accepted_id is None:
            self._owner._wait_for_id(self)
        return self._accepted_id

    @task_id.setter
    def task_id(self, task_id: str | None) -> None:
        self._id = self._accepted_id = task_id

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]} task_id={self._accepted_id}>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("a future can be pickled only as an argument of a task: use its task_id or result() instead")

    def __await__(self) -> Generator[Any, None, T]:
        """Waits for the result without blocking the event loop. Cancelling the coroutine does not cancel the task."""
        return self._result_async().__await__()

    @property
    def output(self) -> str:
        """The beginning and end of the function's printed output, available once the task has ended.

        A cancelled future is done before its task has stopped, so it asks the service, if that is available.
        """
        if self._is_accepted and self.cancelled():
            self._output = self._owner._output_so_far(self) or self._output
        return self._output

    @output.setter
    def output(self, text: str) -> None:
        self._output = text

    def status(self) -> dict[str, Any]:
        """Asks the service for the task's status. Its keys "missing" and "waiting_for" explain why a task waits."""
        return self._owner._status(self)

    def follow(self) -> Iterator[str]:
        """Yields the task's output in pieces as the task prints it, until the task ends."""
        return self._owner._follow(self)

    def done(self) -> bool:
        """Whether the task has ended or was cancelled."""
        # The base class locks the future for this single read, which is a large part of the cost of a short task.
        return self._state not in ("PENDING", "RUNNING")

    def running(self) -> bool:
        """Whether a worker has the task now. This asks the service."""
        return self._is_accepted and not self.done() and self._owner.is_task_running(self) and not self.done()

    def add_done_callback(self, fn: Callable[[concurrent.futures.Future[T]], object]) -> None:
        """Calls `fn` with the future when it is done. The program's exit waits for the call; see `Client`."""
        self._has_callbacks = True
        super().add_done_callback(fn)
        self._owner._on_callback_added()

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
        """Returns the function's result or raises its exception.

        Pressing Ctrl-C during the wait cancels all of the client's tasks, except for those of a `map(..., name=...)`.
        Without a timeout, this method raises NoServiceError once the service has been unavailable for a minute. If the
        future is then still pending, it gets its result when the service is back. The timeout includes the download of
        a result that was left in the service.
        """
        until = None if timeout is None else time.monotonic() + timeout
        if not self.done():
            self._wait(timeout)
        value = super().result(0)
        if self._deferred:
            value = self._deferred.start().result(None if until is None else until - time.monotonic())
        return value

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Returns the function's exception, or None. It waits like `result`."""
        if not self.done():
            self._wait(timeout)
        return super().exception(0)

    def _observe(self, callback: Callable[[Any], object]) -> None:
        """Like `add_done_callback`, but the program does not wait for the callback at exit."""
        super().add_done_callback(callback)

    def _is_awaited(self) -> bool:
        return self._has_waited or bool(self._waiters)  # `wait` and `as_completed` add themselves to `_waiters`.

    def _will_be_read(self) -> bool:
        """Whether a large result should be downloaded as soon as it is ready."""
        if self._is_mapped:
            return True
        return self._has_callbacks or self._is_awaited() or not (self._is_input or self._is_detached)

    def _detach(self) -> None:
        """Keeps Ctrl-C or the end of a `map` from cancelling this task and the unfinished tasks that it depends on."""
        pending: list[TaskFuture[Any]] = [self]
        while pending:
            future = pending.pop()
            if not future._is_detached:
                future._is_detached = True
                pending += future._inputs

    def _begin_wait(self) -> float:
        if self._process != os.getpid():
            raise RuntimeError("this future was submitted before the fork, and only the parent process gets its result")
        self._has_waited = True
        return time.monotonic()

    def _wait(self, timeout: float | None) -> None:
        """Blocks until the future is done or the timeout expires."""
        began_at = self._begin_wait()
        until = began_at + (math.inf if timeout is None else timeout)
        while (seconds := until - time.monotonic()) > 0:
            if self._is_done_within(min(seconds, OUTAGE_CHECK_SECONDS)):
                return
            if timeout is None:
                self._owner._check_outage(self, began_at)

    def _is_done_within(self, seconds: float) -> bool:
        try:
            self._owner._help_out()
            super().exception(seconds)
        except (concurrent.futures.TimeoutError, concurrent.futures.CancelledError):
            return self.done()
        except KeyboardInterrupt:
            self._owner._on_interrupt()
            raise
        return True

    async def _result_async(self) -> T:
        import asyncio  # Most programs do not need this module, which is slow to import.

        loop = asyncio.get_running_loop()
        if not self.done():
            began_at = self._begin_wait()
            ended = loop.create_future()

            def wake(_: object) -> None:
                with contextlib.suppress(RuntimeError):  # The loop has been closed.
                    loop.call_soon_threadsafe(ended.set_result, None)

            self._observe(wake)
            while not self.done():
                self._owner._check_outage(self, began_at)
                await asyncio.wait([ended], timeout=ASYNC_OUTAGE_CHECK_SECONDS)
        if self.cancelled():
            raise asyncio.CancelledError()
        return await asyncio.wrap_future(self._deferred.start()) if self._deferred else self.result()
