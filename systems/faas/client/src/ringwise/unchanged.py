"""Whether a function is still what it was when it was pickled, so that a loop of `submit` need not pickle it each time.

Found out from the objects that it uses: where all of them are of kinds that cannot change, the same objects mean the same pickle.
Where one can (a list, a class of the script, a module beside it), there is no answer, and the function is pickled anew.
"""

from __future__ import annotations

import sys
import types
from typing import Any

from .generators import by_name
from .modules import is_installed

_CONSTANT = (int, float, complex, str, bytes, bool, type(None))
_MISSING = object()


def used_by(function: Any) -> list[Any] | None:
    """All that the function uses, itself first; None if some of it can change without being replaced."""
    used: list[Any] = []
    return used if _add(function, used, set()) else None


def is_same(used: list[Any], before: list[Any]) -> bool:
    """Whether both are the same objects."""
    return len(used) == len(before) and all(one is other for one, other in zip(used, before))


def names(code: types.CodeType) -> set[str]:
    """The names that a function looks up, its inner functions too."""
    inner = [constant for constant in code.co_consts if isinstance(constant, types.CodeType)]
    return set(code.co_names).union(*(names(each) for each in inner))


def _add(value: Any, used: list[Any], seen: set[int]) -> bool:
    used.append(value)
    if value is _MISSING or type(value) in _CONSTANT:
        return True
    if type(value) is types.BuiltinFunctionType:
        # A method such as `table.get` is pickled with its object.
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
    if value.__dict__ or value.__kwdefaults__ or value.__annotations__:
        return False
    used.append(value.__code__)
    parts = [value.__globals__.get(name, _MISSING) for name in sorted(names(value.__code__))]
    parts += value.__defaults__ or ()
    try:
        parts += [cell.cell_contents for cell in value.__closure__ or ()]
    except ValueError:  # One has no value yet.
        return False
    return all(_add(part, used, seen) for part in parts)
