"""A slot of `faas worker --app`. It has no sandbox, restores nothing between tasks, and prints to the worker's log."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import pickle
import socket
import sys
import time
from typing import Any

from . import app_log, app_sentry, records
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


class AppSlot:
    def __init__(self, config: dict[str, Any], app: Any, output: OutputFile) -> None:
        self.config, self.app, self.pid = config, app, os.getpid()
        self.progress = ProgressFile(output)
        self.names: dict[bytes, str] = {}  # The names of functions by ID. The worker sends each name only once.
        self.environment = Environment()
        self.loop: asyncio.AbstractEventLoop | None = None

    def serve(self, launch: int, secret: bytes, recalls: Recalls, unlogged: list[list[str]]) -> None:
        show_name(f"slot {launch}")
        for hook in self.app.process_hooks:
            self.finished(hook())
        for name, task_id, kind, message in unlogged:  # The hooks may have set up the logging.
            with app_sentry.task_scope(name, task_id):
                app_log.report_ended_process(name, task_id, kind, message)
        conn = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        conn.settimeout(None)  # The application may have set a default timeout.
        conn.connect(self.config["socket"])
        os.register_at_fork(after_in_child=conn.close)
        conn.sendall(records.hello(launch, secret))
        received = records.received(conn)
        for record in received:
            task = records.task_of(record, received)
            if recalls.start_next():
                ended = self.run(task)
                if os.getpid() != self.pid:  # The task has forked, and its child has returned too.
                    os._exit(ended.outcome)
                records.send_report(conn, task, ended, 0, b"")
        os._exit(0)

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
        ended, error, countdown = self.call(task, task_id, name)
        if len(ended.value) > self.config["result"]:
            message = f"the result has {len(ended.value)} bytes; {self.config['result']} are allowed, which is fixed"
            ended, countdown = failure(RESULT, message, ended.ran_ns, ValueError), None
        if os.getpid() == self.pid:
            self.progress.end_task()
            if ended.outcome == FAILED:
                app_log.report(name, task_id, ended.message, error, countdown)
        return ended

    def call(self, task: Task, task_id: str, name: str) -> tuple[Ended, BaseException | None, float | None]:
        """Returns the outcome of an attempt, the exception to log, and the delay of the retry that it has requested."""
        if name not in self.app.tasks:
            return failure(FUNCTION, f"{name} was removed after the worker had started: restart the worker"), None, None
        function = self.app.tasks[name]
        value = attempt = limit = None
        begun = time.perf_counter_ns()
        try:
            with contextlib.ExitStack() as contexts:
                for context in self.app.task_contexts:
                    contexts.enter_context(context())
                args, kwargs = load_arguments(task.payload)
                publish = functools.partial(self.publish, task, function)
                attempt = function._attempt(task_id, task.retried, args, kwargs, publish)
                contexts.enter_context(attempt)
                if function.soft_time_limit:
                    limit = SoftLimit(function.soft_time_limit, function.SoftTimeLimitExceeded)
                    contexts.enter_context(limit)
                value = self.finished(function(*args, **kwargs), limit)
            if attempt and attempt.retry:  # One of the application's contexts has suppressed it.
                raise attempt.retry
        except Unloadable as error:
            return failure(ARGUMENTS, f"the arguments cannot be loaded: {error}", mark="broken"), error, None
        except BaseException as error:
            ran_ns = time.perf_counter_ns() - begun
            if not (attempt and attempt.retry):
                return raised(error, classes_prefix(error), ran_ns), error, None
            countdown = attempt.retry.countdown
            cause = (error.exc or error.__context__) if error is attempt.retry else error
            return raised(cause or error, retry_prefix(countdown), ran_ns), cause, countdown
        return completed(value, time.perf_counter_ns() - begun), None, None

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


def completed(value: Any, ran_ns: int) -> Ended:
    try:
        return Ended(COMPLETED, 0, "", pickle.dumps(value, PROTOCOL), ran_ns)
    except BaseException as error:
        message = f"the result, of type {type(value).__name__}, cannot be pickled: {message_of(error)}"
        return failure(RESULT, message, ran_ns, mark="unpicklable")
