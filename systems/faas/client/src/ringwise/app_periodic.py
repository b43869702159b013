"""The definition of a periodic task. The worker checks its schedule, and submits its occurrences."""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from typing import Any, NamedTuple


class PeriodicTask(NamedTuple):
    """The arguments of `App.add_periodic_task`."""

    name: str
    schedule: str | float
    timezone: str | None
    task: str
    args: tuple[Any, ...]
    kwargs: Mapping[str, Any]
    options: Mapping[str, Any]

    def describe(self, app: Any) -> dict[str, Any]:
        """Returns the entry for the worker's `schedule.rs`. Workers of any later release call this method."""
        if self.task not in app.tasks:
            raise LookupError(
                f"the periodic task {self.name!r} calls {self.task}, which the application does not have: "
                "check the name, or list its module in App(include=[...])"
            )
        registration, call = (
            app.tasks[self.task].options(**self.options)._request(app, self.args, self.kwargs, self.name)
        )
        return {
            "app": app.name,
            "name": self.name,
            "schedule": self.schedule,
            "timezone": str(self.timezone or app.conf.timezone or "UTC"),
            "registration": registration,
            "call": call,
        }


def checked_schedule(schedule: object) -> str | float:
    """Returns a cron expression, or an interval in seconds."""
    if isinstance(schedule, datetime.timedelta):
        return schedule.total_seconds()
    if isinstance(schedule, (str, int, float)):
        return schedule
    raise TypeError(
        f'a schedule is a cron expression such as "30 7 * * mon", a timedelta or a number of seconds, not {schedule!r}'
    )
