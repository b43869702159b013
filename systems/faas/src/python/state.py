"""Restores the process state that a task changed, because the next task may belong to another user."""

from __future__ import annotations

import _posixsubprocess
import _thread
import ctypes
import decimal
import gc
import locale
import logging
import os
import random
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Collection, Iterator
from functools import partial, wraps
from operator import attrgetter
from typing import Any, Callable, Tuple

from .data import OUT
from .libraries import Libraries
from .output import Output
from .restrictions import libc

# After each task, the slot checks that this many descriptors, starting at descriptor 3, are closed. The kernel assigns
# the lowest free number, so a descriptor that a task leaked shows up in this range.
CLOSED = 16
SIGNALS = range(1, 65)
TIMERS = signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF
LIMITS = resource.RLIMIT_AS, resource.RLIMIT_DATA, resource.RLIMIT_NOFILE
UMASK = 0o077
# The public `signal.getsignal` is slower, because it converts its result to an enum.
get_handler = signal._signal.getsignal  # type: ignore[attr-defined]
DECIMAL = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")


class Descriptor(ctypes.Structure):
    _fields_ = [("end", ctypes.c_int), ("events", ctypes.c_short), ("found", ctypes.c_short)]


class Environment:
    """The process environment, as both Python and C code see it.

    The strings that C code reads are kept in buffers that this object owns, so the variables that describe a task can
    be overwritten in place.
    """

    def __init__(self) -> None:
        self.python, self.pointer = os.environ, ctypes.c_void_p.in_dll(libc, "environ")
        self.python.update(FAAS_TASK_ID=" " * 36, FAAS_ATTEMPT=" " * 10)
        self.values: Any = self.python._data  # type: ignore[attr-defined]
        self.saved = dict(self.values)
        lines = [ctypes.create_string_buffer(key + b"=" + value) for key, value in self.saved.items()]
        self.lines = dict(zip(self.saved, lines))
        self.task, self.attempt = self.lines[b"FAAS_TASK_ID"], self.lines[b"FAAS_ATTEMPT"]
        self.array = (ctypes.c_void_p * (len(lines) + 1))(*map(ctypes.addressof, lines), None)
        self.raw = (ctypes.c_char * ctypes.sizeof(self.array)).from_buffer(self.array)
        self.addresses = self.raw.raw
        self.address = self.pointer.value = ctypes.addressof(self.array)

    def set_task(self, task: str, attempt: int) -> None:
        name, count = task.encode(), b"%d" % attempt
        self.task.value, self.attempt.value = b"FAAS_TASK_ID=" + name, b"FAAS_ATTEMPT=" + count
        self.values[b"FAAS_TASK_ID"], self.values[b"FAAS_ATTEMPT"] = name, count

    def add(self, variables: bytes) -> None:
        """Sets a function's environment variables. They stay set until the next `restore`."""
        for line in variables.split(b"\0")[:-1]:
            name, _, value = line.partition(b"=")
            if name not in (b"FAAS_TASK_ID", b"FAAS_ATTEMPT"):
                os.environb[name] = value
        time.tzset()

    def restore(self) -> None:
        if self.pointer.value == self.address and self.raw.raw == self.addresses and os.environ is self.python:
            return
        for key, line in self.lines.items():
            line.value = key + b"=" + self.saved[key]
        self.raw.raw, self.pointer.value = self.addresses, self.address
        os.environ = self.python
        self.values.clear()
        self.values.update(self.saved)
        time.tzset()


def set_decimal(values: tuple[Any, ...]) -> None:
    for name, value in zip(DECIMAL, values):
        setattr(decimal.DefaultContext, name, value)


def handlers() -> list[Any]:
    return list(map(get_handler, SIGNALS))


def set_handlers(wanted: list[Any]) -> None:
    for number, handler in zip(SIGNALS, wanted):
        if handler is not None and get_handler(number) != handler:
            signal.signal(number, handler)


def set_filters(filters: list[Any]) -> None:
    warnings.resetwarnings()  # This also resets the record of warnings already shown.
    warnings.filters[:] = filters  # type: ignore[index]


def set_lists(both: tuple[list[str], list[str]]) -> None:
    sys.path, sys.argv = map(copied, both)


def set_finders(finders: list[Any]) -> None:
    """Restores `sys.meta_path`, and removes the modules that were sent with a function.

    A finder that an imported module has installed, as `six` does, is kept.
    """
    added = [finder for finder in sys.meta_path if finder not in finders]
    for finder in added:
        for name in getattr(finder, "modules", ()):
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


def restore_settings(settings: list[Setting], values: list[Any]) -> None:
    for (get, put), value in zip(settings, values):
        if get() != value:
            put(value)


Setting = Tuple[Callable[[], Any], Callable[[Any], Any]]


def settings() -> Iterator[Setting]:
    """Yields the getter and setter of each setting that is cheap to read."""
    yield sys.getrecursionlimit, sys.setrecursionlimit
    yield sys.gettrace, sys.settrace
    yield sys.getprofile, sys.setprofile
    yield gc.isenabled, lambda is_on: gc.enable() if is_on else gc.disable()
    yield gc.get_threshold, lambda counts: gc.set_threshold(*counts)
    yield socket.getdefaulttimeout, socket.setdefaulttimeout
    yield partial(attrgetter(*DECIMAL), decimal.DefaultContext), set_decimal
    yield partial(attrgetter("path", "argv"), sys), set_lists
    yield partial(attrgetter("meta_path"), sys), set_finders
    yield partial(attrgetter("filters"), warnings), set_filters
    yield partial(attrgetter("level", "manager.disable"), logging.root), set_levels
    if sys.version_info >= (3, 11):
        yield sys.get_int_max_str_digits, sys.set_int_max_str_digits


