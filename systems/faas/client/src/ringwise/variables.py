"""Sends the values of the project's variables to workers that import the project. See variables.py of the worker.

The program may have changed a variable, or derived it from its environment. A copy of a function contains the current
values, and a function that is imported must see the same ones.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
import sys
import types
from collections.abc import Iterable, Iterator
from typing import Any

from .data import DATA_BYTES_MIN
from .manifest import PROJECT
from .modules import by_value
from .names import Form, Variable, home_of, imported_variables, is_importable, name_of, named
from .pickler import Pickler
from .unchanged import CONSTANT

_METHODS = types.FunctionType, classmethod, staticmethod, property


def _members(owner: Any) -> Iterator[tuple[str, Any]]:
    """Yields the variables of a module, class or function, except for those that Python itself maintains."""
    for name, value in list(vars(owner).items()):
        is_internal = name[:2] == "__" or name == "_abc_impl"
        if isinstance(owner, type):
            is_internal |= isinstance(owner, enum.EnumMeta) or hasattr(type(value), "__get__")
            is_internal &= type(value) not in _METHODS
        if not is_internal:
            yield name, value
    if home_of(owner):
        yield from ((name, value) for name in ("__defaults__", "__kwdefaults__") if (value := getattr(owner, name)))
        for name, cell in zip(owner.__code__.co_freevars, owner.__closure__ or ()):
            with contextlib.suppress(ValueError):  # The cell is empty.
                yield name, cell.cell_contents


def _origin(definition: Any) -> Any:
    """Describes a definition, so that the worker notices if the program has put another function in its place."""
    if type(definition) is types.FunctionType:
        return definition.__code__.co_name, definition.__code__.co_firstlineno
    return None if isinstance(definition, (type, types.ModuleType)) else "cache"


def _digest(form: Form | None) -> bytes:
    digest = hashlib.sha256()
    for each in (form.code, *form.buffers) if form else ():
        digest.update(each if isinstance(each, (bytes, memoryview)) else each.task_id.encode())
    return digest.digest()[:16]


def _is_proxy(value: Any) -> bool:
    """Whether a value is a proxy for the state that Django sets up in each process, such as `settings`."""
    kind = type(value)
    return hasattr(kind, "__getattr__") and kind.__module__.startswith(("django.conf", "django.utils."))


def offer(pickler: Pickler, entries: Iterable[Any]) -> tuple[bytes, bool, Any] | None:
    """Returns a digest of the variables that `pickler` has copied, whether they are large, and their loader."""
    found: dict[tuple[str, str, str], Any] = {}
    definitions = []
    for each in pickler.definitions:
        if path := name_of(each):
            definitions.append((*path, _origin(each)))
            found.update(((*path, name), value) for name, value in _members(each))
    for scope, name in pickler.variables:
        if (
            is_importable(module := scope.get("__name__", ""))
            and vars(sys.modules[module]) is scope
            and name[:2] != "__"
        ):
            found[module, "", name] = scope[name]
    for each in (*imported_variables(pickler), *entries):
        if type(each) is Variable:
            found[each.module, "", each.name] = each.value
    groups: dict[object, tuple[set[tuple[str, str, str]], Any]] = {}
    for place, value in sorted(found.items()):
        is_code = issubclass(type(value), (type, types.ModuleType, *_METHODS))
        if is_code and name_of(value) == (place[0], ".".join(filter(None, place[1:]))):
            continue
        if PROJECT.latest.hashes[place[0]]:  # A namespace package has only submodules.
            is_shared = not is_code and type(value) not in (*CONSTANT, tuple, frozenset)
            is_shared &= not issubclass(type(value), enum.Enum) and not _is_proxy(value)
            groups.setdefault(id(value) if is_shared else place, (set(), value))[0].add(place)
    for module in filter(is_importable, PROJECT.latest.hashes):  # Other modules may have imported the same object.
        for name, value in list(vars(sys.modules[module]).items()):
            if id(value) in groups:
                groups[id(value)][0].add((module, "", name))
    with by_value():
        values = []
        for places, value in groups.values():
            content = sorted(places) if type(value) is object else value  # Sentinels differ only in their names.
            values.append((sorted(places), value, _digest(named(content)), _is_proxy(value)))
        form = named((sorted(definitions, key=str), values))
    return (_digest(form), bool(form.buffers) or len(form.code) >= DATA_BYTES_MIN, form.loader()) if form else None
