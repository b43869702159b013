"""Which modules only this computer has, so that functions must bring them along.

Those are the modules beside the script and under the current folder. Installed ones are expected where workers run, and are
pickled by name; many could not be pickled by value either.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import threading
from collections.abc import Iterator
from types import ModuleType
from typing import Any

# Typed as anything: it comes without types.
cloudpickle: Any = importlib.import_module("cloudpickle")

# What is registered is cloudpickle's for the whole process.
_LOCK = threading.RLock()
if hasattr(os, "register_at_fork"):  # A child must not inherit the lock from a thread that it does not have.
    os.register_at_fork(before=_LOCK.acquire, after_in_parent=_LOCK.release, after_in_child=_LOCK.release)
_OURS = {"__main__", "cloudpickle", "ringwise"}
_STANDARD_LIBRARY = os.path.dirname(os.path.realpath(os.__file__))


class _Known:
    """The last look at all modules. Looking takes a millisecond with a thousand, and there is one for each call."""

    seen: tuple[int, str] = (0, "")
    local: frozenset[str] = frozenset()


def roots() -> set[str]:
    """The script's folder and the current one, with a slash at their ends."""
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    try:
        folders = [os.getcwd(), os.path.dirname(script or "")]
    except OSError:  # It was removed.
        folders = [os.path.dirname(script or "")]
    return {os.path.join(os.path.realpath(folder), "") for folder in folders if folder}


def local_modules() -> frozenset[str]:
    """The names of all imported modules and packages that lie beside the script or under the current folder."""
    try:
        here = os.getcwd()
    except OSError:  # It was removed.
        here = ""
    seen = (len(sys.modules), here)
    if _Known.seen != seen:
        places = roots()
        modules = list(sys.modules.items())
        # What has compiled parts does not go by value.
        compiled = {name.partition(".")[0] for name, module in modules if _file(module).endswith((".so", ".pyd"))}
        names = {name for name, module in modules if "." not in name and is_under(_place(module), places)}
        _Known.local = frozenset(names - compiled - _OURS)
        _Known.seen = seen
    return _Known.local


def is_installed(module: str | None) -> bool:
    """Whether what is in this module is pickled by its name."""
    top = (module or "__main__").partition(".")[0]
    return top != "__main__" and top not in local_modules()


def _file(module: ModuleType) -> str:
    file = getattr(module, "__file__", None)
    return file if isinstance(file, str) else ""


def _place(module: ModuleType) -> str:
    """Its file, or the folder of one without __init__.py; nothing for what is built in."""
    return _file(module) or next(iter(getattr(module, "__path__", ())), "")


def is_under(place: str, folders: set[str]) -> bool:
    """Whether a module was imported from one of these folders, or from a folder in them, where nothing is installed."""
    folder = os.path.join(os.path.realpath(os.path.dirname(place)), "")
    if not place or not any(folder.startswith(root) for root in folders):
        return False
    is_installed = "site-packages" in folder or "dist-packages" in folder
    return not is_installed and not folder.startswith(os.path.join(_STANDARD_LIBRARY, ""))


@contextlib.contextmanager
def by_value() -> Iterator[None]:
    """Has cloudpickle take along what only this computer has, for as long as this lasts."""
    with _LOCK:
        registered = cloudpickle.cloudpickle._PICKLE_BY_VALUE_MODULES
        added = local_modules() - registered
        registered.update(added)
        try:
            yield
        finally:
            registered.difference_update(added)
