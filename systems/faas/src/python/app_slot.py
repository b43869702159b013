"""A slot of `faas worker --app`. It has no sandbox, restores nothing between tasks, and prints to the worker's log."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import socket
import time
from typing import Any

from . import records
from .environment import Environment
from .exception_classes import classes_prefix
from .output import traceback_of
from .pickling import PROTOCOL, Unloadable, load_arguments, message_of, pickled_error
from .processes import show_name
from .recalls import Recalls
from .records import ARGUMENTS, COMPLETED, FAILED, FUNCTION, RAISED, RESULT, Ended, Task
from .slot import LATER, awaited, failure


class AppSlot:
    def __init__(self, config: dict[str, Any], app: Any) -> None:
        self.config, self.app = config, app
        self.names: dict[bytes, str] = {}  # The names of functions by ID. The worker sends each name only once.
        self.environment = Environment()
        self.loop: asyncio.AbstractEventLoop | None = None

    def serve(self, launch: int, secret: bytes, recalls: Recalls) -> None:
        show_name(f"slot {launch}")
        for hook in self.app.process_hooks:
            self.finished(hook())
        pid = os.getpid()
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
                if os.getpid() != pid:  # The task has forked, and its child has returned too.
                    os._exit(ended.outcome)
                records.send_report(conn, task, ended, 0, b"")
        os._exit(0)

    def run(self, task: Task) -> Ended:
        if task.flags & records.FORGET_OTHERS:
            self.names.clear()
        if task.flags & records.HAS_CODE:
            self.names[task.function] = str(task.code, "utf-8", "replace")
        name = self.names[task.function]
        if name not in self.app.tasks:
            return failure(FUNCTION, f"{name} was removed after the worker had started: restart the worker")
        self.environment.set_task(records.id_text(task.id), task.attempt)
        value, begun = None, time.perf_counter_ns()
        try:
            with contextlib.ExitStack() as contexts:
                for context in self.app.task_contexts:
                    contexts.enter_context(context())
                args, kwargs = load_arguments(task.payload)
                value = self.finished(self.app.tasks[name](*args, **kwargs))
        except Unloadable as error:
            return failure(ARGUMENTS, f"the arguments cannot be loaded: {error}")
        except BaseException as error:
            ran_ns = time.perf_counter_ns() - begun
            pickled = classes_prefix(error) + pickled_error(error)
            ended = Ended(FAILED, RAISED, message_of(error), pickled, ran_ns, traceback_of(error))
        else:
            ended = completed(value, time.perf_counter_ns() - begun)
        if len(ended.value) > self.config["result"]:
            message = f"the result has {len(ended.value)} bytes; {self.config['result']} are allowed, which is fixed"
            return failure(RESULT, message, ended.ran_ns, ValueError)
        return ended

    def finished(self, value: Any) -> Any:
        """Runs a coroutine or generator to its end. All coroutines of the process share one event loop."""
        if type(value) not in LATER:
            return value
        if self.loop is None or self.loop.is_closed():
            self.loop = asyncio.new_event_loop()
        return awaited(value, self.loop.run_until_complete)


def completed(value: Any, ran_ns: int) -> Ended:
    try:
        return Ended(COMPLETED, 0, "", pickle.dumps(value, PROTOCOL), ran_ns)
    except BaseException as error:
        message = f"the result, of type {type(value).__name__}, cannot be pickled: {message_of(error)}"
        return failure(RESULT, message, ran_ns)
