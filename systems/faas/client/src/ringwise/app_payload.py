"""The pickled arguments of an application's task, and its *headers*, which are the other facts about the call.

A payload is the pair of `args` and `kwargs`. Headers travel as an attribute of `kwargs`, which a worker without
support for them ignores.

A payload that is too large for a request is uploaded as data, and the call carries a reference to it instead.
"""

from __future__ import annotations

import collections
import hashlib
import io
import json
import pickle
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from .data import PERSISTENT_ID, Data
from .errors import PicklingError

PROTOCOL = 5  # The newest pickle protocol that every supported Python reads.
INPUT = "ringwise.input"  # See inputs.py of the worker.

# A pickle of the persistent ID (PERSISTENT_ID, 0), which a worker loads as the bytes of the call's data.
_REFERENCE = b"\x80\x04V%b\nK\x00\x86Q." % PERSISTENT_ID.encode()
# The service reads the short form of the arguments from this many bytes at the end of a payload. See arguments.rs.
_TAIL_BYTES = 4102

_LAZY_TEXT_MODULE = "django.utils.functional"
_SCALARS = frozenset({str, int, float, bool, type(None)})


class Input:
    """Stands for the result of another task among the arguments."""

    def __init__(self, task_id: str) -> None:
        self.task_id = task_id

    def __repr__(self) -> str:
        return f"<the result of {self.task_id}>"


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Translates Django's lazy strings now, because the worker does not know the caller's language."""
        return (str, (str(value),)) if _is_lazy_text(value) else NotImplemented


class _InputPickler(_Pickler):
    positions: dict[str, int]

    def persistent_id(self, value: Any) -> tuple[str, int] | None:
        return (INPUT, self.positions[value.task_id]) if type(value) is Input else None


class _OutlineUnpickler(pickle.Unpickler):
    def persistent_load(self, reference: object) -> str:
        return "<the result of another task>"


def dumps(
    name: str, args: Sequence[Any], kwargs: Mapping[str, Any], headers: Mapping[str, Any], inputs: Sequence[str] = ()
) -> bytes:
    """Returns the payload of a call of the task `name`. Each `Input` among the arguments must be listed in `inputs`."""
    kwargs = collections.OrderedDict(kwargs) if headers else dict(kwargs)
    if headers:
        vars(kwargs).update(headers=headers)
    try:
        if not inputs and _LAZY_TEXT_MODULE not in sys.modules:  # A pickler object costs more than a short call.
            return pickle.dumps((tuple(args), kwargs), PROTOCOL)
        file = io.BytesIO()
        pickler = (_InputPickler if inputs else _Pickler)(file, PROTOCOL)
        if isinstance(pickler, _InputPickler):
            pickler.positions = {task_id: position for position, task_id in enumerate(inputs)}
        pickler.dump((tuple(args), kwargs))
    except Exception as error:
        raise PicklingError(f"the arguments of {name} cannot be pickled: {error}") from error
    return file.getvalue()


def detached(payload: bytes) -> tuple[bytes, Data]:
    """Returns the payload that refers to a large one, and the data to upload."""
    return _REFERENCE + payload[-_TAIL_BYTES:], Data(payload, hashlib.sha256(payload).hexdigest())


def outline(payload: bytes) -> tuple[Sequence[Any], Mapping[str, Any]]:
    """Returns `args` and `kwargs`, with a short text in place of whatever the payload does not contain itself."""
    if not payload or payload.startswith(_REFERENCE):
        return ["<large arguments>"], {}
    args, kwargs = _OutlineUnpickler(io.BytesIO(payload)).load()
    return args, kwargs


def headers_of(kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the headers of a payload, given its unpickled `kwargs`."""
    return getattr(kwargs, "headers", {})


def as_json(value: Any) -> Any:
    """Converts a value as Celery's JSON serializer does: tuples become lists, and keys become strings.

    Any value that the serializer keeps or refuses stays as it is.
    """
    if type(value) in _SCALARS:
        return value
    if isinstance(value, (list, tuple)):
        return [each if type(each) in _SCALARS else as_json(each) for each in value]
    if isinstance(value, dict):
        return {key if type(key) is str else _json_key(key): as_json(each) for key, each in value.items()}
    if isinstance(value, (str, int, float)):  # An enumeration, for example, arrives as its value.
        return json.loads(json.dumps(value))
    if _is_lazy_text(value):
        return str(value)
    return as_json(value.__json__()) if hasattr(type(value), "__json__") else value


def _json_key(key: Any) -> Any:
    if isinstance(key, str):
        return as_json(key)
    return json.dumps(key) if key is None or isinstance(key, (int, float)) else key


def _is_lazy_text(value: object) -> bool:
    functional = sys.modules.get(_LAZY_TEXT_MODULE)
    return functional is not None and issubclass(type(value), functional.Promise) and hasattr(value, "upper")
