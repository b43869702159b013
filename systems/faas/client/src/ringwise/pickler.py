"""Extends cloudpickle to handle the parts of functions and classes that cloudpickle omits or cannot pickle."""

from __future__ import annotations

import functools
import io
import operator
import types
import weakref
from typing import Any

from . import generators, nested
from .futures import Owner
from .modules import cloudpickle, is_installed

_CACHED = type(functools.lru_cache()(len))

# The classes that this process has pickled by value. When a result contains a copy of such a class, the copy must not
# replace the attributes of the original.
SENT_CLASSES: weakref.WeakSet[type] = weakref.WeakSet()


class Pickler(cloudpickle.CloudPickler):  # type: ignore[misc]
    """A pickler whose output can be loaded without ringwise."""

    def __init__(self, file: io.BytesIO, **how: Any) -> None:
        super().__init__(file, **how)
        self.functions: list[types.FunctionType] = []
        self.generators: list[Any] = []

    def reducer_override(self, value: Any) -> Any:
        """Overrides how particular kinds of objects are reduced."""
        kind = type(value)
        if issubclass(kind, Owner):
            return nested.reduce_client()
        if generators.is_generator(value):
            if named := generators.by_name(value):
                return named
            self.generators.append(value)
        if kind is types.CodeType:
            # Tracebacks need source file names. cloudpickle omits them so that a notebook's pickles are deterministic.
            make, parts = self.dispatch_table[kind](value)
            return make, tuple(value.co_filename if part == "<dynamic-code>" else part for part in parts)
        if kind is _CACHED and not is_installed(value.__module__):
            size = {"maxsize": value.cache_info().maxsize}  # Python 3.8 has no `cache_parameters`.
            parameters = value.cache_parameters() if hasattr(value, "cache_parameters") else size
            return functools.lru_cache(**parameters), (value.__wrapped__,)
        if kind.__module__ == "django.db.models.base" and isinstance(value, type) and "<" not in value.__qualname__:
            # Django registers each model when its module is imported, so a model cannot be pickled by value.
            return operator.attrgetter(value.__qualname__), (generators.NamedModule(value.__module__),)
        if kind is functools.cached_property:  # Before Python 3.12, it holds a lock that cannot be pickled.
            return kind, (value.func,), {"attrname": value.attrname}
        reduced = super().reducer_override(value)
        if kind is types.FunctionType and reduced is not NotImplemented:
            self.functions.append(value)
        if isinstance(value, type) and reduced is not NotImplemented:
            SENT_CLASSES.add(value)
            if issubclass(value, BaseException) and reduced[1][0] is kind:
                # `retry_on` identifies a class by its qualified name, which cloudpickle omits.
                reduced[1][3]["__qualname__"] = value.__qualname__
        slots = value.__dict__.get("__slots__") if isinstance(value, type) else None
        if slots and type(reduced) is tuple and reduced[1][0] is kind:
            # `__slots__` must be set when the class is created. cloudpickle sets it later, which changes the layout.
            reduced[1][3]["__slots__"] = slots
        return reduced


def dumps(value: Any) -> bytes:
    """Pickles a value into a single byte string, without separating its large parts."""
    file = io.BytesIO()
    Pickler(file).dump(value)
    return file.getvalue()
