"""Restores standard library state between tasks: event loops, process start methods and log handlers."""

from __future__ import annotations

import asyncio.events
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
        self.start_method = getattr(start_methods(), "_actual_context", None)
        tracker = resource_tracker()
        if tracker is not None:
            tracker._fd = tracker._pid = None  # Do not share the tracker of the process that forked this slot.
        self.root_handlers = logging.root.handlers[:]
        self.references = logs._handlerList[:]
        self.handlers = [reference() for reference in self.references]

    def restore(self) -> None:
        """Undoes a task's changes to the standard library's state.

        This must run before the task's output is collected, because log handlers and helper processes may print when
        they are closed.
        """
        if getattr(events, "_event_loop_policy", None) is not None:
            self.forget_loop()
        if "multiprocessing" in sys.modules:
            methods, tracker = start_methods(), resource_tracker()
            if methods is not None:
                methods._actual_context = self.start_method
            # Stop the fork server first, because it keeps the resource tracker alive. From Python 3.14 on, the fork
            # server is the default start method.
            server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
            if server is not None and server._forkserver_pid is not None:
                end_helper(server._forkserver_alive_fd, server._forkserver_pid)
                server.__init__()
            # Forget the directory that holds the sockets of `multiprocessing`. That directory is deleted with the
            # task's other files.
            sys.modules["multiprocessing"].current_process()._config.pop("tempdir", None)
            if tracker is not None and tracker._fd is not None:
                end_helper(tracker._fd, tracker._pid)
                tracker._fd = tracker._pid = None
        if logs._handlerList != self.references:
            self.remove_handlers()

    def forget_loop(self) -> None:
        """Resets the event loop policy.

        Otherwise `get_event_loop` would fail in the next task after an `asyncio.run`, and a loop that was left open
        would keep its file descriptors.
        """
        events._event_loop_policy = self.policy
        local = getattr(self.policy, "_local", None)
        if local is not None:
            self.policy._local = type(local)()

    def remove_handlers(self) -> None:
        """Removes the log handlers that a task added, except for the `NullHandler`s that libraries install."""
        root = logging.root
        for logger in [root, *root.manager.loggerDict.values()]:
            for handler in getattr(logger, "handlers", [])[:]:
                if handler in self.handlers or isinstance(handler, logging.NullHandler):
                    continue
                logger.removeHandler(handler)  # type: ignore[union-attr]
                try:
                    handler.close()
                except Exception:
                    pass
        root.handlers[:] = self.root_handlers
        self.references = logs._handlerList[:]


def start_methods() -> Any:
    return getattr(sys.modules.get("multiprocessing.context"), "_default_context", None)


def resource_tracker() -> Any:
    return getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None)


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
