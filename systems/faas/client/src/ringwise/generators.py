"""Decides how random number generators are pickled.

`from random import random` imports a method of the module's global generator. Pickling that generator by value would
give every worker slot the same numbers, so it is pickled by name. A generator that the user created is pickled with its
state, and each slot advances its own copy, as the processes of a `ProcessPoolExecutor` do.
"""

from __future__ import annotations

import importlib
import random
import sys
from typing import Any

_GLOBAL = ("random", "_inst"), ("numpy.random.mtrand", "_rand")


class NamedModule:
    """A placeholder for a module in a pickle. Unpickling the placeholder imports the module `name` and returns it.

    The standard `pickle` cannot pickle a module itself. cloudpickle can, but would then be needed for unpickling too.
    """

    def __init__(self, name: str) -> None:
        self.name = name

    def __reduce__(self) -> tuple[Any, ...]:
        return importlib.import_module, (self.name,)


def by_name(value: Any) -> tuple[Any, ...] | None:
    """Returns the `__reduce__` tuple for a global or stateless generator, and None for any other value."""
    if type(value) is random.SystemRandom:
        return random.SystemRandom, ()
    for module, attribute in _GLOBAL:
        if value is getattr(sys.modules.get(module), attribute, _GLOBAL):
            return getattr, (NamedModule(module), attribute)
    return None


def is_generator(value: Any) -> bool:
    """Whether the value is a generator of `random` or numpy."""
    kind = type(value)
    return issubclass(kind, random.Random) or (
        kind.__name__ in ("Generator", "RandomState") and kind.__module__.startswith("numpy.random")
    )
