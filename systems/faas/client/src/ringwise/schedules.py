"""The kinds of schedules, with the names and the meanings of `celery.schedules`."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable
from typing import Any, NoReturn, Union

Field = Union[int, str, "Iterable[int]"]

WEEKDAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
# The values of each field, and their names, in the order of a cron expression.
FIELDS: dict[str, tuple[range, tuple[str, ...]]] = {
    "minute": (range(60), ()),
    "hour": (range(24), ()),
    "day_of_month": (range(1, 32), ()),
    "month_of_year": (range(1, 13), MONTHS),
    "day_of_week": (range(7), WEEKDAYS),
}
_PART = re.compile(r"(?:\*|(?P<first>\w+)-(?P<last>\w+))(?:/(?P<step>0*[1-9]\d*))?|(?P<only>\w+)")


class crontab:
    """The minutes that match all fields. A field is a number, a list of numbers, or a text such as "*/15" or "mon-fri".

    Unlike in a cron expression, a day must match both `day_of_week` and `day_of_month`.
    """

    def __init__(
        self,
        minute: Field | None = "*",
        hour: Field | None = "*",
        day_of_week: Field | None = "*",
        day_of_month: Field | None = "*",
        month_of_year: Field | None = "*",
    ) -> None:
        self.minute, self.hour = _values("minute", minute), _values("hour", hour)
        self.day_of_week = _values("day_of_week", day_of_week)
        self.day_of_month = _values("day_of_month", day_of_month)
        self.month_of_year = _values("month_of_year", month_of_year)

    @classmethod
    def from_string(cls, text: str) -> crontab:
        """Takes five fields in the order of a cron expression."""
        if len(text.split()) != len(FIELDS):
            raise ValueError(f"a crontab has five fields, unlike {text!r}")
        return cls(**dict(zip(FIELDS, text.split())))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, crontab) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))

    def __repr__(self) -> str:
        return f"<crontab {self}>"

    def __str__(self) -> str:
        """Returns the equivalent cron expression."""
        texts = [_text(getattr(self, name), values) for name, (values, _) in FIELDS.items()]
        if "*" not in (texts[2][0], texts[4][0]):
            texts[4] = "+" + texts[4]  # This requires a match of both day fields.
        return " ".join(texts)


class schedule:
    """An interval. It is always counted from a round time, so `relative` has no effect."""

    def __init__(self, run_every: float | datetime.timedelta, relative: bool = False) -> None:
        self.run_every = run_every if isinstance(run_every, datetime.timedelta) else datetime.timedelta(0, run_every)


class clocked:
    """A single time. If it has passed, the task runs at once."""

    def __init__(self, clocked_time: datetime.datetime) -> None:
        self.clocked_time = clocked_time


def solar(*_: object, **__: object) -> NoReturn:
    raise TypeError("faas has no solar schedules: let a daily task compute the time, and submit the task with eta=")


def fields_of(when: Any) -> dict[str, Any]:
    """Returns the service's fields for any kind of schedule, including an instance of Celery's class."""
    if isinstance(when, datetime.timedelta):
        return {"schedule": when.total_seconds()}
    if isinstance(when, (str, int, float)):
        return {"schedule": when}
    # Celery's subclasses, and its argument `nowfun`, can change the times in any way.
    method = getattr(type(when), "is_due", None)
    kind = method.__qualname__.partition(".")[0] if method else type(when).__name__
    if getattr(when, "nowfun", None):
        raise TypeError("a schedule cannot have a nowfun: pass timezone= to add_periodic_task()")
    if kind == "crontab":
        return {"schedule": str(crontab(**{name: getattr(when, name) for name in FIELDS}))}
    if kind == "schedule":
        return fields_of(when.run_every)
    if kind == "clocked":
        return {"schedule": None, "one_off": True, "starts_at": when.clocked_time}
    if kind == "solar":
        solar()
    raise TypeError(
        f'a schedule is a cron expression such as "30 7 * * mon", a crontab(), a timedelta or a number of seconds, '
        f"not {when!r}"
    )


def _values(name: str, field: Field | None) -> set[int]:
    if field is None or isinstance(field, str):
        text = "*" if field is None else field
        return {value for part in text.split(",") for value in _expand(name, part.strip())}
    values = {_number(name, str(int(each))) for each in ([field] if isinstance(field, int) else field)}
    if not values:
        raise ValueError(f"the {name} of a crontab is empty")
    return values


def _expand(name: str, part: str) -> list[int]:
    values, match = list(FIELDS[name][0]), _PART.fullmatch(part)
    if not match:
        raise ValueError(f"{part!r} is not a valid {name} of a crontab")
    if match["only"]:
        return [_number(name, match["only"])]
    if match["first"]:
        first, last = (values.index(_number(name, match[end])) for end in ("first", "last"))
        values = values[first : last + 1] if first <= last else values[first:] + values[: last + 1]
    return values[:: int(match["step"] or 1)]


def _number(name: str, word: str) -> int:
    values, names = FIELDS[name]
    if word[:3].lower() in names:
        return values[names.index(word[:3].lower())]
    if not word.isdecimal() or int(word) not in values:
        raise ValueError(f"{word!r} is not a valid {name} of a crontab: use {values[0]} to {values[-1]}")
    return int(word)


def _text(chosen: set[int], values: range) -> str:
    ordered = sorted(chosen)
    if ordered == list(values):
        return "*"
    if len(ordered) > 2 and ordered == list(values[:: ordered[1] - ordered[0]]):
        return f"*/{ordered[1] - ordered[0]}"
    is_range = len(ordered) > 2 and ordered[-1] - ordered[0] == len(ordered) - 1
    return f"{ordered[0]}-{ordered[-1]}" if is_range else ",".join(map(str, ordered))
