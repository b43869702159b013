"""The short form of a task's arguments, which the service's page shows if the task fails.

It is built for every submission, so its cost must not depend on the size of the arguments. It calls no `__repr__` of
the application, because that may be slow, raise an exception or query a database.
"""

from __future__ import annotations

import datetime
import decimal
import enum
import pathlib
import uuid
from collections.abc import Iterable, Mapping
from typing import Any

CHARACTERS_MAX = 200
STRING_CHARACTERS_MAX = 40
INTEGER_BITS_MAX = 128
MARKER = b"args"  # See api/arguments.rs of the service.

BRACKETS: dict[type, str] = {list: "[]", tuple: "()", set: "{}", frozenset: "{}"}
PRINTABLE = {
    *(uuid.UUID, decimal.Decimal, pathlib.PosixPath, pathlib.WindowsPath),
    *(datetime.date, datetime.time, datetime.datetime, datetime.timedelta),
}


def trailer(args: Iterable[Any], kwargs: Mapping[str, Any]) -> bytes:
    """Returns the bytes to append to the pickled arguments. Unpickling ignores them."""
    named = ((f"{name}=", value) for name, value in kwargs.items())
    parts = _joined((("", value) for value in args), CHARACTERS_MAX)
    text = ", ".join(filter(None, (parts, _joined(named, CHARACTERS_MAX - len(parts)))))
    if len(text) > CHARACTERS_MAX:
        text = text[:CHARACTERS_MAX] + "…"
    encoded = f"({text})".encode("utf-8", "replace")
    return encoded + len(encoded).to_bytes(2, "little") + MARKER


def _joined(items: Iterable[tuple[str, Any]], room: int) -> str:
    """Formats values with their prefixes, until they have used up `room` characters."""
    parts = []
    for prefix, value in items:
        if room <= 0:
            parts.append("…")
            break
        parts.append(prefix + _short(value, room - len(prefix)))
        room -= len(parts[-1]) + 2
    return ", ".join(parts)


def _short(value: Any, room: int) -> str:
    kind = type(value)
    if kind in (str, bytes):
        return repr(value[:STRING_CHARACTERS_MAX]) + ("…" if len(value) > STRING_CHARACTERS_MAX else "")
    if value is None or kind in (bool, float) or (kind is int and value.bit_length() <= INTEGER_BITS_MAX):
        return repr(value)
    # A container gets half of the room, which leaves some for the next values and ends the descent into a cycle.
    if kind is dict:
        return "{" + _joined(((_short(key, room // 4) + ": ", each) for key, each in value.items()), room // 2) + "}"
    if kind in BRACKETS:
        return BRACKETS[kind][0] + _joined((("", each) for each in value), room // 2) + BRACKETS[kind][1]
    if kind in PRINTABLE:
        return f"{kind.__name__}({value})"
    return f"{kind.__name__}.{value.name}" if issubclass(kind, enum.Enum) else f"<{kind.__name__}>"
