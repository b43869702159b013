"""Reports the failures of an application's tasks through `logging`, where handlers such as Sentry's receive them."""

from __future__ import annotations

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


def report(name: str, task_id: str, message: str, error: BaseException | None, countdown: float | None) -> None:
    """Logs a failed attempt. `countdown` is set if the task has requested a retry."""
    # The logger is created late, because `dictConfig` disables the loggers that already exist.
    logger = logging.getLogger("ringwise.task")
    extra = {"task_name": name, "task_id": task_id}
    event = "failed" if countdown is None else f"is retried in {countdown:g} s"
    if error is None and countdown is not None:
        with contextlib.suppress(Exception):  # A broken handler must not replace the task's result.
            logger.info("Task %s[%s] %s", name, task_id, event, extra=extra)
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


def flush() -> None:
    """Delivers buffered records. The worker may kill a process at any time after it has reported its task."""
    until = time.monotonic() + FLUSH_SECONDS_MAX
    # A handler may write to an older one, so this uses the order of `logging.shutdown`.
    for reference in reversed(vars(logging)["_handlerList"]):
        with contextlib.suppress(Exception):
            handler = reference()
            handler.flush()
            wait_for_listener(getattr(handler, "queue", None), until)
    if sentry := sys.modules.get("sentry_sdk"):
        with contextlib.suppress(Exception):
            sentry.flush(timeout=max(until - time.monotonic(), POLL_SECONDS))


def wait_for_listener(records: Any, until: float) -> None:
    """Waits until a `QueueListener` of this process has handled the records of a `QueueHandler`."""
    if isinstance(records, queue.Queue) and threading.active_count() > 1:
        while records.unfinished_tasks and time.monotonic() < until:
            time.sleep(POLL_SECONDS)
