"""The schedules in an application's code. The worker checks them, stores them in the service, and follows them."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from .app_schedules import encoded, settings_zone
from .app_task import Task
from .canvas import Signature
from .schedules import fields_of

# The service shows only arguments up to this length as JSON. The occurrences get all arguments from the worker.
ARGUMENTS_CHARACTERS_MAX = 8192


class PeriodicTask(NamedTuple):
    """The arguments of `App.add_periodic_task`."""

    name: str
    fields: Mapping[str, Any]  # The times, as fields of the service.
    is_cron_text: bool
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
        task = app.tasks[self.task].options(**self.options)
        request = task._request(app, self.args, self.kwargs, self.name)
        fields = {**self.fields, **_as_json(self.args, self.kwargs)}
        entry = {"app": app.name, "name": self.name, "schedule": fields.pop("schedule"), "fields": fields}
        zone = fields.pop("timezone", None)
        if not zone and self.is_cron_text and not app.conf._changes.get("timezone"):
            # Release 0.1.6 ignored the settings. The worker refuses to start if their zone would move the schedule.
            zone, entry["settings_timezone"] = "UTC", settings_zone(app.conf)
        return {**entry, "timezone": zone or settings_zone(app.conf), **request}


def define(
    schedule: Any,
    task: Any,
    args: Iterable[Any] | None = (),
    kwargs: Mapping[str, Any] | None = None,
    name: str | None = None,
    options: Mapping[str, Any] | None = None,
    **times: Any,
) -> PeriodicTask:
    """`times` has the arguments `timezone`, `starts_at` and `expires_at` of `App.add_periodic_task`."""
    if isinstance(args, (str, bytes)):
        raise TypeError(f"args must be a tuple, as in args=({args!r},)")
    args, kwargs, options = tuple(args or ()), dict(kwargs or {}), dict(options or {})
    if type(task) is Signature:
        call = task.clone(args, kwargs, **options)
        task, args, kwargs, options = call["task"], tuple(call["args"]), call["kwargs"], call["options"]
        name = name or _name_of_call(task, args, kwargs)
    elif isinstance(task, Task):
        task, options = task.name, {**task._overrides, **options}
    elif not isinstance(task, str):
        raise TypeError(
            f"a periodic task needs a task, its name or its signature, not {task!r}: let a task start a workflow"
        )
    fields = encoded({**{key: value for key, value in times.items() if value is not None}, **fields_of(schedule)})
    return PeriodicTask(name or task, fields, isinstance(schedule, str), task, args, kwargs, options)


def from_settings(beat_schedule: Mapping[str, Mapping[str, Any]]) -> dict[str, PeriodicTask]:
    """Returns the schedules of the setting `beat_schedule`."""
    found = {}
    for name, entry in beat_schedule.items():
        if not {"task", "schedule"} <= entry.keys() <= {"task", "schedule", "args", "kwargs", "options", "relative"}:
            raise TypeError(f"beat_schedule[{name!r}] needs task and schedule, and may have args, kwargs and options")
        found[name] = define(name=name, **{key: value for key, value in entry.items() if key != "relative"})
    return found


def _as_json(args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the arguments as fields, or nothing if they are too long or not JSON."""
    with contextlib.suppress(TypeError, ValueError):
        fields = encoded({"args": args, "kwargs": kwargs})
        if len(json.dumps(fields)) <= ARGUMENTS_CHARACTERS_MAX:
            return fields
    return {}


def _name_of_call(task: str, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
    """All workers must arrive at the same name, which the `repr` of an arbitrary object does not guarantee."""
    fields = _as_json(args, kwargs)
    if not fields:
        raise TypeError(f"the arguments of the periodic task {task} are too long or not JSON, so pass name=")
    named = [f"{key}={value!r}" for key, value in sorted(fields["kwargs"].items())]
    return f"{task}({', '.join([*map(repr, fields['args']), *named])})"
