"""Tracks a client's unfinished futures, and decides what happens to them on Ctrl-C, at shutdown and at exit."""

from __future__ import annotations

import concurrent.futures
import contextlib
import sys
import threading
import time
import weakref
from collections.abc import Iterator
from typing import Any

from . import inspection, notebook
from .addresses import Service
from .background import RECHECK_SECONDS, current_queue
from .calls import Call
from .connection import LOG, Connection
from .errors import NoServiceError, RemoteError, ServiceError
from .futures import Owner, TaskFuture
from .mapping import Calls
from .open_maps import OpenMaps
from .outcomes import fail
from .status_requests import States
from .tasks import SENDS_MAX, Cancellations, Results, Submissions

# How long cancellation waits for the service to confirm.
CANCEL_FLUSH_SECONDS_MAX = 3.0
# The same for `cancel()` of the client's last pending future, which is looked for among at most this many futures.
LAST_CANCEL_SECONDS_MAX, LAST_CHECKED_MAX = 0.5, 16


class Tracker(Owner):
    """The part of `Client` that owns the futures and the background queues."""

    _service: Service
    _is_relayed = False
    # True once the exit handler has run. Other exit handlers can still submit calls, and must then wait for them.
    _has_exited = False

    def _start(self) -> None:
        self._all_finished = threading.Condition()
        self._is_shut = False
        # True once Ctrl-C has ended a `with` block. The program then exits without waiting for tasks that still run.
        self._is_interrupted = False
        # Maps each future to its call, in the order of submission. The call is None for the futures that
        # `Client.future` and `Client.group` create.
        self._unfinished: dict[TaskFuture[Any], Call | None] = {}
        # The completed calls of `submit` whose large results were left in the service.
        self._deferred: weakref.WeakSet[TaskFuture[Any]] = weakref.WeakSet()
        self._maps = OpenMaps(is_unlimited=self._is_relayed)
        self._is_finishing = False
        self._states = States(self._service)
        self._results = Results(self._service, self._resubmit)
        self._submissions = Submissions(self._service, self._on_accepted)
        self._cancellations = Cancellations(self._service)

    def flush(self) -> None:
        """Waits until the service has accepted or refused every call so far. Raises NoServiceError in a long outage."""
        self._maps.flush()
        for future in list(self._unfinished):
            self._submissions.wait_until_sent(future)

    def cancel_all(self) -> None:
        """Cancels every unfinished task that this client has submitted, and waits for the service to confirm."""
        self._maps.clear()
        self._cancel(self._own_futures())

    def is_task_running(self, future: TaskFuture[Any]) -> bool:
        """Whether a worker has the task of a future. False if the service does not answer."""
        return self._states.is_running(future)

    def on_finished(self, future: TaskFuture[Any]) -> None:
        """Called by a future when it is done and its callbacks have returned."""
        with self._all_finished:
            future._inputs = ()
            if self._unfinished.pop(future, None) and future._deferred and not future._is_detached:
                self._deferred.add(future)
            if not self._unfinished:
                self._all_finished.notify_all()

    def cancel_task(self, future: TaskFuture[Any]) -> None:
        """Asks the service to cancel the task of a cancelled future."""
        if future._is_accepted:
            self._cancellations.put([str(future._id)])
            # The program may stop the service next, which would wait for the task unless the cancellation came first.
            is_last = len(self._unfinished) <= LAST_CHECKED_MAX and all(each.done() for each in self._unfinished.copy())
            if is_last and current_queue() is None:
                self._cancellations.flush(LAST_CANCEL_SECONDS_MAX)

    def _own_futures(self) -> list[TaskFuture[Any]]:
        return [future for future, call in self._unfinished.copy().items() if call]

    def _cancel(self, futures: list[TaskFuture[Any]]) -> None:
        for future in reversed(futures):
            future.cancel()
        self._submissions.flush(CANCEL_FLUSH_SECONDS_MAX)
        self._cancellations.flush(CANCEL_FLUSH_SECONDS_MAX)

    def _on_interrupt(self) -> None:
        if notebook.is_closing():
            self._detach_all()
        else:
            self._maps.clear()
        self._cancel([future for future in list(self._unfinished) if not future._is_detached])

    def _detach_all(self) -> None:
        """Marks all unfinished futures as detached, so that their tasks outlive the program.

        When the program ends, the iterators that `map` returned are closed, which would otherwise cancel their tasks.
        """
        for future in list(self._unfinished):
            future._is_detached = True

    def _check_outage(self, future: TaskFuture[Any], since: float) -> None:
        (self._results if future._is_accepted else self._submissions).outage.check(since)

    def _wait_for_id(self, future: TaskFuture[Any]) -> None:
        if future in self._unfinished:
            self._submissions.wait_unless_stalled(future)

    def _wait_until_sent(self, future: TaskFuture[Any]) -> None:
        self._submissions.wait_until_sent(future)

    def _help_out(self) -> None:
        for queue in (self._submissions, self._results):
            if not queue.threads:
                queue.help_out()

    def _on_callback_added(self) -> None:
        if self._has_exited and not self._is_finishing and current_queue() is None:
            self._finish()

    def _status(self, future: TaskFuture[Any]) -> dict[str, Any]:
        self._wait_until_accepted(future)
        with contextlib.closing(Connection(self._service)) as connection:
            return inspection.get(connection, f"/status/{future._id}")

    def _output_so_far(self, future: TaskFuture[Any]) -> str:
        return self._states.output(future)

    def _follow(self, future: TaskFuture[Any]) -> Iterator[str]:
        self._wait_until_accepted(future)
        future._has_waited = True
        return inspection.follow_output(self._service, str(future._id))

    def _wait_until_accepted(self, future: TaskFuture[Any], until: float | None = None) -> None:
        """Waits until the service has the task. Raises the future's error if the call was refused or cancelled."""
        if future in self._unfinished and not self._submissions.wait_until_sent(future, until):
            raise concurrent.futures.TimeoutError()
        if not future._is_accepted:
            future.result(0)

    def _use_as_input(self, future: TaskFuture[Any]) -> None:
        """Ensures that the task of `future` reaches the service before the task that takes it as an argument.

        This client sends its own calls in order, so the method waits only for a task that was submitted elsewhere.
        """
        future._is_input = True
        if not future._is_accepted and future not in self._unfinished and not future.done():
            with contextlib.closing(Connection(self._service)) as connection:
                inspection.find(connection, str(future._id))

    def _hand_over(self, calls: Calls) -> None:
        """Waits until the service has accepted all tasks of a group.

        If the service refuses a task, the error is raised here, because the program may never read the results.
        """
        for future in calls.futures:
            future._detach()
        for future in calls.futures:
            self._wait_until_accepted(future, calls.until)
        if calls.error:
            raise calls.error

    def _foreign_future(self, task_id: str) -> TaskFuture[Any]:
        future: TaskFuture[Any] = TaskFuture(self)
        future.task_id = task_id
        future._is_accepted = future._is_detached = True
        return future

    def _attach(self, task_ids: list[str]) -> list[TaskFuture[Any]]:
        """Returns futures for tasks that the service already has, and starts to poll for their results."""
        futures = [self._foreign_future(task_id) for task_id in task_ids]
        self._unfinished.update(dict.fromkeys(futures))
        self._results.put(futures)
        return futures

    def _on_accepted(self, calls: list[Call]) -> None:
        # If a future was cancelled before its task was accepted, the cancellation could not be sent. Send it now.
        cancelled = [str(call.future._id) for call in calls if call.future.cancelled()]
        if cancelled:
            self._cancellations.put(cancelled)
        self._results.put([call.future for call in calls if not call.future.done()])

    def _resubmit(self, future: TaskFuture[Any]) -> bool:
        call = self._unfinished.get(future)
        if call is None or call.pickled is None or call.sends >= SENDS_MAX:
            return False
        future._is_accepted = False
        self._submissions.submit(call)
        return True

    def _cancel_pending(self) -> None:
        self._maps.clear()
        for unsent in self._submissions.drain():
            unsent.future.cancel()
        # Wait until the batch that is being sent is accepted, so that the service can decide which tasks have started.
        self._submissions.flush(CANCEL_FLUSH_SECONDS_MAX)
        accepted = []
        for future, call in reversed(self._unfinished.copy().items()):
            if not future._is_accepted:
                future.cancel()
            elif call:
                accepted.append(future)
        try:
            self._states.cancel_queued(accepted)
        except ServiceError as error:
            LOG.warning("%d tasks could not be cancelled: %s", len(accepted), error)

    def _wait_for(self, futures: list[TaskFuture[Any]]) -> None:
        """Waits until the futures are done and their callbacks have returned. Raises NoServiceError in an outage."""
        began_at = time.monotonic()
        if current_queue() is not None:
            # The caller is a callback in a background thread. It would deadlock by waiting for its own return.
            return
        for future in futures:
            # Do not wait for a cancelled future. Its callbacks run in the thread that cancelled it, so the caller may
            # be one of those callbacks.
            while future in self._unfinished and not future.cancelled():
                for queue in (self._submissions, self._results):
                    queue.outage.check(began_at)
                self._help_out()
                with self._all_finished:
                    self._all_finished.wait_for(lambda: not self._unfinished, RECHECK_SECONDS)

    def _download_unread(self) -> None:
        """Downloads large results so that they stay readable without the service. Skips the inputs of other tasks."""
        with self._all_finished:
            futures = [future for future in self._deferred if not future._is_input and not self._is_interrupted]
        for future in futures:
            with contextlib.suppress(RemoteError):  # The error is raised again when the program reads the result.
                future.result()

    def _give_up(self, error: NoServiceError) -> None:
        """Fails the unfinished futures. Tasks that the service has accepted still run."""
        futures = list(self._unfinished)
        if unsent := sum(not future._is_accepted for future in futures):
            LOG.error("%d calls could not be sent: %s", unsent, error)
        for future in futures:
            fail(future, error)

    def _awaited_at_exit(self) -> list[TaskFuture[Any]]:
        if self._is_interrupted:
            return []
        calls = self._unfinished.copy().items()
        return [
            each for each, call in calls if (each._has_callbacks or (call and self._is_shut)) and not each.cancelled()
        ]

    def _wait_at_exit(self) -> None:
        """Waits for the futures that have a callback, or for all of them after `shutdown`."""
        # Callbacks may submit further calls.
        while awaited := self._awaited_at_exit():
            self._wait_for(awaited)
            self._maps.finish()

    def _finish(self) -> None:
        """Sends all pending calls when the program exits, and waits for callbacks."""
        if hasattr(sys, "last_type") and not hasattr(sys, "ps1"):
            self._maps.on_failure()
        self._is_finishing = True
        try:
            self._maps.finish()
            self._wait_at_exit()
            self.flush()
        except NoServiceError as error:
            return self._give_up(error)
        finally:
            self._is_finishing = False
        self._detach_all()
        self._submissions.flush(CANCEL_FLUSH_SECONDS_MAX)
        self._cancellations.flush(CANCEL_FLUSH_SECONDS_MAX)
