"""Restores the process state that a task changed, because the next task may belong to another user.

The state that is restored includes the effects of imports and of the initializer. See set_up.py.
"""

from __future__ import annotations

import _posixsubprocess
import _thread
import contextlib
import ctypes
import decimal
import gc
import locale
import logging
import os
import random
import re
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Collection, Iterator
from contextvars import copy_context
from functools import partial, wraps
from operator import attrgetter
from typing import Any, Callable, Tuple

from .data import OUT
from .environment import Environment
from .libraries import Libraries
from .output import Output
from .resources import CLOSED, Resources, temporary_directory

SIGNALS = range(1, 65)
TIMERS = signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF
LIMITS = resource.RLIMIT_AS, resource.RLIMIT_DATA, resource.RLIMIT_NOFILE
UMASK = 0o077
# The public `signal.getsignal` is slower, because it converts its result to an enum.
get_handler = signal._signal.getsignal  # type: ignore[attr-defined]
DECIMAL = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")
PER_THREAD = {"trace", "profile", "pthread_sigmask", "variables", "decimal", "loop"}
JOURNAL = re.compile("-(wal|shm|journal)$")
plain_umask = os.umask


def set_decimal(values: tuple[Any, ...], context: Any = decimal.DefaultContext) -> None:
    for name, value in zip(DECIMAL, values):
        setattr(context, name, value)


def decimal_context() -> tuple[Any, ...]:
    """Returns the settings of the current context. Unlike `decimal.getcontext`, this does not create a context."""
    contexts = [value for variable, value in copy_context().items() if variable.name == "decimal_context"]
    return attrgetter(*DECIMAL)(contexts[0] if contexts else decimal.DefaultContext)


def variables() -> dict[Any, Any]:
    return {variable: value for variable, value in copy_context().items() if variable.name != "decimal_context"}


def set_variables(values: dict[Any, Any]) -> None:
    for variable, value in values.items():
        variable.set(value)


def umask() -> int:
    mask = plain_umask(UMASK)
    plain_umask(mask)
    return mask


def handlers() -> tuple[Any, ...]:
    return tuple(map(get_handler, SIGNALS))


def set_handlers(wanted: tuple[Any, ...]) -> None:
    for number, handler in zip(SIGNALS, wanted):
        if handler is not None and get_handler(number) != handler:
            signal.signal(number, handler)


def set_filters(filters: list[Any]) -> None:
    warnings.resetwarnings()  # This also resets the record of warnings already shown.
    warnings.filters[:] = filters  # type: ignore[index]


def set_lists(both: tuple[list[str], list[str]]) -> None:
    sys.path, sys.argv = map(copied, both)


def set_finders(lasting_modules: set[str], finders: list[Any]) -> None:
    """Restores `sys.meta_path`, and removes the modules that were sent with a function.

    A finder that an imported module has installed, as `six` does, is kept.
    """
    added = [finder for finder in sys.meta_path if finder not in finders]
    for finder in added:
        for name in set(getattr(finder, "modules", ())) - lasting_modules:
            loader = getattr(getattr(sys.modules.get(name), "__spec__", None), "loader", None)
            if loader is None or hasattr(loader, "modules"):  # An installed module of the same name stays.
                sys.modules.pop(name, None)
    finders += filter(is_of_module, added)
    sys.meta_path[:] = finders


def is_of_module(finder: Any) -> bool:
    """Whether the finder's class is defined by an imported module, rather than sent with a function."""
    kind = finder if isinstance(finder, type) else type(finder)
    return getattr(sys.modules.get(kind.__module__), kind.__name__, None) is kind


def set_levels(both: tuple[int, int]) -> None:
    logging.root.setLevel(both[0])
    logging.disable(both[1])


Setting = Tuple[Callable[[], Any], Callable[[Any], Any]]


def cheap_settings(lasting_modules: set[str]) -> Iterator[tuple[str, Setting]]:
    """Yields the name, getter and setter of each setting that is cheap enough to read after every task."""
    yield "recursion", (sys.getrecursionlimit, sys.setrecursionlimit)
    yield "trace", (sys.gettrace, sys.settrace)
    yield "profile", (sys.getprofile, sys.setprofile)
    yield "gc", (gc.isenabled, lambda is_on: gc.enable() if is_on else gc.disable())
    yield "threshold", (gc.get_threshold, lambda counts: gc.set_threshold(*counts))
    yield "timeout", (socket.getdefaulttimeout, socket.setdefaulttimeout)
    yield "default decimal", (partial(attrgetter(*DECIMAL), decimal.DefaultContext), set_decimal)
    yield "lists", (partial(attrgetter("path", "argv"), sys), set_lists)
    yield "finders", (partial(attrgetter("meta_path"), sys), partial(set_finders, lasting_modules))
    yield "filters", (partial(attrgetter("filters"), warnings), set_filters)
    yield "levels", (partial(attrgetter("level", "manager.disable"), logging.root), set_levels)
    if sys.version_info >= (3, 11):
        yield "digits", (sys.get_int_max_str_digits, sys.set_int_max_str_digits)


