"""Background threads that submit calls in batches, poll for results and cancel tasks on behalf of futures."""

from __future__ import annotations

import concurrent.futures
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

from . import connection as transport
from .background import RECHECK_SECONDS, BackgroundQueue, current_queue
from .connection import LOG, Connection, Service, sentence
from .data import download, upload
from .errors import NoServiceError, RemoteError, ServiceError
from .function import TaskOptions
from .futures import TaskFuture
from .pickling import PickledCall, PickledFunction, loaded, remote_exception, text, with_source

# The maximum number of calls and bytes in one request. Both are well below the service's own limits.
BATCH_CALLS_MAX, BATCH_BYTES_MAX = 1000, 4 << 20
# A payload of up to this size is kept after it is sent, so that it can be resubmitted if the service loses the task.
KEPT_BYTES_MAX = 1 << 20
# The most bytes that may be queued for sending. Beyond this, `map` blocks its caller.
WAITING_BYTES_MAX = 128 << 20
# How long a registration is retried while the service has no room for more functions. The time is short, because the
# service may never have room, and because all other calls are blocked during the retries.
FUNCTION_ROOM_SECONDS_MAX = 5.0
# The maximum number of times that a task is sent. A service with `--store memory` loses its tasks on every restart.
SENDS_MAX = 4
# The maximum number of times that a call's data is uploaded. The service may evict the data before the call arrives.
UPLOADS_MAX = 5

CANCELLED = "the task was cancelled"
ENDED = {"COMPLETED", "COMPLETE", "FAILED", "UNKNOWN"}


class Call:
    """A submitted call, from queueing until its result arrives."""

    __slots__ = ("function", "future", "options", "pickled", "sends", "size")

    def __init__(
        self, future: TaskFuture[Any], function: PickledFunction, pickled: PickledCall, options: TaskOptions
    ) -> None:
        self.future, self.function, self.options = future, function, options
        self.pickled: PickledCall | None = pickled
        self.size = pickled.size
        self.sends = 0

    def task(self) -> dict[str, Any]:
        """Returns the JSON object that describes the call to the service."""
        assert self.pickled is not None
        return {
            "function_id": self.function.function_id,
            "payload": text(self.pickled.payload),
            # Send this field even if it is empty, to signal that this client can fetch large results.
            "data": [each.sha256 for each in self.pickled.data],
            **self.options.fields(),
        }

    def fail(self, error: BaseException) -> None:
        """Fails the future, unless it is already done."""
        if not self.future.done():
            resolve(self.future, error=error)


