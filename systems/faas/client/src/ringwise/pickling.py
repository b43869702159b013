"""Pickles functions and arguments for workers, and unpickles their results and exceptions."""

from __future__ import annotations

import base64
import hashlib
import json
import linecache
import pickle
import re
import types
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from . import data
from .by_name import dumps_arguments
from .data import DATA_BYTES_MIN, Data, DataStore
from .errors import PicklingError, RemoteError, RemoteTraceback
from .futures import TaskFuture
from .modules import by_value
from .unchanged import names

# Values of these types are pickled with the standard `pickle` module, which is ten times as fast as cloudpickle.
_SIMPLE = {int, float, str, bytes, bool, complex, type(None)}
# The newest protocol that every supported Python 3 can read.
_PROTOCOL = 4
# The number of bytes that each input (a future among the arguments) adds to a request, for its task ID.
_INPUT_BYTES = 39
# When pickling fails, `_culprit` searches the value for the part at fault. These limit how deep the search goes and how
# many parts it examines.
_DEPTH_MAX, _PARTS_MAX = 6, 2000


class PickledFunction:
    """A pickled function, its settings as JSON fields, and the ID that the service assigns to it on registration."""

    __slots__ = ("code", "digest", "function_id", "name", "settings")

    def __init__(self, name: str, code: bytes, settings: dict[str, Any] | None = None) -> None:
        self.name, self.code, self.settings = name, code, settings or {}
        suffix = json.dumps(settings, sort_keys=True).encode() if settings else b""
        self.digest = hashlib.sha256(name.encode("utf-8", "replace") + b"\0" + code + suffix).digest()
        self.function_id: str | None = None


class PickledCall:
    """The pickled arguments of a call. `size` is the memory that they use, in bytes."""

    __slots__ = ("data", "inputs", "payload", "size")

    def __init__(self, args: tuple[Any, ...], kwargs: dict[str, Any], store: DataStore) -> None:
        self.data: list[Data] = []
        self.inputs: Sequence[TaskFuture[Any]] = ()
        if not kwargs and _SIMPLE.issuperset(map(type, args)):
            self.payload = pickle.dumps((args, kwargs), _PROTOCOL)
            self.size = len(self.payload)
            if self.size < DATA_BYTES_MIN:
                return
        value = (args, kwargs)
        inputs: list[TaskFuture[Any]] = []
        self.payload, contents = guarded(lambda value: dumps_arguments(value, inputs), value, "an argument")
        self.inputs = inputs
        self.size = len(self.payload) + _INPUT_BYTES * len(inputs)
        for content in contents:
            each, added = store.add(content)
            self.data.append(each)
            self.size += added

    @classmethod
    def of_payload(cls, payload: bytes) -> PickledCall:
        """Rebuilds a call that has neither large data nor inputs."""
        call = cls.__new__(cls)
        call.data, call.inputs, call.payload, call.size = [], (), payload, len(payload)
        return call


def guarded(dumps: Callable[[Any], Any], value: Any, name: str) -> Any:
    """Pickles a value, or raises a PicklingError that names the part that cannot be pickled."""
    try:
        with by_value():
            return dumps(value)
    except Exception as error:
        raise pickling_error(value, name, error) from error


def pickling_error(value: Any, name: str, error: Exception) -> PicklingError:
    """Returns an error that names the part of `value` that cannot be pickled by value."""
    with by_value():
        culprit = _culprit(value, _DEPTH_MAX, {}) or name
    return PicklingError(f"{culprit} cannot be sent to a worker: {str(error) or type(error).__name__}")


def _culprit(value: Any, depth: int, seen: dict[int, Any]) -> str:
    """Describes the path to the innermost part of `value` that cannot be pickled.

    For example, if the function `helper` uses a global `lock`, the path is "`lock` (lock) in `helper`".
    """
    for name, part in _parts(value):
        if id(part) in seen or len(seen) > _PARTS_MAX:
            continue
        seen[id(part)] = part  # Keep the part alive, so that no other object reuses its id.
        try:
            data.dumps_with_buffers(part)
        except Exception:  # noqa: BLE001 (pickling can run arbitrary code)
            inner = _culprit(part, depth - 1, seen) if depth else ""
            return f"{inner} in {name}" if inner else f"{name} ({type(part).__name__})"
    return ""


