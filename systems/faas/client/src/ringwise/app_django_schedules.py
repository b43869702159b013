"""The `beat_scheduler` of django-celery-beat: each worker submits the rows of `PeriodicTask` that are due.

The table stays the only copy of these schedules, and that package decides when a row is due. All workers derive the
same task ID from a row's state, and update the row only after the submission, so an occurrence runs exactly once.

Celery has also copied the schedules of the code into the table. The service runs those, so their rows only pause them.
Such a row gets a mark in its description, which keeps it from running once its schedule has left the code.
"""

from __future__ import annotations

import importlib
import json
import logging
import os
import time
import uuid
from typing import TYPE_CHECKING, Any

from .app_payload import as_json
from .app_settings import imported
from .errors import ImproperlyConfigured, NotFoundError, ServiceError, TlsError, TokenError

if TYPE_CHECKING:
    from .app import App
    from .app_periodic import PeriodicTask

# As with Celery's beat, a change of the table is noticed within this time.
POLL_SECONDS_MAX = 5.0
POLL_SECONDS_MIN = 0.1
# The descriptors of the pipes to the worker, which must close when the parent exits. See zygote.py.
WORKER_PIPES = 502, 504

_LOG = "ringwise.periodic"
# The end of the description of a row that has paused its schedule. It lets a later worker resume the schedule.
_PAUSED = " (paused in faas)"
# The start of the description of a row that is, or has been, a copy of a schedule in the code.
_COPY = "(copied from the code)"


class _Copies:
    """Follows the rows that are copies of the code's schedules."""

    def __init__(self, app: App) -> None:
        self.app, self.entries = app, app.periodic_tasks
        self.seen: dict[str, tuple[bool, object]] = {}  # The fields `enabled` and `date_changed` of each row.
        self.reported: set[str] = set()

    def original(self, row: Any) -> PeriodicTask | None:
        return self.entries.get(row.name) or next((each for each in self.entries.values() if _is_call(row, each)), None)

    def follow(self, row: Any, entry: PeriodicTask) -> float:
        """Pauses or resumes the schedule if the row has changed. Returns the seconds until the next check."""
        if _COPY not in row.description:
            _describe(row, f"{_COPY} {row.description}")
        was_enabled, changed_at = self.seen.get(row.name, (True, row.date_changed))
        has_paused = row.description.endswith(_PAUSED)
        # A form that was opened before the pause removes the mark when it enables the row.
        if row.enabled == has_paused or (row.enabled and not was_enabled):
            try:
                self.app.schedules.update(entry.name, enabled=None if row.enabled else False)
            except NotFoundError:  # The worker has yet to store the schedule.
                return POLL_SECONDS_MIN
            _describe(row, row.description.removesuffix(_PAUSED) + ("" if row.enabled else _PAUSED))
        elif row.enabled == was_enabled and row.date_changed != changed_at:
            advice = f"edit it with `faas schedules set {self.app.name} {entry.name!r}`"
            logging.getLogger(_LOG).error("The row %r can only pause a schedule of the code: %s", row.name, advice)
        self.seen[row.name] = row.enabled, row.date_changed
        return POLL_SECONDS_MAX

    def report_leftover(self, row: Any) -> None:
        """Logs once that the schedule of a copy is no longer in the code."""
        if row.name not in self.reported:
            self.reported.add(row.name)
            advice = f"delete the row, or remove {_COPY!r} from its description to run it"
            logging.getLogger(_LOG).warning("The row %r does not run, as the code lacks it: %s", row.name, advice)


def _describe(row: Any, description: str) -> None:
    """Unlike `save`, this leaves the other fields as they are, including `date_changed`."""
    type(row).objects.filter(pk=row.pk).update(description=description)
    row.description = description


def _is_call(row: Any, entry: PeriodicTask) -> bool:
    """Whether Celery has written the row for an `add_periodic_task` without a name, which it names after the call."""
    if not row.name.startswith(f"{entry.task}("):
        return False
    return bool([json.loads(row.args), json.loads(row.kwargs)] == as_json([entry.args, entry.kwargs]))


def check_access(app: App) -> None:
    """Raises ImproperlyConfigured if the rows could not be submitted. An outage of the service is no such reason."""
    advice = "to submit the rows of django-celery-beat, set RINGWISE_URL and RINGWISE_TOKEN for the worker"
    if not app._has_url_and_token:  # A wrong default address would look like an outage.
        raise ImproperlyConfigured(advice)
    try:
        app.schedules.get("any")
    except (TlsError, TokenError) as error:
        raise ImproperlyConfigured(f"the rows of django-celery-beat cannot be submitted: {error}") from None
    except ServiceError as error:
        logging.getLogger(_LOG).warning("The rows of django-celery-beat cannot be submitted yet: %s", error)


def start(app: App) -> None:
    """Forks the process that follows the table. It exits after its parent."""
    celery = importlib.import_module("celery").Celery(set_as_current=False, fixups=[])
    celery.conf.timezone = app.conf.timezone or imported("django.conf:settings").TIME_ZONE
    database, parent = importlib.import_module("django.db"), os.getpid()
    database.connections.close_all()
    if os.fork():
        return
    try:
        os.closerange(*WORKER_PIPES)
        celery.set_current()  # The schedules of the models ask the current application for the time.
        copies, condition = _Copies(app), imported("django.db.models:Q")
        wanted = condition(enabled=True) | condition(task__in=[entry.task for entry in copies.entries.values()])
        while os.getppid() == parent:
            seconds = POLL_SECONDS_MAX
            try:
                database.close_old_connections()
                database.reset_queries()
                for row in imported("django_celery_beat.models:PeriodicTask").objects.filter(wanted):
                    if entry := copies.original(row):
                        seconds = min(seconds, copies.follow(row, entry))
                    elif row.enabled and _COPY in row.description:
                        copies.report_leftover(row)
                    elif row.enabled:
                        seconds = min(seconds, _submit_if_due(app, celery, row))
            except Exception:
                logging.getLogger(_LOG).exception("The table of django-celery-beat cannot be read")
            time.sleep(max(seconds, POLL_SECONDS_MIN))
    finally:
        os._exit(0)


def _submit_if_due(app: App, celery: Any, row: Any) -> float:
    """Returns the seconds until the row needs another check."""
    if row.task == "celery.backend_cleanup":
        return POLL_SECONDS_MAX
    try:
        state = {"pk": row.pk, "total_run_count": row.total_run_count}
        since = row.last_run_at or row.date_changed  # A one-off row forgets its run, and may be enabled again.
        task_id = uuid.uuid5(uuid.NAMESPACE_OID, f"{app.name} {row.name} {state} {since}")
        entry = imported("django_celery_beat.schedulers:ModelEntry")(row, app=celery)
        is_due, seconds = entry.is_due()
        # A schedule that has moved into the service under the same name must not run twice.
        if is_due and not app.schedules.get(row.name):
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