def resolve(future: TaskFuture[Any], value: Any = None, error: BaseException | None = None) -> None:
    """Sets a future's result or exception. A future that was cancelled concurrently stays cancelled."""
    try:
        if error is None:
            future.set_result(value)
        else:
            future.set_exception(error)
    except concurrent.futures.InvalidStateError as late:
        if not future.cancelled():
            LOG.error("a future could not be given its result: %s", late)
    finally:
        future._owner.on_finished(future)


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

    def submit(self, call: Call) -> None:
        """Queues a call to be sent."""
        with self.changed:
            self.bytes_waiting += call.size
            self.put([call])

    def wait_for_room(self, until: float | None) -> bool:
        """Waits until the queued calls fit into `WAITING_BYTES_MAX`. Returns False if the deadline passes first."""
        return self._wait_for(lambda: self.bytes_waiting <= WAITING_BYTES_MAX, until)

    def wait_until_sent(self, future: TaskFuture[Any], until: float | None = None) -> bool:
        """Waits until the service has accepted the call, or the future has failed."""
        return self._wait_for(lambda: future.task_id is not None or future.done(), until)

    def _wait_for(self, condition: Callable[[], bool], until: float | None) -> bool:
        while not condition() and current_queue() is not self:
            if until is not None and time.monotonic() >= until:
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
        try:
            self._send(items, connection)
        except NoServiceError as error:
            # Fail the queued calls too. Otherwise each of their batches would wait for the whole timeout again.
            unsent = [call for call in items if call.future.task_id is None] + self.drain()
            LOG.error("%d calls could not be sent: %s", len(unsent), error)
            for call in unsent:
                call.fail(error)
        finally:
            with self.batch_ended:
                self.batch_ended.notify_all()

    def _send(self, items: list[Call], connection: Connection) -> None:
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
        document = {"name": function.name, "payload": text(function.code)}
        if b"cloudpickle" in function.code:  # Only a function pickled by value needs this Python version.
            document.update(python=version, pickler="cloudpickle")
        # The key makes the service reuse an identical function from an earlier run of this program.
        key, room_max = function.digest.hex(), FUNCTION_ROOM_SECONDS_MAX
        status, answer = connection.ask("POST", "/register_function", document, key=key, room_max=room_max)
        if status not in (200, 201):
            return ServiceError(f"the service refuses the function {function.name}: {sentence(status, answer)}")
        function.function_id = answer["function_id"]
        return None

    def _execute(self, calls: list[Call], connection: Connection, uploads: int = 0) -> None:
        tasks = [call.task() for call in calls]

        def is_wanted() -> bool:
            return not all(call.future.done() for call in calls)

        # A batch gets an idempotency key just as a single call does. If the response is lost and the batch is resent, a
        # service that supports keys on batches does not run it twice.
        key = uuid.uuid4().hex
        if len(tasks) == 1:
            status, answer = connection.ask("POST", "/execute_function", tasks[0], key=key, is_wanted=is_wanted)
        else:
            document = {"tasks": tasks}
            status, answer = connection.ask(
                "POST", "/execute_functions", document, key=key, is_wanted=is_wanted, room_max=0.0
            )
        if status in (200, 201):
            ids = [answer["task_id"]] if len(tasks) == 1 else answer["task_ids"]
            for call, task_id in zip(calls, ids):
                call.future.task_id = task_id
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
        elif status == 404 and calls[0].sends < SENDS_MAX:
            # The service has lost the function in a restart.
            calls[0].sends += 1
            calls[0].function.function_id = None
            self._send(calls, connection)
        else:
            raise ServiceError(f"the service refuses the call: {sentence(status, answer)}")