def noted_settings() -> Iterator[tuple[str, Setting]]:
    """Yields the settings that are slow to read, such as those that the kernel or libc holds.

    Each setting has the name of the function that changes it, so that the slot can skip reading the setting unless the
    task called that function.
    """
    place = partial(locale._setlocale, locale.LC_ALL)  # type: ignore[attr-defined]
    yield "_setlocale", (place, place)
    yield "signal", (handlers, set_handlers)
    blocked = partial(signal.pthread_sigmask, signal.SIG_BLOCK, ())
    yield "pthread_sigmask", (blocked, lambda to: signal.pthread_sigmask(signal.SIG_SETMASK, to))
    yield "umask", (umask, lambda to: os.umask(to))  # The lambdas call the wrappers that `State.note` installs.


def reset_settings(libraries: Libraries, output: Output) -> Iterator[tuple[str, Setting]]:
    """Yields the settings that are reset without being read. A value that must last is set again before each task."""
    yield "variables", (variables, set_variables)
    yield "decimal", (decimal_context, lambda values: set_decimal(values, decimal.getcontext()))
    yield "tempdir", (partial(getattr, tempfile, "tempdir"), partial(setattr, tempfile, "tempdir"))
    yield "streams", (output.replacements, output.replace)
    yield "loop", (libraries.loop, libraries.set_loop)
    yield "start method", (libraries.method, libraries.set_method)


CHANGERS: dict[Any, str] = {
    signal: "alarm setitimer pthread_sigmask",
    signal._signal: "signal",  # type: ignore[attr-defined]
    locale: "_setlocale",
    resource: "setrlimit prlimit",
    os: "nice setpriority sched_setaffinity umask dup2 posix_spawn posix_spawnp",
    _posixsubprocess: "fork_exec",
    subprocess: "_fork_exec",
}
FORKS = {"fork", "posix_spawn", "posix_spawnp", "fork_exec", "_fork_exec"}
RIGID = {"nice", "setpriority", "sched_setaffinity", "setrlimit", "prlimit"}


class State:
    """The state in which a slot begins each task."""

    def __init__(self, place: str, output: Output) -> None:
        self.place, self.temporary, self.output = place, temporary_directory(place), output
        self.is_spoiled = False  # Whether the slot must be retired.
        tempfile.tempdir = None
        self.environment, self.libraries, self.resources = Environment(), Libraries(), Resources(place)
        self.lasting_modules: set[str] = set()  # The modules that were sent with the initializer.
        self.cheap, self.slow = dict(cheap_settings(self.lasting_modules)), dict(noted_settings())
        self.reset = dict(reset_settings(self.libraries, output))
        self.settings = {**self.cheap, **self.slow, **self.reset}
        self.settings["environment"] = self.environment.read, self.environment.write
        self.settings["handlers"] = self.libraries.handlers, self.libraries.set_handlers
        self.settings["directory"] = os.getcwd, os.chdir
        self.saved = self.read()
        self.getters = [get for get, _ in self.cheap.values()]
        self.values = [self.saved[name] for name in self.cheap]
        self.setters: dict[str, Callable[[], Any]] = {}  # These set the lasting values of `reset`.
        for name in ("variables", "decimal") if copy_context() else ():  # A preloaded module has set them.
            self.save(name, self.saved[name])
        self.noted: set[str] = set()  # The names of the state-changing functions that the task called.
        self.random = peek(id(random._inst) + object.__basicsize__ + 4)
        self.seeded = self.random.raw
        self.numpy: Any = None
        self.numpy_seeded = b""
        self.reseeds_random = self.reseeds_numpy = True
        self.reseed_numpy()
        for module, names in CHANGERS.items():
            for name in names.split():
                if hasattr(module, name):
                    self.note(module, name)
        os.register_at_fork(before=partial(self.noted.add, "fork"))
        os.utime(place, (0, 0))
        os.utime(self.temporary, (0, 0))
        self.stat = directory_stat() if self.saved["directory"] == place else None

    def read(self) -> dict[str, Any]:
        """Returns all settings, and some state that cannot be set again and therefore applies to the whole process."""
        # Copy the values, because a getter may return the very object that a task mutates.
        values = {name: copied(get()) for name, (get, _) in self.settings.items()}
        timers = tuple(signal.getitimer(timer)[0] > 0 for timer in TIMERS)
        return {**values, "rigid": rigid(), "timers": timers, "seeds": seeds(), "helpers": self.libraries.helpers()}

    def save(self, name: str, value: Any) -> None:
        """Changes a value of `read` for all later tasks."""
        self.saved[name] = value
        if name in self.cheap:
            self.values = [self.saved[each] for each in self.cheap]
        elif name in self.reset:
            self.setters[name] = partial(self.reset[name][1], value)
        elif name == "environment":
            self.environment.save(value)
        elif name == "handlers":
            self.libraries.saved_handlers = value
        elif name == "directory":
            self.stat = None
        elif name == "helpers":
            self.libraries.keeps_helpers = True
        elif name == "seeds":
            self.reseeds_random &= not value[0]
            self.reseeds_numpy &= not value[1]

    def restore(self, kept: set[str]) -> None:
        """Restores the state. `kept` names the files of large results that the worker has yet to read."""
        self.environment.restore()
        if [get() for get in self.getters] != self.values:
            for name, (get, put) in self.cheap.items():
                if get() != self.saved[name]:
                    put(self.saved[name])
        if self.noted:
            for name, (get, put) in self.slow.items():
                if name in self.noted and get() != self.saved[name]:
                    put(self.saved[name])
            if "dup2" in self.noted:
                self.output.connect()
            self.noted.clear()  # Clear last, because the calls above add their own names to `noted`.
        if self.random.raw != self.seeded and self.reseeds_random:
            random.seed()
            self.seeded = self.random.raw
        self.reseed_numpy()
        tempfile.tempdir = None
        if os.stat(self.temporary).st_mtime_ns:
            self.clear(self.temporary)
        if directory_stat() != self.stat:
            self.clear(self.place, kept)
            os.chdir(self.saved["directory"])
            self.stat = None if kept or self.saved["directory"] != self.place else directory_stat()

    def clear(self, place: str, kept: Collection[str] = ()) -> None:
        os.chmod(place, 0o700)
        empty(place, kept=kept, lasting=self.resources.files)
        os.utime(place, (0, 0))

    def is_alone(self) -> bool:
        """Whether the slot can be reused: the task left no threads, processes, open files or changed limits behind."""
        resources = self.resources
        if self.is_spoiled or _thread._count() and resources.has_stray_threads():
            return False
        if self.noted and not resources.is_private:
            if not self.noted.isdisjoint(("alarm", "setitimer")):
                for timer, is_lasting in zip(TIMERS, self.saved["timers"]):
                    if not is_lasting:
                        signal.setitimer(timer, 0)
            if not self.noted.isdisjoint(RIGID) and rigid() != self.saved["rigid"]:
                return False
        if resources.count_closed() != CLOSED:
            self.output.connect()
            if resources.has_stray_descriptors():
                return False
        return self.noted.isdisjoint(FORKS) or not resources.has_stray_children()

    def note(self, module: Any, name: str) -> None:
        plain = getattr(module, name)

        @wraps(plain)
        def noting(*args: Any, **kwargs: Any) -> Any:
            self.noted.add(name)
            return plain(*args, **kwargs)

        setattr(module, name, noting)

    def reseed_numpy(self) -> None:
        """Reseeds numpy's global generator when it is first imported, and whenever a task has seeded it."""
        if self.numpy is None:
            module = sys.modules.get("numpy.random.mtrand")
            if module is None or not hasattr(module, "_rand"):
                return
            self.numpy = peek(module._rand._bit_generator.ctypes.state_address)
        if self.numpy.raw != self.numpy_seeded and self.reseeds_numpy:
            sys.modules["numpy.random.mtrand"].seed()
            self.numpy_seeded = self.numpy.raw


