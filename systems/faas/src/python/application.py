"""A slot that has run an initializer serves one application, and behaves like an ordinary Python process."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import gc
import io
import logging
import os
import sys
import threading
from contextvars import copy_context
from typing import Any

from .initializer import SharedGlobals
from .state import State
from .variables import VARIABLES


class Application:
    def __init__(self, state: State, umask: int) -> None:
        self.state = state
        self.context = copy_context()
        self.globals = SharedGlobals()
        for put in state.setters.values():  # Apply the settings of preloaded modules.
            self.context.run(put)
        self.loop: Any = None
        self.copied: dict[str, str] = {}  # `Project.copied` of the initializer.
        state.resources.is_private = state.output.keeps_streams = VARIABLES.is_lasting = True
        os.umask(umask)
        vars(sys).update(_ringwise_run=self.run)
        # The handlers of preloaded modules may remove files that other slots still use.
        atexit._clear()
        atexit.register(logging.shutdown)

    def run(self, coroutine: Any) -> Any:
        """Runs a coroutine on the process's event loop, which is that of the application if it has set one."""
        if self.loop is None or self.loop.is_closed():
            theirs = self.state.libraries.loop()[1]
            is_usable = theirs is not None and not theirs.is_closed() and not theirs.is_running()
            self.loop = theirs if is_usable else asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)
        return self.loop.run_until_complete(coroutine)

    def end_task(self) -> None:
        self.globals.end_task()
        if sys.meta_path != self.state.saved["finders"]:  # The next function may carry other versions of its modules.
            self.state.cheap["finders"][1](self.state.saved["finders"])

    def exit(self) -> None:
        """Runs the exit handlers and flushes the open files. The worker kills a process that takes too long."""
        for finish_pool in reversed(getattr(threading, "_threading_atexits", [])):
            with contextlib.suppress(Exception):
                finish_pool()
        self.context.run(atexit._run_exitfuncs)
        for each in gc.get_objects():
            if type(each) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
                with contextlib.suppress(Exception):
                    each.flush()