def noted_settings() -> Iterator[tuple[str, Setting]]:
    """Yields the settings that are slow to read, such as those that the kernel or libc holds.

    Each setting comes with the name of the function that changes it, so that the slot can skip reading the setting
    unless the task called that function.
    """
    place = partial(locale._setlocale, locale.LC_ALL)  # type: ignore[attr-defined]
    yield "_setlocale", (place, place)
    yield "signal", (handlers, set_handlers)
    mask = signal.pthread_sigmask
    yield "pthread_sigmask", (partial(mask, signal.SIG_BLOCK, ()), partial(mask, signal.SIG_SETMASK))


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
    """The initial state of a slot, which is restored after each task."""

    def __init__(self, place: str, output: Output) -> None:
        self.place, self.output = place, output
        tempfile.tempdir = None
        self.environment = Environment()
        self.settings, self.noted_settings = list(settings()), list(noted_settings())
        self.getters = [get for get, _ in self.settings]
        # Copy the values, because a getter may return the very object that a task mutates.
        self.values = [copied(get()) for get in self.getters]
        self.noted_values = [get() for _, (get, _) in self.noted_settings]
        self.noted: set[str] = set()  # The names of the state-changing functions that the task called.
        self.libraries = Libraries()
        self.random = peek(id(random._inst) + object.__basicsize__ + 4)
        self.seeded = self.random.raw
        self.numpy: Any = None
        self.numpy_seeded = b""
        self.reseed_numpy()
        self.rigid = rigid()
        for module, names in CHANGERS.items():
            for name in names.split():
                if hasattr(module, name):
                    self.note(module, name)
        os.register_at_fork(before=partial(self.noted.add, "fork"))
        ends = (Descriptor * (3 + CLOSED))()
        for end, each in enumerate(ends):
            each.end = end
        self.closed = partial(libc.poll, ends, len(ends), 0)
        self.children = partial(libc.waitid, os.P_ALL, 0, None, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        os.utime(place, (0, 0))
        self.stat = directory_stat()

    def restore(self, kept: set[str]) -> None:
        """Restores the initial state. `kept` names the files of large results that the worker has yet to read."""
        self.environment.restore()
        if [get() for get in self.getters] != self.values:
            restore_settings(self.settings, self.values)
        if self.noted:
            for (name, (get, put)), value in zip(self.noted_settings, self.noted_values):
                if name in self.noted and get() != value:
                    put(value)
            if "umask" in self.noted:
                os.umask(UMASK)
            if "dup2" in self.noted:
                self.output.connect()
            self.noted.clear()  # Clear last, because the calls above add their own names to `noted`.
        if self.random.raw != self.seeded:
            random.seed()
            self.seeded = self.random.raw
        self.reseed_numpy()
        tempfile.tempdir = None
        if directory_stat() != self.stat:
            os.chmod(self.place, 0o700)
            os.chdir(self.place)
            empty(self.place, kept=kept)
            os.utime(self.place, (0, 0))
            self.stat = (0, 0, 0) if kept else directory_stat()

    def is_alone(self) -> bool:
        """Whether the slot can be reused: the task left no threads, processes, open files or changed limits behind."""
        if _thread._count() > 0:
            return False
        if self.noted:
            if not self.noted.isdisjoint(("alarm", "setitimer")):
                for timer in TIMERS:
                    signal.setitimer(timer, 0)
            if not self.noted.isdisjoint(RIGID) and rigid() != self.rigid:
                return False
        if self.closed() != CLOSED:
            self.output.connect()
            gc.collect()  # This closes unreachable file objects.
            if self.closed() != CLOSED:
                return False
        return self.noted.isdisjoint(FORKS) or bool(self.children() < 0)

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
        if self.numpy.raw != self.numpy_seeded:
            sys.modules["numpy.random.mtrand"].seed()
            self.numpy_seeded = self.numpy.raw


def peek(address: int) -> Any:
    """Returns a view of the first bytes of a random number generator's state.

    Seeding changes these bytes, whereas drawing numbers changes them only once in several hundred draws.
    """
    return (ctypes.c_char * 16).from_address(address)


def copied(value: Any) -> Any:
    if isinstance(value, tuple):
        return tuple(map(copied, value))
    return value.copy() if hasattr(value, "copy") else value


def rigid() -> tuple[Any, ...]:
    return os.nice(0), os.sched_getaffinity(0), *map(resource.getrlimit, LIMITS)


def directory_stat() -> tuple[int, int, int]:
    found = os.stat(".")
    return found.st_ino, found.st_dev, found.st_mtime_ns


def empty(place: str, is_whole: bool = False, kept: Collection[str] = ()) -> None:
    """Empties a directory except for `kept`, without following links. With `is_whole`, removes the directory too."""
    try:
        entries = list(os.scandir(place))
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
