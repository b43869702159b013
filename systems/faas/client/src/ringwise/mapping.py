"""`Client.map`: submits the calls, and yields their results in the order of the items."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import functools
import math
import sys
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, NamedTuple

from .backlog import Backlog, is_sized
from .connection import LOG, deadline
from .errors import NoServiceError
from .futures import TaskFuture
from .kinds import UNSHOWN, finisher
from .pickling import PickledCall
from .progress import DRAW_SECONDS, Progress

# How many tasks are submitted ahead of the results that have been read. The lower limit, which keeps several hundred
# slots busy, is for iterables without a length, because they may be slow or infinite.
AHEAD_MAX, UNSIZED_AHEAD_MAX = 100_000, 4096
# Beyond those tasks, `map` reads this many times `UNSIZED_AHEAD_MAX` items into its backlog before it returns.
BACKLOG_FACTOR = 64
# An unread map over an iterable without a length may be endless. After the first number of tasks, it waits for the
# workers to keep up, which bounds its memory. After the second, it fails, unless it is part of a task.
UNPACED_TASKS_MAX, UNREAD_TASKS_MAX = 200_000, 1_000_000


class Late(Exception):
    """The timeout of a `map` has expired during a submission. A TimeoutError could also come from the iterables."""


@contextlib.contextmanager
def late_after(until: float | None) -> Iterator[None]:
    """Makes the calling thread's requests raise `Late` once `time.monotonic()` has passed `until`."""
    try:
        with deadline(until):
            yield
    except concurrent.futures.TimeoutError:
        raise Late() from None


