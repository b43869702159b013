"""The client: a `concurrent.futures` executor that runs calls on the workers of a faas service."""

from __future__ import annotations

import atexit
import concurrent.futures
import contextlib
import itertools
import os
import re
import sys
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, TypeVar

from . import children, inspection, nested, task_ids
from .addresses import Service
from .backlog import Backlog
from .calls import Call
from .connection import AWAY_SECONDS_MAX, Connection, deadline, request_deadline, sentence
from .data import DataStore
from .errors import NoServiceError, ServiceError
from .function import Exceptions, Function, TaskOptions, unwrapped
from .futures import TaskFuture
from .groups import Group, member_fields
from .initializer import Initializer
from .mapping import Calls, Late, in_chunks, late_after, tasks_ahead
from .outcomes import deliver
from .pickling import PickledCall
from .progress import Progress
from .registration import Functions, Prepared
from .tls import TlsSettings
from .tracking import Tracker

T = TypeVar("T")

URL = "127.0.0.1:8000"

# How long `service()` retries when a proxy cannot reach the service.
FIRST_CONTACT_SECONDS_MAX = 5.0
# The oldest release of the service that this client supports.
SERVICE_VERSION_MIN = (0, 1, 6)

_clients: weakref.WeakSet[Client] = weakref.WeakSet()


