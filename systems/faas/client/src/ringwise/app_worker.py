"""An application's part in the life of a worker: its logging, and the signals of the worker and of its processes.

Workers of any later release call the methods of `Worker`. See app_loader.py of the worker.
"""

from __future__ import annotations

import logging
import os
import sys
from typing import TYPE_CHECKING, Any

from . import app_django_schedules, app_payload, celery_package, signals
from .app_request import worker_name
from .app_routes import worker_queues
from .app_settings import DJANGO_SCHEDULERS, django_settings
from .exceptions import TimeLimitExceeded, WorkerLostError
from .running import current_task

if TYPE_CHECKING:
    from .app import App


class TaskFormatter(logging.Formatter):
    """Adds the name and the ID of the running task to its records."""

    def __init__(self, outside: str, within: str) -> None:
        super().__init__(outside)
        self.within = logging.Formatter(within)

    def format(self, record: logging.LogRecord) -> str:
        if not current_task:
            return super().format(record)
        vars(record).update(task_name=current_task.name, task_id=current_task.request.id)
        return self.within.format(record)


class Worker:
    """The sender of the worker's signals."""

    def __init__(self, app: App) -> None:
        self.app = app

    @property
    def hostname(self) -> str:
        return worker_name()

    def load(self) -> dict[str, Any]:
        """Imports the tasks, and returns the settings for the worker's `app.rs`."""
        self.app._import_tasks()
        self.app.finalize()
        if self.app._is_celery:
            celery_package.check_imports()
        conf = self.app.conf
        limits = {"concurrency": conf.worker_concurrency, "max_tasks_per_child": conf.worker_max_tasks_per_child}
        return {"queues": worker_queues(conf), **{name: int(value) for name, value in limits.items() if value}}

    def check(self) -> None:
        """Runs once, after `load`. An exception keeps the worker from starting."""
        if self._has_table_of_schedules():
            app_django_schedules.check_access(self.app)

    def start(self, log_level: str) -> None:
        """Runs before the first process is forked."""
        conf = self.app.conf
        signals.celeryd_init.send(self.hostname, instance=self, conf=conf, options={})
        signals.worker_init.send(self)
        self._set_up_logging(getattr(logging, log_level))
        signals.celeryd_after_setup.send(self.hostname, instance=self, conf=conf)
        if self._has_table_of_schedules():
            app_django_schedules.start(self.app)
        signals.worker_ready.send(self)

    def start_process(self) -> None:
        signals.worker_process_init.send(None)

    def report_lost(self, name: str, task_id: str, kind: str, message: str, retries: int, payload: bytes) -> None:
        """Handles a task whose process has timed out or crashed. `kind` is the name of a built-in exception class."""
        error = (TimeLimitExceeded if kind == "TimeoutError" else WorkerLostError)(message)
        if results := self.app._django_results():
            results.store_lost(task_id, error)
        if isinstance(error, WorkerLostError):
            unknown: dict[str, Any] = {"args": (), "kwargs": {}, "traceback": None, "einfo": None}
            signals.task_failure.send(self.app.tasks.get(name), task_id=task_id, exception=error, **unknown)
        elif task := self.app.tasks.get(name):
            args, kwargs = app_payload.outline(payload)
            task._attempt(task_id, retries, args, kwargs, lambda *_: None).report_timeout(error)

    def end_process(self) -> None:
        signals.worker_process_shutdown.send(None, pid=os.getpid(), exitcode=0)

    def end(self) -> None:
        signals.worker_shutdown.send(self)

    def _has_table_of_schedules(self) -> bool:
        if scheduler := self.app.conf.beat_scheduler:
            return scheduler in DJANGO_SCHEDULERS
        # Celery's users often choose this scheduler on the command line, so the installed app is enough.
        return self.app._is_celery and "django_celery_beat" in getattr(django_settings(), "INSTALLED_APPS", ())

    def _set_up_logging(self, level: int) -> None:
        """Sends the records that no handler of the application takes to the worker's log."""
        conf, root = self.app.conf, logging.root
        arguments = {"loglevel": level, "logfile": None, "format": conf.worker_log_format, "colorize": False}
        if signals.setup_logging.send(None, **arguments):
            return
        handler = logging.StreamHandler(sys.stderr)
        handler.setFormatter(TaskFormatter(conf.worker_log_format, conf.worker_task_log_format))
        logging.lastResort = handler  # A handler on the root logger would disable a later `logging.basicConfig`.
        if not root.handlers:
            if root.level == logging.WARNING:
                root.setLevel(level)
            if signals.after_setup_logger.receivers or signals.after_setup_task_logger.receivers:
                root.addHandler(handler)  # The receivers add their handlers beside it, or change its format.
        signals.after_setup_logger.send(None, logger=root, **arguments)
        arguments["format"] = conf.worker_task_log_format
        signals.after_setup_task_logger.send(None, logger=logging.getLogger("ringwise.task"), **arguments)