def in_chunks(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a function so that one task runs several calls of it.

    The wrapper is a closure, which is pickled by value, so workers do not need ringwise installed.
    """
    finish = finisher()

    def call_each(*calls: tuple[Any, ...]) -> list[Any]:
        results = []
        for args in calls:
            results.append(finish(function(*args)))
        return results

    call_each.__code__ = call_each.__code__.replace(co_filename=UNSHOWN)
    call_each.__name__ = str(getattr(function, "__name__", "function"))
    return call_each


def tasks_ahead(iterables: tuple[Iterable[Any], ...], chunksize: int, buffersize: int | None) -> int:
    """Checks the arguments of `map`, and returns how many tasks `map` submits before it returns its iterator."""
    if chunksize < 1:
        raise ValueError("chunksize must be at least 1")
    if not buffersize:
        return AHEAD_MAX if is_sized(iterables) else UNSIZED_AHEAD_MAX
    if not isinstance(buffersize, int):
        raise TypeError("buffersize must be an integer or None")
    if buffersize < 1:
        raise ValueError("buffersize must be at least 1, or None")
    return buffersize


class Calls:
    """The pending calls of a `map`.

    The `submit` callback submits one task. Like the backlog, it raises `Late` if the deadline `until` passes while it
    has to wait. The tasks of a group already exist, so a group has neither.
    """

    def __init__(
        self,
        chunksize: int,
        progress: Progress | None,
        until: float | None,
        backlog: Backlog | None = None,
        submit: Callable[[PickledCall], TaskFuture[Any]] | None = None,
    ) -> None:
        self.submit, self.progress, self.size, self.until = submit, progress, chunksize, until
        self.backlog = backlog
        """None once there is nothing more to submit."""
        self.futures: collections.deque[TaskFuture[Any]] = collections.deque()
        self.lock = threading.RLock()  # `shutdown` may submit calls while another thread reads results.
        self.on_closed: Callable[[], object] = lambda: None
        self.submitted = 0
        self.error: BaseException | None = None
        """The reason why some results are missing. The iterator raises it after the last of `futures`."""
        self.runs_to_end = False
        """Whether the iterables are read to their end even if nobody asks for the results."""
        self.is_dropped = False

    def read_ahead(self) -> None:
        """Fills the backlog, and promises to run all calls. It leaves most of the map's timeout for the results."""
        if self.backlog and not self.error:
            self.runs_to_end = True
            self.backlog.read_ahead(BACKLOG_FACTOR * UNSIZED_AHEAD_MAX // self.size + 1, self._seconds_left() / 4)

    def is_read_ahead(self) -> bool:
        """Whether the remaining calls can be submitted without using the program's iterables."""
        backlog = self.backlog
        return backlog is not None and backlog.is_complete

    def is_short(self) -> bool:
        """Whether calls remain, and all of them can be submitted at once."""
        backlog = self.backlog
        return backlog is not None and backlog.is_short

    def submit_before_abrupt_exit(self) -> None:
        """Submits the remaining calls now, for a process that may end without running its exit handlers."""
        if self.is_short():
            self.submit_next(sys.maxsize)
        elif self.backlog and self.runs_to_end and not self.backlog.is_endless:
            LOG.warning(
                "the input of a map may be endless, so only %d tasks were submitted; read or drop its iterator "
                "before this child process ends, or pass a list",
                self.submitted,
            )

    def submit_next(self, count: int) -> None:
        """Submits up to `count` more tasks."""
        with self.lock:
            while count and (backlog := self.backlog) and self.submit and not self.error:
                try:
                    if not backlog.ready and not backlog.refill():
                        return self._close()
                    call, items = backlog.ready[0]
                    future = self.submit(call)
                except Late:
                    self.error = concurrent.futures.TimeoutError()
                    return
                backlog.ready.popleft()
                self.add(future, items)
                self.submitted += 1
                count -= 1
                if not self.backlog:  # Another thread has called `abort`, and may have missed this future.
                    future.cancel()

    def submit_rest(self, is_final: bool = False, is_unlimited: bool = False) -> None:
        """Submits the calls whose results the program has not asked for. With `is_final`, it never will.

        If the items may be endless and the program can still read the results, this stops after `AHEAD_MAX` tasks.
        If it cannot, this raises RuntimeError after `UNREAD_TASKS_MAX` tasks, unless `is_unlimited` is set.
        """
        with self.lock:
            backlog = self.backlog
            if not backlog or not (self.runs_to_end or backlog.is_short):
                return
            is_finite = backlog.is_sized or backlog.is_short
            is_unreadable = self.is_dropped or (is_final and self.runs_to_end and not backlog.is_complete)
            if is_unreadable and not backlog.is_endless:
                self._submit_and_forget(is_finite, math.inf if is_finite or is_unlimited else UNREAD_TASKS_MAX)
            elif is_finite:
                self.submit_next(sys.maxsize)
            else:
                self.submit_next(AHEAD_MAX)
                self.runs_to_end = self.runs_to_end and not backlog.is_endless
                if self.backlog:
                    LOG.warning("a map was stopped after %d tasks, and continues if it is read", self.submitted)
            if self.backlog and self.error and (is_final or self.is_dropped):
                raise self.error  # The map has timed out, and its iterator will never report that.

    def _submit_and_forget(self, is_finite: bool, tasks_max: float) -> None:
        """Submits all calls without keeping their results."""
        self.is_dropped = True
        while self.backlog and not self.error:
            if self.submitted > tasks_max:
                raise RuntimeError(
                    f"an unread map still had items after {self.submitted} tasks: pass buffersize to map if they are "
                    "endless, or read its results to run them all"
                )
            if not is_finite and self.submitted > UNPACED_TASKS_MAX and self.futures:
                with contextlib.suppress(concurrent.futures.CancelledError):
                    self.futures[0].exception()
            self.futures.clear()
            self.submit_next(UNSIZED_AHEAD_MAX)
            if self.futures:
                last = self.futures[-1]
                last._owner._wait_until_sent(last)
                if not last._is_accepted and isinstance(last._exception, NoServiceError):
                    self.error = last._exception  # Each further batch would wait for its own timeout.
                    raise self.error

    def abort(self, error: BaseException | None) -> None:
        """Discards the calls that have not been submitted."""
        self.error = error or concurrent.futures.CancelledError()
        self._close()

    def _close(self) -> None:
        self.backlog = None
        self.on_closed()

    def leave_results_in_service(self) -> None:
        """Stops downloading large results as they become ready."""
        for future in self.futures:
            future._is_mapped = False

    def add(self, future: TaskFuture[Any], items: int) -> None:
        """Appends a task, which counts as this many items in the progress line."""
        self.futures.append(future)
        if self.progress:
            future._observe(functools.partial(self.progress.add, items))
            self.progress.draw()

    def results(self, on_dropped: Callable[[], None] = lambda: None) -> Iterator[Any]:
        """Returns the results in order. Each time a task's result is read, one more task is submitted.

        `on_dropped` is called when the program no longer references the iterator.
        """
        return _Results(self, on_dropped)

    def _results(self) -> Generator[Any, None, None]:
        if self.is_dropped:
            raise RuntimeError("the results of this map were discarded when the program began to exit")
        self.runs_to_end = False
        try:
            while self.futures:
                try:
                    # The results are popped from a list, so that no variable keeps one alive after it was yielded.
                    results = self._first_result()[::-1] if self.size > 1 else [self._first_result()]
                    if self.backlog:
                        self.submit_next(1)
                except NoServiceError as error:
                    if error is self.futures[0]._exception:
                        raise
                    yield _Interruption(error)
                    continue
                self.futures.popleft()
                while results:
                    yield results.pop()
            if self.error:
                raise self.error
        finally:
            self.cancel()

    def cancel(self) -> None:
        """Cancels the remaining tasks, which are unwanted after an error, a timeout or a `break` by the caller."""
        self._close()
        # Cancel the last task first. If a running task were cancelled first, its slot would start the next queued task.
        for future in reversed(self.futures.copy()):
            if not future._is_detached:
                future.cancel()
        if self.progress:
            self.progress.finish()

    def _first_result(self) -> Any:
        future = self.futures[0]
        if self.progress:
            self.progress.draw()
        if self.progress and not future.done():
            began_at = future._begin_wait()
            while self._seconds_left() > 0 and not future._is_done_within(min(DRAW_SECONDS, self._seconds_left())):
                self.progress.draw()
                if self.until is None:
                    future._owner._check_outage(future, began_at)
        return future.result(None if self.until is None else self._seconds_left())

    def _seconds_left(self) -> float:
        return math.inf if self.until is None else max(0.0, self.until - time.monotonic())


class _Interruption(NamedTuple):
    error: NoServiceError


class _Results:
    """The iterator of a `map`. Unlike a generator, it can continue after it has raised NoServiceError."""

    # If this iterator is passed to a task, pickling fails, and `pickling._culprit` looks for the cause inside any
    # object that has a `__dict__`. With `__slots__`, the error message mentions the user's argument instead of the
    # private attribute `_results`.
    __slots__ = ("__weakref__", "_calls", "_on_dropped", "_results")

    def __init__(self, calls: Calls, on_dropped: Callable[[], None]) -> None:
        self._calls, self._on_dropped, self._results = calls, on_dropped, calls._results()

    def __del__(self) -> None:
        self._results.close()  # This cancels the remaining tasks only if the program has begun to read.
        self._on_dropped()

    def __iter__(self) -> _Results:
        return self

    def __next__(self) -> Any:
        result = next(self._results)
        if type(result) is _Interruption:
            raise result.error
        return result

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("to pass on the results of a map, give it a name and pass `client.group(name).futures`")

    def close(self) -> None:
        """Ends the iteration, like the `close` method of a generator."""
        self._results.close()
        if (backlog := self._calls.backlog) and not backlog.is_sized:
            self._calls.runs_to_end = False
