"""Restores standard library state between tasks: event loops, process start methods and log handlers."""

from __future__ import annotations

import asyncio.events
import contextlib
import logging
import os
import sys
import time
import types
from typing import Any

HELPER_SECONDS_MAX = 5.0
events: Any = asyncio.events
logs: Any = logging


class Main(types.ModuleType):
    """The `__main__` module during a call. It lets a process pool find the client program's definitions by name."""

    def __init__(self, function: Any) -> None:
        super().__init__("__main__")
        plain = getattr(function, "func", function)  # Unwrap a `partial`.
        self._names = getattr(plain, "__globals__", {})

    def __getattr__(self, name: str) -> Any:
        if name[:2] != "__" and name in self._names:
            return self._names[name]
        raise AttributeError(f"module '__main__' has no attribute '{name}'")


class Libraries:
    def __init__(self) -> None:
        self.policy: Any = getattr(events, "_event_loop_policy", None)
        self.start_method = self.method()
        tracker = resource_tracker()
        if tracker is not None:
            tracker._fd = tracker._pid = None  # Do not share the tracker of the process that forked this slot.
        self.keeps_helpers = False  # Whether an import has started a helper process of `multiprocessing`.
        self.references = logs._handlerList[:]
        self.saved_handlers = self.handlers()
        self.lasting_handlers = [reference() for reference in self.references]

    def restore(self) -> None:
        """Undoes a task's changes to the standard library's state.

        This must run before the task's output is collected, because log handlers and helper processes may print when
        they are closed.
        """
        if getattr(events, "_event_loop_policy", None) is not None:
            self.forget_loop()
        if "multiprocessing" in sys.modules:
            self.set_method(self.start_method)
            if not self.keeps_helpers:
                end_helpers()
        if logs._handlerList != self.references or logs.root.handlers != self.saved_handlers.get(logs.root, []):
            self.set_handlers(self.saved_handlers)
            self.references = logs._handlerList[:]

    def forget_loop(self) -> None:
        """Resets the event loop policy.

        Otherwise `get_event_loop` would fail in the next task after an `asyncio.run`, and a loop that was left open
        would keep its file descriptors.
        """
        events._event_loop_policy = self.policy
        local = getattr(self.policy, "_local", None)
        if local is not None:
            self.policy._local = type(local)()

    def loop(self) -> tuple[Any, Any]:
        policy = getattr(events, "_event_loop_policy", None)
        return policy, getattr(getattr(policy, "_local", None), "_loop", None)

    def set_loop(self, both: tuple[Any, Any]) -> None:
        policy, loop = both
        events._event_loop_policy = policy
        if hasattr(policy, "_local"):
            policy._local = type(policy._local)()
        if policy is not None and loop is not None and not loop.is_closed():
            policy.set_event_loop(loop)

    def method(self) -> Any:
        return getattr(start_methods(), "_actual_context", None)

    def set_method(self, context: Any) -> None:
        if start_methods() is not None:
            start_methods()._actual_context = context

    def helpers(self) -> tuple[Any, Any]:
        return getattr(fork_server(), "_forkserver_pid", None), getattr(resource_tracker(), "_pid", None)

    def handlers(self) -> dict[Any, list[Any]]:
        """Returns the handlers of each logger that has any."""
        loggers: list[Any] = [logging.root, *logging.root.manager.loggerDict.values()]
        return {logger: logger.handlers[:] for logger in loggers if getattr(logger, "handlers", None)}

    def keep_handlers(self, handlers: dict[Any, list[Any]]) -> None:
        self.lasting_handlers += [handler for each in handlers.values() for handler in each]

    def set_handlers(self, wanted: dict[Any, list[Any]]) -> None:
        """Sets the loggers' handlers, and closes those of a task. The `NullHandler`s that libraries install stay."""
        for logger in {*self.handlers(), *wanted}:
            handlers = wanted.get(logger, [])[:]
            for handler in [each for each in logger.handlers if each not in handlers]:
                if isinstance(handler, logging.NullHandler) and logger is not logging.root:
                    handlers.append(handler)
                elif handler not in self.lasting_handlers:
                    with contextlib.suppress(Exception):
                        handler.close()
            logger.handlers = handlers
        self.references = [None]  # The next `restore` must not rely on a handler having been created.


def start_methods() -> Any:
    return getattr(sys.modules.get("multiprocessing.context"), "_default_context", None)


def resource_tracker() -> Any:
    return getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None)


def fork_server() -> Any:
    return getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)


def end_helpers() -> None:
    # Stop the fork server first, because it keeps the resource tracker alive. From Python 3.14 on, the fork server is
    # the default start method.
    server, tracker = fork_server(), resource_tracker()
    if server is not None and server._forkserver_pid is not None:
        end_helper(server._forkserver_alive_fd, server._forkserver_pid)
        server.__init__()
    # Forget the directory that holds the sockets of `multiprocessing`. It is deleted with the task's other files.
    sys.modules["multiprocessing"].current_process()._config.pop("tempdir", None)
    if tracker is not None and tracker._fd is not None:
        end_helper(tracker._fd, tracker._pid)
        tracker._fd = tracker._pid = None


def end_helper(pipe: int, pid: int) -> None:
    """Stops a helper process of `multiprocessing` and waits for it to exit.

    The helper exits once every process has closed its end of `pipe`.
    """
    os.close(pipe)
    until = time.monotonic() + HELPER_SECONDS_MAX
    try:
        while os.waitpid(pid, os.WNOHANG)[0] == 0 and time.monotonic() < until:
            time.sleep(0.001)
    except ChildProcessError:
        pass