class Client(concurrent.futures.Executor, Tracker):
    """Runs functions on the workers of the service at `url`.

    If several services share a store, `url` may give all of their URLs, as a list or separated by commas. The client
    uses the first URL, and moves to the next one whenever a service fails.

    `url` and `token` default to the environment variables RINGWISE_URL and RINGWISE_TOKEN. The client does not connect
    until its first call, so a module can create one whether or not a service is running.

    For an https:// URL, `tls_ca` is a PEM file or directory of the authorities to trust instead of the system's.
    `tls_client_cert` and `tls_client_key` are the PEM files of a client certificate. `tls_server_name` is the name to
    verify instead of the URL's host. Each of these arguments defaults to an environment variable, such as
    RINGWISE_TLS_CA for `tls_ca`. An unusable file raises TlsError.

    The program's exit waits for futures with callbacks, and for all futures after `shutdown`.

    `initializer(*initargs)` runs once in each worker process before the process loads a function of this client. If it
    raises an exception, the unfinished futures and all later calls raise BrokenProcessPool.
    """

    def __init__(
        self,
        url: str | Iterable[str] | None = None,
        token: str | None = None,
        *,
        tls_ca: str | os.PathLike[str] | None = None,
        tls_client_cert: str | os.PathLike[str] | None = None,
        tls_client_key: str | os.PathLike[str] | None = None,
        tls_server_name: str | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
    ) -> None:
        tls = TlsSettings(tls_ca, tls_client_cert, tls_client_key, tls_server_name)
        self._is_relayed = nested.uses_relay(url, bool(token or tls_client_cert or os.environ.get("RINGWISE_TOKEN")))
        url, token = url or os.environ.get("RINGWISE_URL") or URL, token or os.environ.get("RINGWISE_TOKEN")
        self._service = nested.RelayedService() if self._is_relayed else Service(url, token, tls)
        self.url = self._service.url
        self._initializer = Initializer(initializer, initargs, self._is_relayed)
        self._start()

    def _start(self) -> None:
        """Creates the client's queues and locks.

        This runs again in a forked child, which has none of the parent's threads and must not use the parent's locks or
        futures.
        """
        super()._start()
        self._has_answered = self._is_child = False
        self._data = DataStore()
        self._functions = Functions(self._data)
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
        queue: str | None = None,
        env: Mapping[str, str] | None = None,
        concurrency: int | None = None,
        rate_limit: str | float | None = None,
        retry_on: Exceptions | None = None,
        dont_retry_on: Exceptions | None = None,
    ) -> Any:
        """Decorates a function so that it can also run on workers. See `TaskOptions` for the options."""
        options = TaskOptions(
            retries, retry_delay, timeout, delay, priority, queue, env, concurrency, rate_limit, retry_on, dont_retry_on
        )
        if function is not None:
            return Function(self, function, options)
        return lambda function: Function(self, function, options)

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> TaskFuture[T]:
        """Runs `function(*args, **kwargs)` on a worker, and returns its future.

        If the arguments contain futures, the task waits for them and receives their results in their place.
        A process that was forked or started by `multiprocessing` may exit without sending its queued calls. In such a
        process, this method blocks until the service has accepted the call.
        """
        plain, options = unwrapped(function)
        prepared = self._prepare(plain, options)
        future = self._submit(prepared, options.fields(), prepared.call(args, kwargs, self._data))
        if self._may_exit_abruptly():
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
        name: str | None = None,
    ) -> Iterator[T]:
        """Submits a call for each item, and returns an iterator over the results in the order of the items.

        `chunksize` combines that many calls into one task, which helps if a call takes less than a millisecond. At
        most `buffersize` tasks are submitted ahead of the results that have been read. The default is 100,000, or 4,096
        for iterables without a length, which may be infinite. Without `buffersize`, up to 262,144 further items are
        read before this method returns, and all calls run even if the results are never read.
        `timeout` is in seconds from this call. `progress` shows a progress line on standard error.

        With `name`, the tasks form a group, which any process can look up with `Client.group`. The group replaces any
        earlier group of this name. A named `map` returns only once the service has accepted every task. After that,
        neither Ctrl-C nor leaving the iterator early cancels the tasks. A `map` without items leaves no group.
        """
        until = None if timeout is None else time.monotonic() + timeout
        ahead = tasks_ahead(iterables, chunksize, buffersize)
        plain, options = unwrapped(function)
        if options.rate_limit is not None:
            chunksize = 1  # The service limits tasks, so the calls of a chunk would escape the limit.
        requests_until = request_deadline(timeout)
        with deadline(requests_until):
            prepared = self._prepare(in_chunks(plain) if chunksize > 1 else plain, options)
        fields: Iterator[dict[str, Any]] = itertools.repeat(options.fields())
        if name is not None:
            if buffersize:
                raise ValueError("a named map submits all of its items at once, so it cannot have a buffersize")
            group = Group(name, self._service, self._attach)
            items = list(zip(*iterables))
            iterables, ahead = tuple(zip(*items)), sys.maxsize
            fields = member_fields(name, len(items), chunksize, options.fields())
            with deadline(requests_until):
                group.forget()

        def pickle(args: tuple[Any, ...]) -> PickledCall:
            if until is None:
                return prepared.call(args, {}, self._data)
            with late_after(requests_until):
                return prepared.call(args, {}, self._data)

        def submit(call: PickledCall) -> TaskFuture[Any]:
            try:
                if not self._submissions.wait_for_room(until):
                    raise Late()
                if not call.inputs:  # Only an input can cause a request in this thread.
                    return self._submit(prepared, next(fields), call, is_mapped=True)
                with late_after(requests_until):
                    return self._submit(prepared, next(fields), call, is_mapped=True)
            except KeyboardInterrupt:
                self._on_interrupt()
                raise

        line = Progress.of(getattr(function, "__name__", "map"), iterables) if progress else None
        calls = Calls(chunksize, line, until, Backlog(iterables, chunksize, pickle), submit)
        try:
            calls.submit_next(ahead)
            if not buffersize:
                calls.read_ahead()
            if name is not None:
                self._hand_over(calls)
            elif self._may_exit_abruptly():
                calls.submit_before_abrupt_exit()
                for future in calls.futures:
                    self._submissions.wait_until_sent(future, until)
        except BaseException:
            calls.cancel()
            raise
        if name is not None:  # A program that drops the iterator leaves the results to other tasks or processes.
            return calls.results(calls.leave_results_in_service)
        if not calls.backlog:
            return calls.results()
        self._maps.add(calls)
        return calls.results(lambda: self._maps.on_dropped(calls, self._may_exit_abruptly()))

    def future(self, task_id: str | uuid.UUID) -> TaskFuture[Any]:
        """Returns a future for a task that any process has submitted. Raises NotFoundError if there is no such task.

        If the ID was created less than a minute ago, this method waits for the task to reach the service.
        """
        task_id = task_ids.parse(task_id)
        self._connect()
        with contextlib.closing(Connection(self._service)) as connection:
            report = inspection.find(connection, task_id)
            if report is None:
                return self._attach([task_id])[0]
            future = self._foreign_future(task_id)
            deliver(future, report, connection)
            return future

    def group(self, name: str) -> Group:
        """Returns the tasks of the latest `map` with this name. Raises NotFoundError if there is no such group."""
        self._connect()
        group = Group(name, self._service, self._attach)
        group.counts()
        return group

    def groups(self) -> list[str]:
        """Returns the names of the service's groups."""
        self._connect()
        with contextlib.closing(Connection(self._service)) as connection:
            return [group["name"] for group in inspection.get(connection, "/groups")["groups"]]

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stops accepting new calls. With `cancel_futures`, also cancels the tasks that have not started.

        Running tasks finish, as in a process pool. To stop them too, call `cancel_all` first.
        With `wait`, this method blocks until all futures are done and their callbacks have run. If the service is
        unavailable for a minute during that wait, the unfinished futures fail with NoServiceError.
        """
        self._is_shut = True
        try:
            if cancel_futures:
                self._cancel_pending()
            failure = self._maps.submit_rest()
            if wait:
                self._wait_for(self._awaited_at_exit())
                self._download_unread()
            if failure:
                raise failure
        except NoServiceError as error:
            self._give_up(error)
        except KeyboardInterrupt:
            self._on_interrupt()
            raise
        finally:
            self._states.close()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        # After Ctrl-C, do not wait for the remaining tasks.
        if kind is not None and issubclass(kind, KeyboardInterrupt):
            self._on_interrupt()
            self._is_interrupted = True
        if kind is not None:
            self._maps.on_failure()
        self.shutdown(wait=True)

    def service(self) -> dict[str, Any]:
        """Returns the service's version and its task and worker counts. Raises ServiceError if it does not respond."""
        connection = Connection(self._service)
        seconds = AWAY_SECONDS_MAX if self._is_relayed else FIRST_CONTACT_SECONDS_MAX
        try:
            status, answer = connection.ask("GET", "/", away_max=seconds, room_max=seconds, reconnects=self._is_relayed)
        finally:
            connection.close()
        if status != 200 and self._is_relayed:
            raise ServiceError(sentence(status, answer))
        if status != 200 or not isinstance(answer, dict) or answer.get("name") != "faas":
            raise ServiceError(f"the server at {self.url} is not a faas service (status {status})")
        return answer

    def _connect(self) -> None:
        """On the first call, checks that the service responds and is recent enough."""
        if not self._has_answered:
            version = str(self.service().get("version"))
            if tuple(map(int, re.findall(r"\d+", version))) < SERVICE_VERSION_MIN:
                oldest = ".".join(map(str, SERVICE_VERSION_MIN))
                raise ServiceError(
                    f"the faas service at {self.url} is release {version}: upgrade it to {oldest} or later"
                )
            self._is_child = children.is_child()
            children.at_multiprocessing_exit(_at_exit)
            self._has_answered = True

    def _may_exit_abruptly(self) -> bool:
        return self._is_child or self._has_exited

    def _prepare(self, function: Callable[..., Any], options: TaskOptions) -> Prepared:
        if self._is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")
        self._connect()
        settings = self._initializer.added_to(options.settings())
        prepared = self._functions.prepare(function, settings, self._initializer.prefix)
        if prepared.uncopyable:
            probe = self.function(callable, queue=options.queue, env=options.settings().get("env"))
            self._functions.probes.check(options.queue, prepared.uncopyable, lambda: probe.submit(function))
        return prepared

    def _on_broken(self, error: BaseException, culprit: TaskFuture[Any]) -> None:
        if self._initializer.failure is None and self._unfinished.get(culprit):
            self._initializer.failure = error
            self._maps.clear(error)
            for future, call in self._unfinished.copy().items():
                if call and future is not culprit and not future.done():
                    call.fail(error)
                    self.cancel_task(future)

    def _submit(
        self, function: Prepared, fields: dict[str, Any], pickled: PickledCall, is_mapped: bool = False
    ) -> TaskFuture[Any]:
        future: TaskFuture[Any] = TaskFuture(self)
        future._is_mapped = is_mapped
        future._inputs = pickled.inputs
        for each in pickled.inputs:
            self._use_as_input(each)
        if self._is_relayed or "priority" in fields:
            pickled.payload, fields = nested.with_lineage(self._service, pickled.payload, fields)
        future._id = task_ids.new()
        if self._is_relayed:
            nested.RELAY.add_child(future._id)
        call = self._unfinished[future] = Call(future, function.registered, pickled, fields)
        if self._initializer.failure is None:
            self._submissions.submit(call)
        else:  # The initializer failed after the function was prepared, for example during a `map`.
            call.fail(self._initializer.failure)
        return future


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
            client._on_interrupt()
    Tracker._has_exited = nested.RELAY is None  # A worker calls this function at the end of a task.


def _after_fork() -> None:
    for client in list(_clients):
        client._start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
