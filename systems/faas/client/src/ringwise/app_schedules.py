"""`App.schedules`: lists and edits the schedules that the service stores."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import json
import urllib.parse
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from .app_settings import Settings, django_settings
from .connection import sentence
from .errors import ImproperlyConfigured, NotFoundError, ServiceError
from .schedules import fields_of

if TYPE_CHECKING:
    from .app import App

UTC = datetime.timezone.utc  # noqa: UP017 (Python 3.8 has no `datetime.UTC`)
# The service would round a larger integer.
INTEGERS = range(-(2**63), 2**64)


@dataclasses.dataclass(frozen=True)
class Schedule:
    """A stored schedule. `args` and `kwargs` are None if the code has arguments that are too long or not JSON."""

    name: str
    task: str
    enabled: bool
    timezone: str
    in_code: bool
    edited: list[str]
    """The fields that were set at run time."""
    schedule: str | float | None = None
    """A cron expression, or an interval in seconds."""
    args: list[Any] | None = None
    kwargs: dict[str, Any] | None = None
    queue: str | None = None
    priority: int | None = None
    expire_seconds: float | None = None
    starts_at: datetime.datetime | None = None
    expires_at: datetime.datetime | None = None
    one_off: bool = False
    next_run_at: datetime.datetime | None = None
    last_run_at: datetime.datetime | None = None
    last_task_id: str | None = None


class Schedules:
    """The schedules of an application. An invalid field raises ValueError."""

    def __init__(self, app: App) -> None:
        self._app = app

    def all(self) -> list[Schedule]:
        """Returns all schedules, ordered by name."""
        views, revision, has_more = {}, 0, True
        while has_more:  # A schedule that changes meanwhile appears again on a later page.
            page = self._request("GET", f"?after={revision}")
            views.update({view["name"]: view for view in page["schedules"]})
            revision, has_more = page["next"], page["has_more"]
        return [_parsed(views[name]) for name in sorted(views)]

    def get(self, name: str) -> Schedule | None:
        """Returns a schedule, or None if there is none with this name."""
        try:
            return _parsed(self._ask("GET", name))
        except NotFoundError:
            return None

    def set(
        self,
        name: str,
        schedule: Any,
        task: Any,
        args: Iterable[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        **fields: Any,
    ) -> Schedule:
        """Creates or replaces a schedule. The arguments must be JSON. `fields` are further fields of `Schedule`."""
        fields["timezone"] = fields.get("timezone") or settings_zone(self._app.conf)
        fields.update(fields_of(schedule), task=task, args=args, kwargs=kwargs or {})
        return _parsed(self._ask("PUT", name, encoded(fields)))

    def update(self, name: str, **fields: Any) -> Schedule:
        """Changes some fields, as in `update("report", enabled=False)`. None undoes an earlier edit of a field.

        Raises NotFoundError if there is no such schedule.
        """
        if fields.get("schedule") is not None:
            fields.update(fields_of(fields["schedule"]))
        return _parsed(self._ask("PATCH", name, encoded(fields)))

    def reset(self, name: str) -> Schedule:
        """Undoes all edits of a schedule that is in the code."""
        if not self._ask("GET", name)["in_code"]:
            raise ValueError(f"the schedule {name!r} is not in the application's code: use set() or delete()")
        return _parsed(self._ask("PUT", name, {}))

    def delete(self, name: str) -> bool:
        """Deletes a schedule, and returns whether it existed. A schedule that is in the code can only be disabled."""
        try:
            return bool(self._ask("DELETE", name))
        except NotFoundError:
            return False

    def _describe_tasks(self) -> dict[str, dict[str, Any]]:
        """Returns the request for each task without arguments. Workers of any later release call this method."""
        requests = {}
        for name, task in self._app.tasks.items():
            with contextlib.suppress(Exception):  # A router of the application may need the task's arguments.
                requests[name] = task._request(self._app, (), {}, "")
        return requests

    def _ask(self, method: str, name: str, fields: Mapping[str, Any] | None = None) -> dict[str, Any]:
        if not name:
            raise ValueError("the name of a schedule must not be empty")
        return self._request(method, "/" + urllib.parse.quote(name, safe=""), fields)

    def _request(self, method: str, rest: str, fields: Mapping[str, Any] | None = None) -> dict[str, Any]:
        path = f"/app/schedules/{urllib.parse.quote(self._app.name, safe='')}{rest}"
        body, seconds = None if fields is None else json.dumps(fields).encode(), self._app._outage_timeout
        with self._app._connections.borrow() as connection:
            status, answer = connection.exchange(method, path, body, away_max=seconds, answer_min=seconds)
        if status == 200:
            return dict(json.loads(answer))
        if status == 404 and b"has no schedule" not in answer:
            raise ServiceError("the service stores no schedules: upgrade it")
        kind = {404: NotFoundError, 409: ValueError, 413: ValueError, 422: ValueError}.get(status, ServiceError)
        raise kind(sentence(status, answer))


def settings_zone(conf: Settings) -> str:
    """Returns the time zone in which Celery would read a crontab."""
    zone = conf.timezone or getattr(django_settings(), "TIME_ZONE", None)
    if not zone and not conf.enable_utc:
        raise ImproperlyConfigured("workers may differ in their local time, so enable_utc=False needs a timezone")
    return str(zone or "UTC")


def encoded(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Converts the fields of a schedule to those of the REST API."""
    found = {name: None if value is None else _encoded(name, value) for name, value in fields.items()}
    try:
        text = json.dumps(found, allow_nan=False, ensure_ascii=False).encode()
    except TypeError as error:
        raise TypeError(f"the service stores the arguments of a schedule as JSON: {error}") from None
    return dict(json.loads(text, parse_int=_exact_integer))


def _encoded(name: str, value: Any) -> Any:
    if name in ("starts_at", "expires_at"):
        if not isinstance(value, datetime.datetime) or value.utcoffset() is None:
            raise ValueError(f"{name} must be a datetime with a time zone, not {value!r}")
        return round(value.timestamp(), 3)
    if name == "args":
        if isinstance(value, (str, bytes, Mapping)):
            raise TypeError(f"args must be a tuple, as in args=({value!r},)")
        return list(value)
    if name == "task":
        if isinstance(value, Mapping):
            raise TypeError("a stored schedule takes no signature: pass the task, args and kwargs")
        return getattr(value, "name", value)
    return str(value) if name == "timezone" else value


def _exact_integer(text: str) -> int:
    if int(text) not in INTEGERS:
        raise ValueError(f"the integer {text} has more than 64 bits: pass it as a string")
    return int(text)


def _parsed(view: Mapping[str, Any]) -> Schedule:
    known = {field.name for field in dataclasses.fields(Schedule)}
    values = {name: value for name, value in view.items() if name in known and value is not None}
    for name in values.keys() & {"starts_at", "expires_at", "next_run_at", "last_run_at"}:
        values[name] = datetime.datetime.fromtimestamp(values[name], UTC)
    return Schedule(**(values if view["in_code"] else {"args": [], "kwargs": {}, **values}))
