"""Background threads that submit calls in batches, poll for results and cancel tasks on behalf of futures."""

from __future__ import annotations

import math
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from .addresses import Service
from .background import RECHECK_SECONDS, BackgroundQueue, current_queue
from .calls import Call
from .connection import LOG, Connection, sentence
from .data import upload
from .errors import NoServiceError, ServiceError
from .futures import TaskFuture
from .inspection import StallWarnings
from .outcomes import INLINE_BYTES_MAX, deliver, fail
from .pickling import PickledFunction, text

# The maximum number of calls and bytes in one request. Both are well below the service's own limits.
BATCH_CALLS_MAX, BATCH_BYTES_MAX = 1000, 4 << 20
# A payload of up to this size is kept after it is sent, so that it can be resubmitted if the service loses the task.
KEPT_BYTES_MAX = 1 << 20
# While more than this many bytes are queued for sending, `map` blocks its caller.
WAITING_BYTES_MAX = 128 << 20
# How long a registration is retried while the service has no room for more functions. The time is short, because the
# service may never have room, and because all other calls are blocked during the retries.
FUNCTION_ROOM_SECONDS_MAX = 5.0
# The maximum number of times that a task is sent. A service with `--store memory` loses its tasks on every restart.
SENDS_MAX = 4
# The maximum number of times that a call's large arguments are uploaded. The service may evict them before the call
# arrives.
UPLOADS_MAX = 5
# Reading `task_id` waits for the call to be accepted, unless a batch has been in flight for this long. The limit is
# per batch, so that reading the IDs of many futures waits only once while the service is full or unavailable.
STALL_SECONDS_MAX = 10.0