class Results(BackgroundQueue[Call]):
    """Polls for results.

    One thread long-polls for all waiting tasks until one of them ends. Another thread polls for tasks that are
    submitted in the meantime, so a short task never waits for a long one.
    """

    threads_max = 8
    ids_max = 1000
    # The durations of a long poll. When all other threads are already polling, the last thread uses the shorter
    # duration, so that it is soon free to pick up new tasks.
    wait_seconds_max, wait_seconds_last = 10.0, 0.1
    # The pause before a second concurrent poll is started. A poll that is in flight may return during the pause, and
    # the next poll can then cover both the tasks that are still unfinished and the new tasks.
    pause_seconds = 0.002

    def __init__(self, service: Service, on_forgotten: Callable[[list[Call]], None]) -> None:
        super().__init__(service)
        self.on_forgotten = on_forgotten
        self.polls = 0
        self.has_batches = True

    def take(self) -> list[Call]:
        if self.polls and self.has_batches:
            until = time.monotonic() + self.pause_seconds
            self.idle += 1
            while self.polls and time.monotonic() < until:
                self.changed.wait(self.pause_seconds)
            self.idle -= 1
        calls = [self.waiting.popleft() for _ in range(min(len(self.waiting), self.ids_max if self.has_batches else 1))]
        self.polls += bool(calls)
        return calls

    def handle(self, items: list[Call], connection: Connection) -> None:
        calls = {str(call.future.task_id): call for call in items if not call.future.done()}
        ended: list[dict[str, Any]] = []
        try:
            if calls:
                ended = self._ended(calls, connection)
        except Exception as error:  # noqa: BLE001 (it is passed on to the futures)
            self._fail(list(calls.values()), error)
            calls = {}
        finally:
            with self.changed:
                self.polls -= 1
        found = [(calls.pop(result["task_id"]), result) for result in ended if result["task_id"] in calls]
        if calls:
            # Tasks end roughly in the order of submission. If some tasks of this batch have ended, the rest are likely
            # to end next, so put them at the front of the queue.
            self.put(calls.values(), first=bool(found) and self.has_batches)
        try:
            for call, result in found:
                self._deliver(call, result, connection)
        except NoServiceError as error:
            self._fail([call for call, _ in found], error)

    def _fail(self, calls: list[Call], error: Exception) -> None:
        """Fails these calls with `error`.

        If the service is unavailable, the queued calls fail too, so that each batch need not wait for its own timeout.
        """
        for call in calls + (self.drain() if isinstance(error, NoServiceError) else []):
            call.fail(error)

    def _ended(self, calls: dict[str, Call], connection: Connection) -> list[dict[str, Any]]:
        """Waits for the first result, and returns all that are available."""
        began_at = time.monotonic()
        wait = self.wait_seconds_max if self.polls < self.threads_max else self.wait_seconds_last
        try:
            return self._poll(calls, connection, wait, away_max=0.0)
        except NoServiceError:
            # A proxy may end a long poll with 504 even though the service is up. Poll again without waiting. The
            # service counts as down only if that short poll fails too.
            away_max = max(0.0, began_at + transport.AWAY_SECONDS_MAX - time.monotonic())
            return self._poll(calls, connection, 0.0, away_max)

    def _poll(
        self, calls: dict[str, Call], connection: Connection, wait: float, away_max: float
    ) -> list[dict[str, Any]]:
        if self.has_batches:
            document = {"task_ids": list(calls), "wait_s": min(wait, 0.5) if self.waiting else wait}
            status, answer = connection.ask("POST", "/results", document, wait=wait, away_max=away_max)
            if status == 200:
                return list(answer["results"])
            if status not in (404, 405, 422):
                raise ServiceError(f"the service refuses to give results: {sentence(status, answer)}")
            self.has_batches = False  # An older service needs one request per task.
        results = []
        for task_id in calls:
            wait = min(wait, 0.02 if self.waiting or len(calls) > 1 else 1.0)
            status, answer = connection.ask("GET", f"/result/{task_id}?wait={wait}", wait=wait, away_max=away_max)
            if not isinstance(answer, dict) or "status" not in answer:
                answer = {"status": "UNKNOWN"}
            if answer["status"] in ENDED:
                results.append({**answer, "task_id": task_id})
        return results

    def _deliver(self, call: Call, result: dict[str, Any], connection: Connection) -> None:
        future = call.future
        if result["status"] == "UNKNOWN":
            if call.pickled is not None and call.sends < SENDS_MAX:
                future.task_id = None
                return self.on_forgotten([call])
            why = result.get("error") or "it was restarted, or exceeded --result-ttl, --results-max or --bytes-max"
            return call.fail(RemoteError(f"the service has forgotten the task {future.task_id}: {why}"))
        if result.get("error") == CANCELLED and not result.get("traceback"):
            future.cancel()  # `shutdown` or another client has cancelled the task.
        if future.done():
            return
        future.output = result.get("output") or ""
        future.traceback_text = with_source(result.get("traceback") or "")
        try:
            contents = download(result.get("data") or [], connection)
            if result["status"] == "FAILED":
                words = result.get("error") or ""
                resolve(future, error=remote_exception(result["result"], contents, words, future.traceback_text))
            else:
                resolve(future, loaded(result["result"], contents))
        except NoServiceError:
            raise
        except BaseException as error:  # noqa: BLE001 (unpickling can run arbitrary code)
            call.fail(error)


class Cancellations(BackgroundQueue[str]):
    """Sends cancellations. It has its own connection, because the result connections may be blocked in long polls."""

    ids_max = 10_000
    has_batches = True

    def take(self) -> list[str]:
        return [self.waiting.popleft() for _ in range(min(len(self.waiting), self.ids_max))]

    def handle(self, items: list[str], connection: Connection) -> None:
        try:
            if self.has_batches:
                status, _ = connection.ask("POST", "/cancel", {"task_ids": items}, away_max=1.0)
                self.has_batches = status not in (404, 405, 422)
            if not self.has_batches:
                for task_id in items:
                    connection.ask("DELETE", f"/task/{task_id}", away_max=1.0)
        except ServiceError as error:
            LOG.warning("%d tasks could not be cancelled: %s", len(items), error)
