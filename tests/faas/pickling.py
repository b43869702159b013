"""Pickles the functions of the tests as if a user's script had defined them.

A function of an importable module is normally pickled as its name, and workers cannot import the test modules.
"""

import sys
from collections.abc import Callable
from types import FunctionType
from typing import Any

import dill


def is_ours(value: object) -> bool:
    return isinstance(value, FunctionType) and value.__module__.startswith("faas.")


def with_globals(function: Any, names: dict[str, Any]) -> FunctionType:
    return FunctionType(function.__code__, names, function.__name__, function.__defaults__, function.__closure__)


def by_value(function: Callable[..., Any]) -> FunctionType:
    """Returns a copy of the function that belongs to `__main__`. It sees the globals that are defined so far."""
    return with_globals(function, {**function.__globals__, "__name__": "__main__", "__package__": None})


def code(function: Callable[..., Any]) -> bytes:
    """Pickles a function together with the globals that it uses."""
    return dill.dumps(by_value(function) if is_ours(function) else function, recurse=True)


def dumps(value: object) -> bytes:
    """Pickles with dill's default settings, which leave out a function's globals. It must import what it uses."""
    return dill.dumps(with_globals(value, vars(sys.modules["__main__"])) if is_ours(value) else value)