class Submissions(BackgroundQueue[Call]):
    """Submits calls in batches.

    Calls are sent as soon as no request is in flight, so a lone call is never delayed. Calls that arrive during a
    request form the next batch.
    """

    def __init__(self, service: Service, on_accepted: Callable[[list[Call]], None]) -> None:
        super().__init__(service)
        self.on_accepted = on_accepted
        self.bytes_waiting = 0
        self.batch_ended = threading.Condition()
        self.calls_max = BATCH_CALLS_MAX
        self.stalled_at = math.inf

    def submit(self, call: Call) -> None:
        """Queues a call to be sent."""
        with self.changed:
            self.bytes_waiting += call.size
            self.put([call])

    def wait_for_room(self, until: float | None) -> bool:
        """Waits until the queued calls fit into `WAITING_BYTES_MAX`. Returns False if the deadline passes first."""
        if self.bytes_waiting <= WAITING_BYTES_MAX:
            return True
        return self._wait_for(lambda: self.bytes_waiting <= WAITING_BYTES_MAX, until)

    def wait_until_sent(self, future: TaskFuture[Any], until: float | None = None) -> bool:
        """Waits until the service has accepted the call, or the future has failed."""
        return self._wait_for(lambda: future._is_accepted or future.done(), until)

    def wait_unless_stalled(self, future: TaskFuture[Any]) -> None:
        """Like `wait_until_sent`, but returns early if a batch takes longer than `STALL_SECONDS_MAX`."""
        self._wait_for(lambda: future._is_accepted or future.done() or time.monotonic() >= self.stalled_at, math.inf)

    def _wait_for(self, condition: Callable[[], bool], until: float | None) -> bool:
        """Waits until `condition` holds. Returns False if the deadline `until` passes first.

        If there is no deadline, raises NoServiceError during a long outage.
        """
        began_at = time.monotonic()
        while not condition() and current_queue() is not self:
            if until is None:
                self.outage.check(began_at)
            elif time.monotonic() >= until:
                return False
            self.help_out()
            with self.batch_ended:
                self.batch_ended.wait_for(condition, RECHECK_SECONDS)
        return True

    def drain(self) -> list[Call]:
        with self.changed:
            self.bytes_waiting = 0
            return super().drain()

    def take(self) -> list[Call]:
        calls: list[Call] = []
        size = 0
        while self.waiting and len(calls) < self.calls_max:
            size += self.waiting[0].size
            if calls and size > BATCH_BYTES_MAX:
                break
            calls.append(self.waiting.popleft())
            self.bytes_waiting -= calls[-1].size
        return calls

    def handle(self, items: list[Call], connection: Connection) -> None:
        connection.is_wanted = lambda: not all(call.future.done() for call in items)
        self.stalled_at = time.monotonic() + STALL_SECONDS_MAX
        try:
            self._send(items, connection)
        except NoServiceError as error:
            # Fail the queued calls too. Otherwise, each further batch could wait for the whole timeout before it fails.
            unsent = [call for call in items if not call.future._is_accepted] + self.drain()
            LOG.error("%d calls could not be sent: %s", len(unsent), error)
            for call in unsent:
                call.fail(error)
        finally:
            self.stalled_at = math.inf
            with self.batch_ended:
                self.batch_ended.notify_all()

    def _send(self, items: list[Call], connection: Connection) -> None:
        for call in items:
            call.check_inputs()
        calls = [call for call in items if not call.future.done()]
        try:
            for function in dict.fromkeys(call.function for call in calls):
                if function.function_id is None and (refusal := self._register(function, connection)):
                    for call in calls:
                        if call.function is function:
                            call.fail(refusal)
            calls = [call for call in calls if call.function.function_id]
            if calls:
                self._execute(calls, connection)
        except NoServiceError:
            raise
        except Exception as error:  # noqa: BLE001 (it is passed on to the futures)
            for call in calls:
                call.fail(error)

    def _register(self, function: PickledFunction, connection: Connection) -> ServiceError | None:
        """Registers a function. If the service rejects it, returns the error with which its calls must fail."""
        version = "{}.{}".format(*sys.version_info)
        document = {"name": function.name, "payload": text(function.code), **function.settings}
        if b"cloudpickle" in function.code:  # Only a function pickled by value needs this Python version.
            document.update(python=version, pickler="cloudpickle")
        # The idempotency key makes the service reuse an identical function from an earlier run of this program.
        key, room_max = function.digest.hex(), FUNCTION_ROOM_SECONDS_MAX
        status, answer = connection.ask("POST", "/register_function", document, key=key, room_max=room_max)
        if status not in (200, 201):
            return ServiceError(f"the service refuses the function {function.name}: {sentence(status, answer)}")
        function.function_id = answer["function_id"]
        return None

    def _execute(self, calls: list[Call], connection: Connection, uploads: int = 0) -> None:
        tasks = [call.task() for call in calls]
        # If the response is lost and the request is resent, the task IDs keep the calls from running twice.
        if len(tasks) == 1:
            status, answer = connection.ask("POST", "/execute_function", tasks[0])
        else:
            document = {"tasks": tasks}
            status, answer = connection.ask("POST", "/execute_functions", document, room_max=0.0)
        if status in (200, 201):
            ids = [answer["task_id"]] if len(tasks) == 1 else answer["task_ids"]
            for call, task_id in zip(calls, ids):
                call.future._id = call.future._accepted_id = task_id
                call.future._is_accepted = True
                call.sends += 1
                if call.size > KEPT_BYTES_MAX:
                    call.pickled = None
            self.calls_max = min(2 * self.calls_max, BATCH_CALLS_MAX)
            self.on_accepted(calls)
        elif status == 409 and uploads < UPLOADS_MAX:
            data = {each.sha256: each for call in calls if call.pickled for each in call.pickled.data}
            upload(answer["missing"], data, connection)
            self._execute(calls, connection, uploads + 1)
        elif status == 429:
            # The service is full, and it accepts a batch only as a whole. Send each half separately, because a smaller
            # batch may fit. Once a batch is down to a single call, the request is retried until there is room.
            self.calls_max = len(calls) // 2
            for half in (calls[: self.calls_max], calls[self.calls_max :]):
                self._send(half, connection)
        elif len(calls) > 1:  # The whole batch was rejected, but only some calls may be at fault.
            for call in calls:
                self._send([call], connection)
        elif status == 404 and calls[0].sends < SENDS_MAX and "missing_inputs" not in answer:
            # The service has lost the function in a restart.
            calls[0].sends += 1
            calls[0].function.function_id = None
            self._send(calls, connection)
        else:
            raise ServiceError(f"the service refuses the call: {sentence(status, answer)}")


