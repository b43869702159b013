"""Reports the failures of an application's tasks through `logging`, where handlers such as Sentry's receive them."""

from __future__ import annotations

import builtins
import contextlib
import logging
import queue
import sys
import threading
import time
from typing import Any

from .output import without_ours

# The result of a failed task waits at most this long for the threads that deliver its log record.
FLUSH_SECONDS_MAX = 2.0
POLL_SECONDS = 0.001
# After such a wait has timed out, the waits pause for this long, so that an outage does not delay every failure.
PAUSE_SECONDS = 60.0

paused_until = 0.0


def report(
    name: str,
    task_id: str,
    message: str,
    error: BaseException | None,
    countdown: float | None,
    is_expected: bool = False,
) -> None:
    """Logs a failed attempt. `countdown` is set if the task has requested a retry."""
    # The logger is created late, because `dictConfig` disables the loggers that already exist.
    logger = logging.getLogger("ringwise.task")
    extra = {"task_name": name, "task_id": task_id}
    event = "failed" if countdown is None else f"is retried in {countdown:g} s"
    if is_expected or (error is None and countdown is not None):
        with contextlib.suppress(Exception):  # A broken handler must not replace the task's result.
            logger.info("Task %s[%s] %s%s", name, task_id, event, "" if error is None else f": {message}", extra=extra)
        return
    error = RuntimeError(message) if error is None else error
    info = type(error), error, without_ours(error.__traceback__)
    with contextlib.suppress(Exception):
        logger.error("Task %s[%s] %s: %s", name, task_id, event, message, exc_info=info, extra=extra)
    if sentry := sys.modules.get("sentry_sdk"):
        # Version 3 of the SDK ignores `logging` by default. If it has seen the record, it drops this duplicate.
        with contextlib.suppress(Exception):
            sentry.capture_exception(info, extras=extra)
    flush()


def report_ended_process(name: str, task_id: str, kind: str, message: str) -> None:
    """Logs a task whose process has timed out or crashed. `kind` is the name of a built-in exception class."""
    report(name, task_id, f"{kind}: {message}", getattr(builtins, kind)(message), None)


def flush(is_last: bool = False) -> None:
    """Delivers buffered records. The worker may kill a process at any time after it has reported its task."""
    global paused_until
    waits = is_last or time.monotonic() >= paused_until
    until = time.monotonic() + (FLUSH_SECONDS_MAX if waits else 0)
    # A handler may write to an older one, so this uses the order of `logging.shutdown`.
    for reference in reversed(vars(logging)["_handlerList"]):
        with contextlib.suppress(Exception):
            handler = reference()
            handler.flush()
            wait_for_listener(getattr(handler, "queue", None), until)
    if waits and (sentry := sys.modules.get("sentry_sdk")):
        with contextlib.suppress(Exception):
            sentry.flush(timeout=max(until - time.monotonic(), POLL_SECONDS))
    if waits and time.monotonic() >= until:
        paused_until = time.monotonic() + PAUSE_SECONDS


def wait_for_listener(records: Any, until: float) -> None:
    """Waits until a `QueueListener` of this process has handled the records of a `QueueHandler`."""
    if isinstance(records, queue.Queue) and threading.active_count() > 1:
        while records.unfinished_tasks and time.monotonic() < until:
            time.sleep(POLL_SECONDS)
