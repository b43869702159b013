"""The process environment, as both Python and C code see it."""

from __future__ import annotations

import ctypes
import itertools
import os
import time
from typing import Any, Dict, Tuple

from .restrictions import libc

TASK, ATTEMPT = b"FAAS_TASK_ID", b"FAAS_ATTEMPT"
Variables = Dict[bytes, bytes]
Views = Tuple[Variables, Variables]  # Python's and C's.


class Environment:
    """Owns the strings that C code reads, so that the variables that describe a task can be overwritten in place."""

    def __init__(self) -> None:
        self.python, self.pointer = os.environ, ctypes.c_void_p.in_dll(libc, "environ")
        self.values: Any = self.python._data  # type: ignore[attr-defined]
        self.task, self.attempt = ctypes.create_string_buffer(64), ctypes.create_string_buffer(64)
        self.buffers: dict[bytes, Any] = {}  # These are never freed, because C code may hold pointers into them.
        self.saved = self.read()
        self.rebuild()

    def read(self) -> Views:
        """Returns all variables except those that describe the task."""
        array = ctypes.cast(self.pointer, ctypes.POINTER(ctypes.c_char_p))
        lines = itertools.takewhile(bool, map(array.__getitem__, itertools.count())) if array else ()
        views = dict(self.values), dict(line.partition(b"=")[::2] for line in lines)
        for view, name in itertools.product(views, (TASK, ATTEMPT)):
            view.pop(name, None)
        return views

    def write(self, views: Views) -> None:
        """Changes the variables until the next `restore`."""
        python, native = self.read()
        for name in native.keys() - views[1].keys():
            os.unsetenv(name)
        for name, value in views[1].items() - native.items():
            os.putenv(name, value)
        for name in python.keys() - views[0].keys():
            del self.values[name]
        self.values.update(views[0])
        time.tzset()

    def save(self, views: Views) -> None:
        """Chooses the variables that `restore` sets."""
        self.saved, self.address = views, -1

    def set_task(self, task: str, attempt: int) -> None:
        name, count = task.encode(), b"%d" % attempt
        self.task.value, self.attempt.value = b"FAAS_TASK_ID=" + name, b"FAAS_ATTEMPT=" + count
        self.values[TASK], self.values[ATTEMPT] = name, count

    def add(self, variables: bytes) -> None:
        """Sets a function's environment variables."""
        for line in variables.split(b"\0")[:-1]:
            name, _, value = line.partition(b"=")
            if name not in (TASK, ATTEMPT):
                os.environb[name] = value
        time.tzset()

    def restore(self) -> None:
        if self.pointer.value != self.address or self.raw.raw != self.addresses or os.environ is not self.python:
            self.rebuild()

    def rebuild(self) -> None:
        python, native = self.saved
        lines = [self.task, self.attempt]
        self.set_task("", 0)
        for line in map(b"=".join, native.items()):
            lines.append(self.buffers.setdefault(line, ctypes.create_string_buffer(line)))
            lines[-1].value = line
        array = (ctypes.c_void_p * (len(lines) + 1))(*map(ctypes.addressof, lines), None)
        self.address = self.pointer.value = ctypes.addressof(array)
        self.raw: Any = (ctypes.c_char * ctypes.sizeof(array)).from_buffer(array)
        self.addresses: bytes = self.raw.raw
        os.environ = self.python
        # A module's thread may be reading the variables, so do not clear them.
        for name in self.values.keys() - python.keys() - {TASK, ATTEMPT}:
            del self.values[name]
        self.values.update(python)
        time.tzset()
