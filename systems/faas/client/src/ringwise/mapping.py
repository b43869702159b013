"""`Client.map`: submits the calls, and yields their results in the order of the items."""

from __future__ import annotations

import collections
import concurrent.futures
import functools
import itertools
import math
import sys
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sized
from typing import Any, NamedTuple

from .connection import LOG
from .errors import NoServiceError
from .futures import TaskFuture
from .kinds import UNSHOWN, finisher
from .progress import DRAW_SECONDS, Progress

# How many tasks are submitted ahead of the results that have been read. The lower limit, which keeps several hundred
# slots busy, is for iterables without a length, because they may be slow or infinite.
AHEAD_MAX, UNSIZED_AHEAD_MAX = 100_000, 4096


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
        return AHEAD_MAX if _is_finite(iterables) else UNSIZED_AHEAD_MAX
    if not isinstance(buffersize, int):
        raise TypeError("buffersize must be an integer or None")
    if buffersize < 1:
        raise ValueError("buffersize must be at least 1, or None")
    return buffersize


def _is_finite(iterables: tuple[Iterable[Any], ...]) -> bool:
    return any(isinstance(iterable, Sized) for iterable in iterables)


class Calls:
    """The pending calls of a `map`.

    The `submit` callback submits one task. It returns None if the deadline `until` passes while it has to wait.
    """

    def __init__(
        self,
        submit: Callable[..., TaskFuture[Any] | None],
        iterables: tuple[Iterable[Any], ...],
        chunksize: int,
        progress: Progress | None,
        until: float | None = None,
    ) -> None:
        self.submit, self.progress, self.size, self.until = submit, progress, chunksize, until
        self.futures: collections.deque[TaskFuture[Any]] = collections.deque()
        self.items: Iterator[tuple[Any, ...]] = zip(*iterables)
        self.is_late, self.is_finite = False, _is_finite(iterables)
        if chunksize > 1:
            self.items = _chunks(self.items, chunksize)

    def submit_next(self, count: int) -> None:
        """Submits up to `count` more tasks."""
        for args in itertools.islice(self.items, 0 if self.is_late else count):
            try:
                future = self.submit(*args)
            except NoServiceError:
                self.items = itertools.chain([args], self.items)
                raise
            if future is None:
                self.is_late = True
                return
            self.add(future, len(args) if self.size > 1 else 1)

    def submit_rest(self) -> None:
        """Submits the remaining items, but at most `AHEAD_MAX` tasks if the items may be infinite."""
        before = len(self.futures)
        self.submit_next(sys.maxsize if self.is_finite else AHEAD_MAX)
        if not self.is_finite and len(self.futures) - before == AHEAD_MAX:
            LOG.warning("a map was stopped after %d tasks, and continues if its results are read", len(self.futures))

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

    def results(self, on_first_read: Callable[[Calls], None] = lambda _: None) -> Iterator[Any]:
        """Returns the results in order. Each time a task's result is read, one more task is submitted."""
        return _Results(self._results(on_first_read))

    def _results(self, on_first_read: Callable[[Calls], None]) -> Generator[Any, None, None]:
        on_first_read(self)
        try:
            while self.futures:
                try:
                    result = self._first_result()
                    self.submit_next(1)
                except NoServiceError as error:
                    if error is self.futures[0]._exception:
                        raise
                    yield _Interruption(error)
                    continue
                self.futures.popleft()
                if self.size > 1:
                    yield from result
                else:
                    yield result
            if self.is_late:
                raise concurrent.futures.TimeoutError()
        finally:
            self.cancel()

    def cancel(self) -> None:
        """Cancels the remaining tasks, which are unwanted after an error, a timeout or a `break` by the caller."""
        # Cancel the last task first. If a running task were cancelled first, its slot would start the next queued task.
        for future in reversed(self.futures):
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
    __slots__ = ("__weakref__", "_results")

    def __init__(self, results: Generator[Any, None, None]) -> None:
        self._results = results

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


def _chunks(items: Iterator[tuple[Any, ...]], size: int) -> Iterator[tuple[Any, ...]]:
    while chunk := tuple(itertools.islice(items, size)):
        yield chunk