def peek(address: int) -> Any:
    """Returns a view of the first bytes of a random number generator's state.

    Seeding changes these bytes, whereas drawing numbers changes them only once in several hundred draws.
    """
    return (ctypes.c_char * 16).from_address(address)


def seeds() -> tuple[Any, ...]:
    """Identifies the state of the global generators of `random` and numpy if nothing was drawn since it was seeded."""
    *words, position = random.getstate()[1]
    found: list[tuple[Any, int]] = [(words, position), ((), 0)]
    with contextlib.suppress(KeyError, AttributeError):
        found[1] = sys.modules["numpy.random.mtrand"]._rand.get_state()[1:3]
    return tuple(int(words[1]) if position == len(words) > 0 else None for words, position in found)


def copied(value: Any) -> Any:
    if isinstance(value, tuple):
        return tuple(map(copied, value))
    return value.copy() if hasattr(value, "copy") else value


def rigid() -> tuple[Any, ...]:
    return os.getpriority(os.PRIO_PROCESS, 0), os.sched_getaffinity(0), *map(resource.getrlimit, LIMITS)


def directory_stat() -> tuple[int, int, int]:
    found = os.stat(".")
    return found.st_ino, found.st_dev, found.st_mtime_ns


def empty(place: str, is_whole: bool = False, kept: Collection[str] = (), lasting: Collection[str] = ()) -> None:
    """Empties a directory, without following links. With `is_whole`, removes the directory too.

    The files `kept` stay at any depth, and the paths `lasting` stay at the top, with their SQLite journals.
    """
    try:
        entries = [entry for entry in os.scandir(place) if JOURNAL.sub("", entry.path) not in lasting]
    except OSError:
        return
    for entry in entries:
        try:
            if entry.is_dir(follow_symlinks=False):
                os.chmod(entry.path, 0o700)
                empty(entry.path, is_whole=not kept or entry.name != OUT, kept=kept)
            elif entry.name not in kept:
                os.unlink(entry.path)
        except OSError:
            pass
    if is_whole:
        try:
            os.rmdir(place)
        except OSError:
            pass
