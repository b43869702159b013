"""The threads, descriptors, processes and files that may outlive a task."""

from __future__ import annotations

import _thread
import contextlib
import ctypes
import gc
import glob
import itertools
import os
import stat
import threading
from functools import partial
from typing import Any

from .restrictions import libc

# After each task, the slot checks that this many of its lowest free descriptors are still closed. The kernel assigns
# the lowest free number, so a descriptor that a task leaked shows up among them.
CLOSED = 16
RESERVED = 499  # The slot's own descriptors begin here.
LASTING_MAX = 256  # A slot whose tasks leave more descriptors or threads than this is retired.


def temporary_directory(place: str) -> str:
    """Returns the TMPDIR of the slot whose working directory is `place`. Its name is short, because it may hold sockets."""
    return f"{place}t"


class Descriptor(ctypes.Structure):
    _fields_ = [("end", ctypes.c_int), ("events", ctypes.c_short), ("found", ctypes.c_short)]


def descriptors() -> set[int]:
    listed = map(int, os.listdir("/proc/self/fd"))  # The listing includes a descriptor that is closed by now.
    return {end for end in listed if 2 < end < RESERVED and libc.fcntl(end, 1) >= 0}  # 1 is F_GETFD.


def children() -> set[str]:
    found: set[str] = set()
    for path in glob.glob("/proc/self/task/*/children"):
        with contextlib.suppress(OSError), open(path) as file:
            found.update(file.read().split())
    return found


def is_connection(end: int) -> bool:
    """Whether a descriptor is a connected socket, or a file of an SQLite database."""
    try:
        if stat.S_ISSOCK(os.fstat(end).st_mode):
            return bool(libc.getpeername(end, ctypes.create_string_buffer(1), ctypes.byref(ctypes.c_uint32())) == 0)
        is_log = os.readlink(f"/proc/self/fd/{end}").endswith(("-wal", "-shm"))
        return is_log or os.pread(end, 16, 0) == b"SQLite format 3\0"
    except OSError:
        return False


class Resources:
    def __init__(self, place: str) -> None:
        self.places = place, temporary_directory(place)
        self.is_private = False  # Whether the process has run an initializer, and so serves only one application.
        self.threads: set[Any] = set()
        self.descriptors: set[int] = set()
        self.children: set[str] = set()
        self.files: set[str] = set()  # The paths of entries of `places`.
        self.keep({"threads": set(threading.enumerate()) - {threading.main_thread()}, "descriptors": descriptors()})
        self.wait = partial(libc.waitid, os.P_ALL, 0, None, os.WEXITED | os.WNOHANG | os.WNOWAIT)

    def read(self) -> dict[str, set[Any]]:
        """Returns the resources that exist now, under the names of the attributes that hold the lasting ones."""
        found: dict[str, set[Any]] = {"threads": set(threading.enumerate()), "descriptors": descriptors()}
        found["children"] = children() if self.wait() >= 0 else set()
        with contextlib.suppress(OSError):
            found["files"] = {os.path.join(place, name) for place in self.places for name in os.listdir(place)}
        return found

    def keep(self, added: dict[str, set[Any]]) -> None:
        for name, members in added.items():
            getattr(self, name).update(members)
        if "descriptors" in added:
            free = (end for end in itertools.count() if end not in self.descriptors)
            ends = (Descriptor * (3 + CLOSED))(*map(Descriptor, itertools.islice(free, 3 + CLOSED)))
            self.count_closed = partial(libc.poll, ends, len(ends), 0)

    def has_stray_threads(self) -> bool:
        allowed = LASTING_MAX if self.is_private else sum(each.is_alive() for each in list(self.threads))
        return _thread._count() > allowed

    def has_stray_descriptors(self) -> bool:
        """Whether a task has leaked a descriptor. Connections last, because libraries open them on first use."""
        gc.collect()  # This closes unreachable file objects.
        added = descriptors() - self.descriptors
        if len(added) + len(self.descriptors) <= LASTING_MAX:
            self.keep({"descriptors": added if self.is_private else set(filter(is_connection, added))})
        return bool(self.count_closed() != CLOSED)

    def has_stray_children(self) -> bool:
        return not self.is_private and self.wait() >= 0 and not (self.children and children() <= self.children)
