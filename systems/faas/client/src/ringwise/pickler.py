"""Extends cloudpickle to handle the parts of functions and classes that cloudpickle omits or cannot pickle."""

from __future__ import annotations

import functools
import io
import operator
import sys
import types
import typing
import weakref
from enum import Enum, EnumMeta
from typing import Any

from . import generators, lazy, nested
from .futures import Owner
from .modules import cloudpickle, is_installed

_CACHED = type(functools.lru_cache()(len))
_DEFINITIONS = type, types.FunctionType, types.ModuleType, _CACHED
# Most pickles refer to several of these definitions, and cloudpickle is slow to find out that they have names.
_HELPERS: dict[int, Any] = {id(each): each for each in (type, object, int, str, Enum, EnumMeta, operator.getitem)}
_HELPERS.update((id(each), each) for each in vars(cloudpickle.cloudpickle).values() if type(each) is types.FunctionType)

# A function that reduces classes, functions and modules in place of `Pickler.reduce`.
Reducer = typing.Callable[["Pickler", Any], Any]

# The classes that this process has pickled by value. When a result contains a copy of such a class, the copy must not
# replace the attributes of the original.
SENT_CLASSES: weakref.WeakSet[type] = weakref.WeakSet()


class Pickler(cloudpickle.CloudPickler):  # type: ignore[misc]
    """A pickler whose output can be loaded without ringwise."""

    def __init__(self, file: io.BytesIO, reducer: Reducer | None = None, **how: Any) -> None:
        super().__init__(file, **how)
        self.functions: list[types.FunctionType] = []
        self.generators: list[Any] = []
        self.ordinary: dict[int, type] = {}  # The types whose instances need no special treatment.
        self.reducer = reducer
        self.modules: set[str] = set()  # The modules of the definitions that were pickled by value.
        self.definitions: list[Any] = []  # The definitions that were pickled by value.
        self.variables: list[tuple[dict[str, Any], str]] = []  # The globals that `functions` use, with their scopes.

    def reducer_override(self, value: Any) -> Any:
        """Overrides how particular kinds of objects are reduced."""
        kind = type(value)
        if id(kind) in self.ordinary or id(value) in _HELPERS:
            return NotImplemented
        if issubclass(kind, _DEFINITIONS):
            return self.reducer(self, value) if self.reducer else self.reduce(value)
        if issubclass(kind, Owner):
            return nested.reduce_client()
        if generators.is_generator(value):
            if named := generators.by_name(value):
                return named
            self.generators.append(value)
            return NotImplemented
        if kind is types.CodeType:
            # Tracebacks need source file names. cloudpickle omits them so that a notebook's pickles are deterministic.
            make, parts = self.dispatch_table[kind](value)
            return make, tuple(value.co_filename if part == "<dynamic-code>" else part for part in parts)
        if kind is functools.cached_property:  # Before Python 3.12, it holds a lock that cannot be pickled.
            return kind, (value.func,), {"attrname": value.attrname}
        if kind is lazy.ALIAS and not is_installed(value.__module__):
            return lazy.reduce_alias(value)
        if kind is typing.ForwardRef and sys.version_info >= (3, 14):
            return lazy.reduce_forward_reference(value)
        if kind is not lazy.ALIAS:
            self.ordinary[id(kind)] = kind
        return NotImplemented

    def _dynamic_function_reduce(self, function: types.FunctionType) -> Any:
        """Overrides how cloudpickle reduces a function by value."""
        return super()._dynamic_function_reduce(lazy.evaluated(function))

    def reduce(self, value: Any) -> Any:
        """Reduces a class, function or module by value, unless it is installed."""
        kind = type(value)
        if isinstance(value, types.ModuleType) and not is_installed(value.__name__):
            self.modules.add(value.__name__)
            self.definitions.append(value)
        if kind is _CACHED and not is_installed(value.__module__):
            self.definitions.append(value)
            size = {"maxsize": value.cache_info().maxsize}  # Python 3.8 has no `cache_parameters`.
            parameters = value.cache_parameters() if hasattr(value, "cache_parameters") else size
            return functools.lru_cache(**parameters), (value.__wrapped__,)
        if kind.__module__ == "django.db.models.base" and isinstance(value, type) and "<" not in value.__qualname__:
            # Django registers each model when its module is imported, so a model cannot be pickled by value.
            return operator.attrgetter(value.__qualname__), (generators.NamedModule(value.__module__),)
        reduced = super().reducer_override(value)
        if reduced is not NotImplemented:
            self.definitions.append(value)
        if kind is types.FunctionType and reduced is not NotImplemented:
            self.functions.append(value)
            self.modules.add(value.__globals__.get("__name__", ""))
            self.variables += [(value.__globals__, name) for name in reduced[2][1]["__globals__"]]
        if isinstance(value, type) and reduced is not NotImplemented:
            SENT_CLASSES.add(value)
            if len(reduced) > 2 and (annotations := lazy.annotations_of(value)) is not None:
                reduced[2][0]["__annotations__"] = annotations
            if issubclass(value, BaseException) and reduced[1][0] is kind:
                # `retry_on` identifies a class by its qualified name, which cloudpickle omits.
                reduced[1][3]["__qualname__"] = value.__qualname__
            self.modules.add(module_of(value))
        slots = value.__dict__.get("__slots__") if isinstance(value, type) else None
        if slots and type(reduced) is tuple and reduced[1][0] is kind:
            # `__slots__` must be set when the class is created. cloudpickle sets it later, which changes the layout.
            reduced[1][3]["__slots__"] = slots
        return reduced


def module_of(definition: Any) -> str:
    """Returns the name of a module, or that of the module of a class or function."""
    name = getattr(definition, "__name__" if isinstance(definition, types.ModuleType) else "__module__", "")
    return name if isinstance(name, str) else ""


def dumps(value: Any) -> bytes:
    """Pickles a value into a single byte string, without separating its large parts."""
    file = io.BytesIO()
    Pickler(file).dump(value)
    return file.getvalue()
