"""The client: a `concurrent.futures` executor that runs calls on the workers of a faas service."""

from __future__ import annotations

import atexit
import concurrent.futures
import math
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from . import children
from .background import RECHECK_SECONDS, current_queue
from .connection import LOG, Connection, Service
from .data import DataStore
from .errors import ServiceError
from .function import Function, TaskOptions, unwrapped
from .futures import Owner, TaskFuture
from .mapping import Calls, in_chunks, tasks_ahead
from .progress import Progress
from .registration import Functions, Prepared
from .states import States
from .tasks import Call, Cancellations, Results, Submissions
from .tls import TlsSettings

T = TypeVar("T")

URL = "127.0.0.1:8000"

# How long cancellation waits for the service to confirm.
CANCEL_FLUSH_SECONDS_MAX = 3.0
# How long `service()` retries when a proxy cannot reach the service.
FIRST_CONTACT_SECONDS_MAX = 5.0

_clients: weakref.WeakSet[Client] = weakref.WeakSet()


class Client(concurrent.futures.Executor, Owner):
    """Runs functions on the workers of the service at `url`.

    The arguments default to the environment variables RINGWISE_URL and RINGWISE_TOKEN. The client does not connect
    until its first call, so a module can create one whether or not a service is running.

    For an https:// URL, `tls_ca` is a PEM file or directory of the authorities to trust instead of the system's.
    `tls_client_cert` and `tls_client_key` are the PEM files of a client certificate. `tls_server_name` is the name to
    verify instead of the URL's host. They default to RINGWISE_TLS_CA and so on. An unusable file raises TlsError.
    """

    def __init__(
        self,
        url: str | None = None,
        token: str | None = None,
        *,
        tls_ca: str | os.PathLike[str] | None = None,
        tls_client_cert: str | os.PathLike[str] | None = None,
        tls_client_key: str | os.PathLike[str] | None = None,
        tls_server_name: str | None = None,
    ) -> None:
        tls = TlsSettings(tls_ca, tls_client_cert, tls_client_key, tls_server_name)
        self._service = Service(
            url or os.environ.get("RINGWISE_URL") or URL, token or os.environ.get("RINGWISE_TOKEN"), tls
        )
        self.url = self._service.url
        self._start()

    def _start(self) -> None:
        """Creates the client's queues and locks.

        This runs again in a forked child, which has none of the parent's threads and must not use the parent's locks or
        futures.
        """
        self._all_finished = threading.Condition()
        self._is_shut = self._has_answered = self._is_child = False
        # A dict keeps the order of submission.
        self._unfinished: dict[TaskFuture[Any], None] = {}
        # The `map` calls that still have items to submit, and whose results the program has not started to read.
        self._unread: set[Calls] = set()
        self._states = States(self._service)
        self._results = Results(self._service, self._resubmit)
        self._submissions = Submissions(self._service, self._on_accepted)
        self._data = DataStore(self._service)
        self._functions = Functions(self._data)
        self._cancellations = Cancellations(self._service)
        _clients.add(self)

    def __repr__(self) -> str:
        return f"<ringwise.Client {self.url}, {len(self._unfinished)} unfinished>"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError("a Client cannot be pickled: it works only in the process that created it")

    def function(
        self,
        function: Callable[..., Any] | None = None,
        *,
        retries: int | None = None,
        retry_delay: float | None = None,
        timeout: float | None = None,
        delay: float | None = None,
        priority: int | None = None,
    ) -> Any:
        """Decorates a function so that it can also run on workers. See `TaskOptions` for the options."""
        options = TaskOptions(retries, retry_delay, timeout, delay, priority)
        if function is not None:
            return Function(self, function, options)
        return lambda function: Function(self, function, options)

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> TaskFuture[T]:
        """Runs `function(*args, **kwargs)` on a worker, and returns its future.

        In a child process, this method blocks until the service has accepted the call.
        """
        plain, options = unwrapped(function)
        future = self._submit(self._prepare(plain), options, args, kwargs)
        if self._is_child:
            self._submissions.wait_until_sent(future)
        return future

    def map(
        self,
        function: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
    ) -> Iterator[T]:
        """Submits a call for each item, and returns an iterator over the results in the order of the items.

        With `buffersize`, at most that many tasks are submitted ahead of the results that have been read. Without it,
        all items are submitted at once, except that an iterable without a length, which may be infinite, is read
        100,000 items ahead. `timeout` is in seconds from this call. `chunksize` combines that many calls into one task,
        which helps if a call takes less than a millisecond. `progress` shows a progress line on standard error.
        """
        until = None if timeout is None else time.monotonic() + timeout
        ahead = tasks_ahead(iterables, chunksize, buffersize)
        plain, options = unwrapped(function)
        prepared = self._prepare(in_chunks(plain) if chunksize > 1 else plain)

        def submit(*args: Any) -> TaskFuture[Any] | None:
            try:
                has_room = self._submissions.wait_for_room(until)
                return self._submit(prepared, options, args, {}) if has_room else None
            except KeyboardInterrupt:
                self.cancel_all()
                raise

        line = Progress.of(getattr(function, "__name__", "map"), iterables) if progress else None
        calls = Calls(submit, iterables, chunksize, line, until)
        try:
            calls.submit_next(ahead)
            if self._is_child:
                for future in calls.futures:
                    self._submissions.wait_until_sent(future, until)
        except BaseException:
            calls.cancel()
            raise
        if buffersize is None and len(calls.futures) == ahead:
            self._unread.add(calls)
        return calls.results(self._unread.discard)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stops accepting new calls. With `cancel_futures`, also cancels the tasks that have not started.

        With `wait`, this method blocks until all futures are done and their callbacks have run. Without `wait`, it
        returns without waiting for them, and the program waits for them when it exits.
        """
        self._is_shut = True
        try:
            if cancel_futures:
                self._cancel_pending()
            self._submit_unread()
            if wait:
                self._wait_for(list(self._unfinished))
        except KeyboardInterrupt:
            self.cancel_all()
            raise
        self._states.close()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        # After Ctrl-C, do not wait for the remaining tasks.
        if kind is not None and issubclass(kind, KeyboardInterrupt):
            self.cancel_all()
        if kind is not None:
            self._unread.clear()  # The input of a map may be endless.
        self.shutdown(wait=True)

    def cancel_all(self) -> None:
        """Cancels every unfinished task, including running ones, and waits for the service to confirm."""
        self._unread.clear()
        for future in reversed(list(self._unfinished)):
            future.cancel()
        self._submissions.flush(CANCEL_FLUSH_SECONDS_MAX)
        self._cancellations.flush(CANCEL_FLUSH_SECONDS_MAX)

    def is_task_running(self, future: TaskFuture[Any]) -> bool:
        """Whether a worker has the task of a future. False if the service does not answer."""
        return self._states.is_running(future)

    def on_finished(self, future: TaskFuture[Any]) -> None:
        """Called by a future when it is done and its callbacks have returned."""
        with self._all_finished:
            self._unfinished.pop(future, None)
            if not self._unfinished:
                self._all_finished.notify_all()

    def cancel_task(self, future: TaskFuture[Any]) -> None:
        """Asks the service to cancel the task of a cancelled future."""
        if future.task_id is not None:
            self._cancellations.put([future.task_id])

    def service(self) -> dict[str, Any]:
        """Returns the service's version and its task and worker counts. Raises ServiceError if it does not respond."""
        connection = Connection(self._service)
        seconds = FIRST_CONTACT_SECONDS_MAX
        try:
            status, answer = connection.ask("GET", "/", away_max=seconds, room_max=seconds, reconnects=False)
        finally:
            connection.close()
        if status != 200 or not isinstance(answer, dict) or answer.get("name") != "faas":
            raise ServiceError(f"the server at {self.url} is not a faas service (status {status})")
        return answer

    def _prepare(self, function: Callable[..., Any]) -> Prepared:
        if self._is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if not self._has_answered:
            self.service()
            self._is_child = children.is_child()
            children.at_multiprocessing_exit(_at_exit)
            self._has_answered = True
        return self._functions.prepare(function)

    def _submit(
        self, function: Prepared, options: TaskOptions, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> TaskFuture[Any]:
        future: TaskFuture[Any] = TaskFuture(self)
        call = Call(future, function.registered, function.call(args, kwargs, self._data), options)
        self._unfinished[future] = None
        self._submissions.submit(call)
        return future

    def _on_accepted(self, calls: list[Call]) -> None:
        # If a future was cancelled before its task had an ID, the cancellation could not be sent. Send it now.
        cancelled = [str(call.future.task_id) for call in calls if call.future.cancelled()]
        if cancelled:
            self._cancellations.put(cancelled)
        self._results.put([call for call in calls if not call.future.done()])

    def _resubmit(self, calls: list[Call]) -> None:
        for call in calls:
            self._submissions.submit(call)

    def _submit_unread(self) -> None:
        """Submits the remaining items of unread maps, because every call must run even if its result is never read."""
        while self._unread:
            self._unread.pop().submit_next(sys.maxsize)

    def _cancel_pending(self) -> None:
        self._unread.clear()
        for call in self._submissions.drain():
            call.future.cancel()
        # Wait until the batch that is being sent has its task IDs. They are needed to ask the service to cancel only
        # the tasks that have not started.
        self._submissions.flush(CANCEL_FLUSH_SECONDS_MAX)
        accepted = []
        for future in reversed(list(self._unfinished)):
            if future.task_id is None:
                future.cancel()
            else:
                accepted.append(future)
        try:
            self._states.cancel_queued(accepted)
        except ServiceError as error:
            LOG.warning("%d tasks could not be cancelled: %s", len(accepted), error)

    def _wait_for(self, futures: list[TaskFuture[Any]]) -> None:
        """Waits until the futures are done and their callbacks have returned."""
        if current_queue() is not None:
            # The caller is a callback in a background thread. Waiting for that same callback would deadlock.
            return
        for future in futures:
            # The callbacks of a cancelled future run in the thread that cancelled it, which may be this one.
            while future in self._unfinished and not future.cancelled():
                self._submissions.help_out()
                self._results.help_out()
                with self._all_finished:
                    self._all_finished.wait_for(lambda: not self._unfinished, RECHECK_SECONDS)

    def _is_awaited_at_exit(self, future: TaskFuture[Any]) -> bool:
        return (self._is_shut or future._has_callbacks) and not future.cancelled()

    def _finish(self) -> None:
        """Sends all pending calls when the program exits.

        It waits for a result only if `shutdown` was called or the future has a callback.
        """
        if hasattr(sys, "last_type"):
            self._unread.clear()  # The program has failed, and the input of a map may be endless.
        self._submit_unread()
        # Callbacks may submit further calls.
        while awaited := [each for each in list(self._unfinished) if self._is_awaited_at_exit(each)]:
            self._wait_for(awaited)
        self._submissions.flush(math.inf)
        self._cancellations.flush(CANCEL_FLUSH_SECONDS_MAX)


@atexit.register
def _at_exit() -> None:
    """Submits pending calls at exit, even if the program never waited for them. After Ctrl-C, cancels them."""
    is_interrupted = getattr(sys, "last_type", None) is KeyboardInterrupt and not hasattr(sys, "ps1")
    for client in list(_clients):
        try:
            if not is_interrupted:
                client._finish()
        except KeyboardInterrupt:
            is_interrupted = True
        if is_interrupted:
            client.cancel_all()


def _after_fork() -> None:
    for client in list(_clients):
        client._start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
