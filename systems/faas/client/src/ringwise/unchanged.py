"""Detects that a function is unchanged since it was pickled, so that repeated `submit` calls can reuse the pickle.

The check compares the objects that the function uses. If all of them are immutable and are the same objects as before,
the pickle would be the same too. If any of them is mutable (a list, a class from the script, a local module), the
function is always pickled again.
"""

from __future__ import annotations

import functools
import sys
import types
from typing import Any

from .generators import by_name
from .modules import is_installed

CONSTANT = (int, float, complex, str, bytes, bool, type(None))
_MISSING = object()
# The number of code objects whose names are cached.
CODES_MAX = 1000


def used_by(function: Any) -> list[Any] | None:
    """Returns the function followed by all objects that it uses, or None if any of them is mutable."""
    used: list[Any] = []
    return used if _add(function, used, set()) else None


def is_same(used: list[Any], before: list[Any]) -> bool:
    """Whether both lists contain the same objects in the same order, compared by identity."""
    return len(used) == len(before) and all(one is other for one, other in zip(used, before))


@functools.lru_cache(CODES_MAX)
def names(code: types.CodeType) -> set[str]:
    """Returns the names that a function and its inner functions look up."""
    inner = [constant for constant in code.co_consts if isinstance(constant, types.CodeType)]
    return set(code.co_names).union(*(names(each) for each in inner))


def _add(value: Any, used: list[Any], seen: set[int]) -> bool:
    used.append(value)
    if value is _MISSING or type(value) in CONSTANT:
        return True
    if type(value) is types.BuiltinFunctionType:
        # A method such as `table.get` is pickled together with its object (`table`), which may be mutable.
        owner = value.__self__
        return owner is None or type(owner) is types.ModuleType or by_name(owner) is not None
    if type(value) is types.ModuleType:
        return is_installed(value.__name__)
    if type(value) is not types.FunctionType:
        return False
    module = sys.modules.get(value.__module__ or "")
    is_named = getattr(module, value.__qualname__, None) is value and is_installed(value.__module__)
    if is_named or id(value) in seen:
        return True
    seen.add(id(value))
    # Reading lazy annotations would evaluate them, which can fail.
    if value.__dict__ or value.__kwdefaults__ or getattr(value, "__annotate__", None) or value.__annotations__:
        return False
    used.append(value.__code__)
    parts = [value.__globals__.get(name, _MISSING) for name in sorted(names(value.__code__))]
    parts += value.__defaults__ or ()
    try:
        parts += [cell.cell_contents for cell in value.__closure__ or ()]
    except ValueError:  # A closure cell is still empty.
        return False
    return all(_add(part, used, seen) for part in parts)
