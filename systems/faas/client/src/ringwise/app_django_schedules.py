"""The `beat_scheduler` of django-celery-beat: each worker submits the rows of `PeriodicTask` that are due.

The table stays the only copy of these schedules, and that package decides when a row is due. All workers derive the
same task ID from a row's state, and update the row only after the submission, so an occurrence runs exactly once.
"""

from __future__ import annotations

import importlib
import importlib.util
import logging
import os
import time
import uuid
from typing import TYPE_CHECKING, Any

from .app_settings import imported

if TYPE_CHECKING:
    from .app import App

# As with Celery's beat, a change of the table is noticed within this time.
POLL_SECONDS_MAX = 5.0
POLL_SECONDS_MIN = 0.1
# The descriptors of the pipes to the worker, which must close when the parent exits. See zygote.py.
WORKER_PIPES = 502, 504

_LOG = "ringwise.periodic"


def share_namespace(namespace: str | None) -> None:
    """Lets a new `CrontabSchedule` find the setting NAMESPACE_TIMEZONE, which it looks up through Celery."""
    if namespace and importlib.util.find_spec("django_celery_beat"):
        importlib.import_module("celery").current_app.namespace = namespace


def start(app: App) -> None:
    """Forks the process that follows the table. It exits after its parent."""
    celery = importlib.import_module("celery").Celery(set_as_current=False, fixups=[])
    celery.conf.timezone = app.conf.timezone or imported("django.conf:settings").TIME_ZONE
    celery.set_current()  # The schedules of the models ask the current application for the time.
    database, parent = importlib.import_module("django.db"), os.getpid()
    database.connections.close_all()
    if os.fork():
        return
    try:
        os.closerange(*WORKER_PIPES)
        while os.getppid() == parent:
            seconds = POLL_SECONDS_MAX
            try:
                database.close_old_connections()
                database.reset_queries()
                for row in imported("django_celery_beat.models:PeriodicTask").objects.filter(enabled=True):
                    seconds = min(seconds, _submit_if_due(app, celery, row))
            except Exception:
                logging.getLogger(_LOG).exception("The table of django-celery-beat cannot be read")
            time.sleep(max(seconds, POLL_SECONDS_MIN))
    finally:
        os._exit(0)


def _submit_if_due(app: App, celery: Any, row: Any) -> float:
    """Returns the seconds until the row needs another check."""
    # The service runs the entries of `beat_schedule`, which Celery has copied into the table.
    if row.name in app.conf.beat_schedule or row.name in app.periodic_tasks or row.task == "celery.backend_cleanup":
        return POLL_SECONDS_MAX
    try:
        state = {"pk": row.pk, "total_run_count": row.total_run_count}
        since = row.last_run_at or row.date_changed  # A one-off row forgets its run, and may be enabled again.
        task_id = uuid.uuid5(uuid.NAMESPACE_OID, f"{app.name} {row.name} {state} {since}")
        entry = imported("django_celery_beat.schedulers:ModelEntry")(row, app=celery)
        is_due, seconds = entry.is_due()
        if is_due:
            options = {name: value for name, value in entry.options.items() if name != "periodic_task_name"}
            if row.expires:  # Unlike `expire_seconds`, this time ends the schedule, which `is_due` has checked.
                del options["expires"]
            task = app._task_named(row.task).options(**options)
            request = task._request(app, entry.args, entry.kwargs, row.name)
            app._submit(request["registration"], {**request["call"], "task_id": str(task_id)})
            now = imported("django.utils.timezone:now")()
            type(row).objects.filter(**state).update(last_run_at=now, total_run_count=row.total_run_count + 1)
        return float(seconds or POLL_SECONDS_MAX)
    except Exception:
        logging.getLogger(_LOG).exception("The periodic task %r cannot be submitted", row.name)
        return POLL_SECONDS_MAX