class Results(BackgroundQueue[TaskFuture[Any]]):
    """Polls for results.

    One thread long-polls for all waiting tasks until one of them ends. Another thread polls for tasks that are
    submitted in the meantime, so a short task never waits for a long one. If the service has lost a task,
    `resubmit` is called with its future, and returns whether it could send the call again.
    """

    threads_max = 8
    ids_max = 1000
    # A long poll normally waits for up to `wait_seconds_max`. Raising that value delays the detection of a hanging
    # service. When all other threads are already polling, the last thread waits only for `wait_seconds_last`, so that
    # it is soon free to pick up new tasks.
    wait_seconds_max, wait_seconds_last = 3.0, 0.1
    # The pause before a second concurrent poll is started. A poll that is in flight may return during the pause, and
    # the next poll can then cover both the tasks that are still unfinished and the new tasks.
    pause_seconds = 0.002
    # The cost of a poll grows with the number of IDs in it, even if it returns few results. If a poll leaves tasks
    # unfinished, the next poll is therefore delayed by this much per ID, so that results can accumulate.
    pause_seconds_per_id = 0.00002

    def __init__(self, service: Service, resubmit: Callable[[TaskFuture[Any]], bool]) -> None:
        super().__init__(service)
        self.resubmit = resubmit
        self.warnings = StallWarnings()
        self.polls = 0
        self.partial_poll_at = 0.0

    def take(self) -> list[TaskFuture[Any]]:
        if self.polls:
            until = time.monotonic() + self.pause_seconds
            self.idle += 1
            while self.polls and time.monotonic() < until:
                self.changed.wait(self.pause_seconds)
            self.idle -= 1
        futures = [self.waiting.popleft() for _ in range(min(len(self.waiting), self.ids_max))]
        self.polls += bool(futures)
        return futures

    def handle(self, items: list[TaskFuture[Any]], connection: Connection) -> None:
        pending = [future for future in items if not future.done()]
        # `Client.future` and `Client.group` can create several futures for one task. The poll asks for each task only
        # once.
        futures = {str(future._id): future for future in pending}
        connection.is_wanted = lambda: not all(future.done() for future in items)
        ended: list[dict[str, Any]] = []
        try:
            if futures:
                ended = self._ended(futures, connection)
            if not ended:
                self.warnings.check(pending, connection)
        except Exception as error:  # noqa: BLE001 (it is passed on to the futures)
            self._fail(pending, error)
            pending = []
        finally:
            with self.changed:
                self.polls -= 1
        reports = {result["task_id"]: result for result in ended}
        found = [(future, reports[future._id]) for future in pending if future._id in reports]
        if unfinished := [future for future in pending if future._id not in reports]:
            self.partial_poll_at = time.monotonic()
            # Tasks end roughly in the order of submission. If some tasks of this batch have ended, the rest are likely
            # to end next, so put them at the front of the queue.
            self.put(unfinished, first=bool(found))
        try:
            for future, result in found:
                if result["status"] != "UNKNOWN" or not self.resubmit(future):
                    deliver(future, result, connection)
        except NoServiceError as error:
            self._fail([future for future, _ in found], error)

    def _fail(self, futures: list[TaskFuture[Any]], error: Exception) -> None:
        """Fails these futures with `error`.

        If the service is unavailable, the queued futures fail too, so that each batch need not wait for its own timeout.
        """
        for future in futures + (self.drain() if isinstance(error, NoServiceError) else []):
            fail(future, error)

    def _ended(self, futures: dict[str, TaskFuture[Any]], connection: Connection) -> list[dict[str, Any]]:
        """Waits for the first result, and returns all that are available."""
        if (pause := self.partial_poll_at + len(futures) * self.pause_seconds_per_id - time.monotonic()) > 0:
            time.sleep(pause)
        wait = self.wait_seconds_max if self.polls < self.threads_max else self.wait_seconds_last
        try:
            return self._poll(futures, connection, wait, away_max=0.0)
        except NoServiceError:
            # A proxy may end a long poll with 504 even though the service is up. Poll again without waiting. The
            # service counts as down only if that short poll fails too.
            return self._poll(futures, connection, 0.0, None)

    def _poll(
        self, futures: dict[str, TaskFuture[Any]], connection: Connection, wait: float, away_max: float | None
    ) -> list[dict[str, Any]]:
        document = {"task_ids": list(futures), "wait_s": min(wait, 0.5) if self.waiting else wait}
        if not all(future._is_mapped and not future._is_detached for future in futures.values()):
            document["inline_max"] = INLINE_BYTES_MAX
        status, answer = connection.ask("POST", "/results", document, wait=wait, away_max=away_max)
        if status != 200:
            raise ServiceError(f"the service refuses to give results: {sentence(status, answer)}")
        return list(answer["results"])


class Cancellations(BackgroundQueue[str]):
    """Sends cancellations. It has its own connection, because the result connections may be blocked in long polls."""

    ids_max = 10_000

    def take(self) -> list[str]:
        return [self.waiting.popleft() for _ in range(min(len(self.waiting), self.ids_max))]

    def handle(self, items: list[str], connection: Connection) -> None:
        # A background thread retries until the service is back. An exiting program must not wait that long.
        away_max = None if connection.outage else 1.0
        try:
            status, answer = connection.ask("POST", "/cancel", {"task_ids": items}, away_max=away_max)
            if status != 200:
                raise ServiceError(sentence(status, answer))
        except ServiceError as error:
            LOG.warning("%d tasks could not be cancelled: %s", len(items), error)
