"""Finds the local modules, which workers may lack and which must therefore be sent with functions.

A module is local if it is next to the script or under the current directory. Installed modules must also be installed
on the workers and are pickled by name. Many of them could not be pickled by value anyway.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import sys
import threading
from collections.abc import Iterator
from types import ModuleType
from typing import Any

from .nested import RELAY

# cloudpickle has no type annotations.
cloudpickle: Any = importlib.import_module("cloudpickle")

# cloudpickle's registry of modules to pickle by value is global to the process.
_LOCK = threading.RLock()
# Hold the lock across a fork. Otherwise another thread might hold the lock during the fork. That thread does not exist
# in the child, so the lock would never be released there.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_LOCK.acquire, after_in_parent=_LOCK.release, after_in_child=_LOCK.release)
OURS = {"__main__", "cloudpickle", "ringwise"}
_STANDARD_LIBRARY = os.path.dirname(os.path.realpath(os.__file__))
# The number of directories for which `is_library` caches its result.
FOLDERS_MAX = 4096


class _Known:
    """Caches the list of local modules.

    Every call needs the list, and building it takes a millisecond per thousand imported modules.
    """

    seen: tuple[int, str] = (0, "")
    local: frozenset[str] = frozenset()


def roots() -> set[str]:
    """Returns the script's directory and the current directory, each with a trailing slash."""
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    try:
        folders = [os.getcwd(), os.path.dirname(script or "")]
    except OSError:  # The current directory was deleted.
        folders = [os.path.dirname(script or "")]
    return {os.path.join(os.path.realpath(folder), "") for folder in folders if folder}


def local_modules() -> frozenset[str]:
    """Returns the names of the imported modules and packages that are local."""
    try:
        here = os.getcwd()
    except OSError:  # The current directory was deleted.
        here = ""
    seen = (len(sys.modules), here)
    if _Known.seen != seen:
        places = roots()
        modules = list(sys.modules.items())
        # A package with compiled extensions cannot be pickled by value.
        compiled = {name.partition(".")[0] for name, module in modules if _file(module).endswith((".so", ".pyd"))}
        names = {name for name, module in modules if "." not in name and is_under(_place(module), places)}
        _Known.local = frozenset(names - compiled - OURS)
        _Known.seen = seen
    # A task's children may run on a worker that lacks the packages that the task has imported by name.
    return _Known.local if RELAY is None else _Known.local | RELAY.packages


def is_installed(module: str | None) -> bool:
    """Whether the module is installed, so that its members are pickled by name."""
    top = (module or "__main__").partition(".")[0]
    return top != "__main__" and top not in local_modules()


def _file(module: ModuleType) -> str:
    file = getattr(module, "__file__", None)
    return file if isinstance(file, str) else ""


def _place(module: ModuleType) -> str:
    """Returns the module's file, the directory of a namespace package, or "" for a built-in module."""
    return _file(module) or next(iter(getattr(module, "__path__", ())), "")


def is_under(place: str, folders: set[str]) -> bool:
    """Whether `place` is under one of `folders`, and outside site-packages and the standard library."""
    folder = os.path.join(os.path.realpath(os.path.dirname(place)), "")
    if not place or not any(folder.startswith(root) for root in folders):
        return False
    return not is_library(folder)


@functools.lru_cache(FOLDERS_MAX)
def is_library(folder: str) -> bool:
    """Whether a directory is in site-packages or in the standard library."""
    if "site-packages" in folder or "dist-packages" in folder:
        return True
    return os.path.join(os.path.realpath(folder), "").startswith(os.path.join(_STANDARD_LIBRARY, ""))


def registered_by_value() -> set[str]:
    """Returns the modules that the program has passed to `cloudpickle.register_pickle_by_value`."""
    with _LOCK:
        return set(cloudpickle.list_registry_pickle_by_value())


@contextlib.contextmanager
def by_value() -> Iterator[None]:
    """Makes cloudpickle pickle local modules by value within this context."""
    with _LOCK:
        registered = cloudpickle.cloudpickle._PICKLE_BY_VALUE_MODULES
        added = local_modules() - registered
        registered.update(added)
        try:
            yield
        finally:
            registered.difference_update(added)
