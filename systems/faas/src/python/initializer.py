"""Runs a client's initializer, and shares its global variables with the functions that are unpickled later."""

from __future__ import annotations

import sys
import types
import weakref
from functools import wraps
from typing import Any, Callable

from .project import PROJECT
from .records import read_bytes
from .variables import INCOMPARABLE, outline

# The client puts these opcodes before a function's pickle, followed by the initializer's pickle and a POP.
PREFIX = b"\x80\x04cringwise_slot.initializer\nPREFIX\n0B"


def split(code: memoryview) -> tuple[bytes, memoryview]:
    """Returns the pickles of the initializer, which may be empty, and of the function."""
    if code[: len(PREFIX)] != PREFIX:
        return b"", code
    pickled, end = read_bytes(code, len(PREFIX))
    return bytes(pickled), code[end + 1 :]


def broken(message: str) -> Exception:
    from concurrent.futures.process import BrokenProcessPool

    error = BrokenProcessPool(f"the initializer failed: {message}")
    vars(error).update(_is_of_initializer=True)
    return error


class SharedGlobals:
    """Each pickle by value has its own copy of a module's variables. This keeps the initializer's variables equal."""

    def __init__(self) -> None:
        self.owners: weakref.WeakSet[Any] = weakref.WeakSet()  # The functions and modules that were sent by value.
        self.shared: dict[Any, dict[str, Any]] = {}  # The variables, by the name of their module.
        for module in map(sys.modules.get, ("cloudpickle.cloudpickle", "cloudpickle.cloudpickle_fast")):
            for name in {"_function_setstate", "dynamic_subimport"} & set(dir(module)):
                setattr(module, name, self.watched(getattr(module, name)))

    def watched(self, plain: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(plain)
        def load(*args: Any) -> Any:
            result = plain(*args)
            owner = args[0] if result is None else result
            self.owners.add(owner)
            variables_of(owner).update(self.shared.get(variables_of(owner).get("__name__"), ()))
            return result

        return load

    def copies(self) -> list[dict[str, Any]]:
        return list({id(each): each for each in map(variables_of, list(self.owners))}.values())

    def run(self, initializer: Callable[..., Any], args: tuple[Any, ...], complete: Callable[[Any], Any]) -> None:
        if isinstance(initializer, types.FunctionType):
            self.owners.add(initializer)  # Even if it was imported, decorated functions of its module are copies.
        # Keep the owners alive, because the other copies learn of changes only after the initializer has returned.
        self.kept = list(self.owners)
        before = [(each, dict(each)) for each in self.copies()]
        if isinstance(returned := initializer(*args), types.CoroutineType):
            complete(returned)
        changed: list[tuple[Any, str, Any]] = []
        for copy, old in before:
            shared = self.shared.setdefault(copy.get("__name__"), {})
            # A copy of the client's code must not get the modules and constants of another version. If the initializer
            # has visibly modified one of them, tasks use the worker's modules anyway. See `Project.shares_state`.
            is_other_version = PROJECT.differing and copy is getattr(
                sys.modules.get(copy.get("__name__", "")), "__dict__", None
            )
            for name, value in copy.items():
                if name not in old or old[name] is not value:
                    changed.append((shared, name, value))
                elif is_other_version and outline(value) is not INCOMPARABLE:
                    continue
                elif name[:2] != "__" and not isinstance(value, types.FunctionType):
                    shared.setdefault(name, value)
        for shared, name, value in changed:
            shared[name] = value
        self.spread()

    def end_task(self) -> None:
        """Passes on the values that a task has assigned to shared variables."""
        changed = [
            (shared, name, copy[name])
            for copy in self.copies()
            for shared in [self.shared.get(copy.get("__name__"), {})]
            for name, value in shared.items()
            if copy.get(name, value) is not value
        ]
        for shared, name, value in changed:
            shared[name] = value
        if changed:
            self.spread()

    def spread(self) -> None:
        for copy in self.copies():
            copy.update(self.shared.get(copy.get("__name__"), ()))


def variables_of(owner: Any) -> dict[str, Any]:
    return owner.__globals__ if isinstance(owner, types.FunctionType) else vars(owner)