def _parts(value: Any) -> Iterator[tuple[str, Any]]:
    """Yields the parts of a value, each with a name that the user will recognize."""
    value = getattr(value, "__func__", value)
    if isinstance(value, types.FunctionType):
        variables = value.__globals__
        yield from ((f"`{name}`", variables[name]) for name in sorted(names(value.__code__)) if name in variables)
        for name, cell in zip(value.__code__.co_freevars, value.__closure__ or ()):
            try:
                yield f"`{name}`", cell.cell_contents
            except ValueError:  # The closure variable has no value yet.
                pass
        yield from ((f"a default of `{value.__name__}`", part) for part in value.__defaults__ or ())
    elif isinstance(value, dict):
        yield from ((f"`{key}`" if isinstance(key, str) else f"[{key!r}]", part) for key, part in value.items())
    elif isinstance(value, tuple) and len(value) == 2 and isinstance(value[0], tuple) and isinstance(value[1], dict):
        yield from ((f"argument {number}", part) for number, part in enumerate(value[0], 1))
        yield from ((f"argument `{name}`", part) for name, part in value[1].items())
    elif isinstance(value, (list, tuple, set, frozenset)):
        yield from ((f"item {number}", part) for number, part in enumerate(value))
    elif isinstance(getattr(value, "__dict__", None), dict) and not isinstance(value, (type, types.ModuleType)):
        yield from ((f"`.{name}`", part) for name, part in vars(value).items())
    elif isinstance(value, (type, types.ModuleType)):
        yield from ((f"`{name}`", part) for name, part in vars(value).items() if not name.startswith("__"))


def text(content: bytes) -> str:
    """Encodes bytes as base64 for the service."""
    return base64.b64encode(content).decode("ascii")


def loaded(result: str | bytes, contents: list[bytearray]) -> Any:
    """Unpickles a function's result or exception, which is base64 if it is a string. Raises RemoteError if that fails."""
    try:
        return data.loads(base64.b64decode(result) if isinstance(result, str) else result, contents)
    except ModuleNotFoundError as error:
        raise _unloadable(f"the result cannot be loaded here, as this Python has no module {error.name}") from error
    except (Exception, SystemExit) as error:
        raise _unloadable(f"the result cannot be loaded here: {type(error).__name__}: {error}") from error


def _unloadable(message: str) -> RemoteError:
    error = RemoteError(message)
    vars(error).update(_ringwise_failure="unloadable")  # See pool_errors.py.
    return error


def with_source(traceback: str) -> str:
    """Adds the source lines to a worker's traceback. The worker cannot, because only the client has the source."""

    def add(place: re.Match[str]) -> str:
        line = linecache.getline(place[1], int(place[2])).strip()
        return f"{place[0]}\n    {line}" if line else place[0]

    return re.sub(r'^  File "(.+)", line (\d+), in .*$(?!\n    )', add, traceback, flags=re.MULTILINE)


def remote_exception(result: str, contents: list[bytearray], words: str, traceback: str) -> BaseException:
    """Returns the exception of a failed task, with the worker's traceback attached as its `__cause__`."""
    try:
        error = loaded(result, contents) if result else RemoteError(words or "the task failed")
    except RemoteError as unloadable:
        error = RemoteError(words) if words else unloadable
    if not isinstance(error, BaseException):  # A service with `--failure-as string` returns a string.
        error = RemoteError(words or str(error))
    if not traceback and ", and cloudpickle cannot copy the code: " in words:  # See `by_name.either`.
        error = PicklingError(str(error))
    if traceback:
        error.__cause__ = RemoteTraceback(traceback)
    return error
