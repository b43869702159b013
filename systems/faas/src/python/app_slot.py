"""A slot of `faas worker --app`. It has no sandbox, restores nothing between tasks, and prints to the worker's log."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import functools
import os
import pickle
import socket
import sys
import time
import traceback
from typing import Any, NamedTuple

from . import app_log, app_sentry, data, inputs, records
from .app_loader import notify
from .app_progress import ProgressFile
from .environment import Environment
from .exception_classes import classes_prefix, retry_prefix
from .live_output import OutputFile
from .output import traceback_of
from .pickling import PROTOCOL, Unloadable, load_arguments, message_of, pickled_error
from .processes import show_name
from .recalls import Recalls
from .records import ARGUMENTS, COMPLETED, FAILED, FUNCTION, RAISED, RESULT, Ended, Task
from .slot import LATER, awaited, failure
from .soft_limit import SoftLimit

RUNS_ATTEMPTS = True  # The client of release 0.1.6 refuses a worker without this name.
LARGE_RETRY = "a retry cannot change arguments of more than 30 MiB: leave them as they are, or submit a new task"


class Outcome(NamedTuple):
    ended: Ended
    error: BaseException | None = None  # The exception to log.
    countdown: float | None = None  # The delay of the retry that the task has requested.
    is_expected: bool = False  # Whether the exception is no error, as with the option `throws`.


class AppSlot:
    def __init__(self, config: dict[str, Any], app: Any, output: OutputFile, place: str) -> None:
        self.config, self.app, self.pid = config, app, os.getpid()
        self.progress = ProgressFile(output)
        self.writer = data.Writer(place, config["result"])
        self.names: dict[bytes, str] = {}  # The names of functions by ID. The worker sends each name only once.
        self.environment = Environment()
        self.loop: asyncio.AbstractEventLoop | None = None

    def serve(self, launch: int, secret: bytes, recalls: Recalls, unlogged: list[list[Any]]) -> None:
        show_name(f"slot {launch}")
        notify(self.app, "start_process")
        for hook in self.app.process_hooks:
            self.finished(hook())
        for name, task_id, kind, message, retried, payload in unlogged:  # The hooks may have set up the logging.
            with app_sentry.task_scope(name, task_id):
                app_log.report_ended_process(name, task_id, kind, message)
                try:
                    with contextlib.ExitStack() as contexts:
                        for context in self.app.task_contexts:
                            contexts.enter_context(context())
                        notify(
                            self.app, "report_lost", name, task_id, kind, message, retried, base64.b64decode(payload)
                        )
                except Exception:
                    traceback.print_exc()
        conn = self.conn = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        conn.settimeout(None)  # The application may have set a default timeout.
        conn.connect(self.config["socket"])
        os.register_at_fork(after_in_child=conn.close)
        conn.sendall(records.hello(launch, secret))
        with contextlib.suppress(ConnectionError):
            self.run_tasks(conn, recalls)
        notify(self.app, "end_process")
        app_log.flush(is_last=True)
        os._exit(0)

    def run_tasks(self, conn: socket.socket, recalls: Recalls) -> None:
        """Returns when the worker closes the connection, in order to replace or stop this process."""
        received = records.received(conn)
        for record in received:
            task = records.task_of(record, received)
            if recalls.start_next():
                ended = self.run(task)
                if os.getpid() != self.pid:  # The task has forked, and its child has returned too.
                    os._exit(ended.outcome)
                records.send_report(conn, task, ended, 0, b"")

    def run(self, task: Task) -> Ended:
        if task.flags & records.FORGET_OTHERS:
            self.names.clear()
        if task.flags & records.HAS_CODE:
            self.names[task.function] = str(task.code, "utf-8", "replace")
        name, task_id = self.names[task.function], records.id_text(task.id)
        self.environment.set_task(task_id, task.attempt)
        if "sentry_sdk" not in sys.modules:
            return self.call_and_log(task, task_id, name)
        with app_sentry.task_scope(name, task_id):
            return self.call_and_log(task, task_id, name)

    def call_and_log(self, task: Task, task_id: str, name: str) -> Ended:
        ended, error, countdown, is_expected = self.call(task, task_id, name)
        if len(ended.value) > self.config["result"]:
            message = f"the exception has {len(ended.value)} bytes; {self.config['result']} are allowed, which is fixed"
            ended, countdown, is_expected = failure(RESULT, message, ended.ran_ns, ValueError), None, False
        if os.getpid() == self.pid:
            self.progress.end_task()
            if ended.outcome == FAILED:
                app_log.report(name, task_id, ended.message, error, countdown, is_expected)
        return ended

    def call(self, task: Task, task_id: str, name: str) -> Outcome:
        if name not in self.app.tasks:
            return Outcome(failure(FUNCTION, f"{name} was removed after the worker had started: restart the worker"))
        function = self.app.tasks[name]
        attempt = limit = None
        begun = time.perf_counter_ns()
        try:
            with contextlib.ExitStack() as contexts:
                for context in self.app.task_contexts:
                    contexts.enter_context(context())
                args, kwargs = self.arguments(task)
                publish = functools.partial(self.publish, task, function)
                attempt = function._attempt(task_id, task.retried, args, kwargs, publish)
                # The attempts of release 0.1.6 lack the attributes that this method reads with `getattr`.
                if seconds := getattr(attempt, "own_time_limit", None):
                    records.send_time_limit(self.conn, task, seconds)
                contexts.enter_context(attempt)
                if seconds := getattr(attempt, "soft_time_limit", function.soft_time_limit):
                    limit = SoftLimit(seconds, function.SoftTimeLimitExceeded)
                    contexts.enter_context(limit)
                attempt.value = self.finished(function(*attempt.request.args, **attempt.request.kwargs), limit)
            if attempt and attempt.retry:  # One of the application's contexts has suppressed it.
                raise attempt.retry
        except Unloadable as error:
            return Outcome(failure(ARGUMENTS, f"the arguments cannot be loaded: {error}"), error)
        except BaseException as error:
            ran_ns, is_expected = time.perf_counter_ns() - begun, getattr(attempt, "is_expected", False)
            if not (attempt and attempt.retry):
                return Outcome(raised(error, classes_prefix(error), ran_ns), error, None, is_expected)
            countdown, payload = attempt.retry.countdown, getattr(attempt, "retry_payload", None)
            cause = (error.exc or error.__context__) if error is attempt.retry else error
            if payload and self.is_unchanged(task, payload):
                payload = None
            if payload and len(payload) > self.config["result"]:
                return Outcome(failure(RESULT, LARGE_RETRY, ran_ns, ValueError), cause)
            prefix = retry_prefix(countdown, payload)
            return Outcome(raised(cause or error, prefix, ran_ns), cause, countdown, is_expected)
        return Outcome(self.completed(getattr(attempt, "value", None), time.perf_counter_ns() - begun))

    def arguments(self, task: Task) -> tuple[Any, Any]:
        if not (task.inputs or task.data):
            return load_arguments(task.payload)
        return load_arguments(task, self.load_with_files)

    def load_with_files(self, task: Task) -> Any:
        folder = os.path.join(self.config["directory"], "data")
        value = inputs.Reader(task, folder).load()
        # The payload may be a reference to a larger one. See the client's app_payload.py.
        return inputs.Reader(task, folder, value).load() if type(value) is bytes else value

    def is_unchanged(self, task: Task, payload: bytes) -> bool:
        """Whether the payload of a retry has the arguments with which the attempt began."""
        if len(payload) <= self.config["result"]:
            return task.payload[: len(payload)] == payload
        # The task's own payload only refers to such large arguments, which are data or the results of other tasks.
        try:
            # A set can change its order in each round trip, so both sides get two. Signal receivers may have changed the headers.
            pairs = load_arguments(pickle.dumps(self.arguments(task), PROTOCOL)), load_arguments(payload)
            old, new = ((tuple(args), dict(kwargs)) for args, kwargs in pairs)
            return pickle.dumps(old, PROTOCOL) == pickle.dumps(new, PROTOCOL)
        except Exception:
            return False

    def completed(self, value: Any, ran_ns: int) -> Ended:
        try:
            result = pickle.dumps(value, PROTOCOL)
            if len(result) <= self.config["result"]:
                return Ended(COMPLETED, 0, "", result, ran_ns)
            del result
            self.writer.forget_taken()
            result, hashes = self.writer.divide(data.Pickled(value, pickle.Pickler), pickle.Pickler)
            return Ended(COMPLETED, 0, "", result, ran_ns, b"", hashes)
        except BaseException as error:
            message = f"the result, of type {type(value).__name__}, cannot be pickled: {message_of(error)}"
            return failure(RESULT, message, ran_ns, mark="unpicklable")

    def publish(self, task: Task, function: Any, state: str, meta: Any) -> None:
        self.progress.write(task.id, function._encode_progress(state, meta))

    def finished(self, value: Any, limit: SoftLimit | None = None) -> Any:
        """Runs a coroutine or generator to its end. All coroutines of the process share one event loop."""
        if type(value) not in LATER:
            return value
        if self.loop is None or self.loop.is_closed():
            self.loop = asyncio.new_event_loop()
        run = self.loop.run_until_complete
        return awaited(value, lambda coroutine: run(limit.watch(coroutine) if limit else coroutine))


def raised(error: BaseException, prefix: bytes, ran_ns: int) -> Ended:
    return Ended(FAILED, RAISED, message_of(error), prefix + pickled_error(error), ran_ns, traceback_of(error))
