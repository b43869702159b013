"""Lists the modules of the program's project with their hashes, so that a worker can compare them with its own.

The project consists of the packages outside site-packages and the standard library that the program has imported or
may import. An imported module has the hash that its file had at the import, because that is the code that runs here.
After an edit of the file that is unknown, so the module matches no worker's until it is imported again.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import json
import os
import re
import struct
import sys
import time
import zlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from .modules import OURS, is_library, registered_by_value
from .nested import RELAY

# Modules that the program has not imported are looked for among at most this many directory entries of a package.
ENTRIES_MAX = 20_000
# The kernel rounds a process's start time down to 10 ms, and Python takes longer than that to start.
START_SLACK_SECONDS = 0.02
# Looking for edited files takes at most this share of the time of a program that submits without a pause.
EDIT_CHECK_SHARE = 0.02
EDIT_CHECK_SECONDS_MAX = 0.1
# These two values stand in for a hash. See project.py of the worker.
UNCHECKED, UNKNOWN = "", "unknown"

# Matches import statements, and strings that may name a module, as those in Django's settings do.
_MENTION = re.compile(rb"""from +(\w+)[\w.]* +import|import +([\w., ]+)|["'](\w+)[\w.:]*["']""")


class Manifest(NamedTuple):
    """The hash of each module, and pickle opcodes that carry these hashes."""

    hashes: dict[str, str]
    prefix: bytes
    digest: bytes


def _hash(source: bytes) -> str:
    return hashlib.sha256(source.replace(b"\r\n", b"\n")).hexdigest()[:16]


@functools.lru_cache(ENTRIES_MAX)
def _scan(path: str, _version: tuple[int, int]) -> tuple[str, frozenset[str]]:
    with open(path, "rb") as file:
        source = file.read()
    words = b" ".join(itertools.chain.from_iterable(_MENTION.findall(source)))
    return _hash(source), frozenset(re.findall(r"(?<![\w.])\w+", words.decode()))


def _read(path: str) -> tuple[str, frozenset[str]]:
    """Returns a file's hash, and the top-level modules that the file may import."""
    try:
        status = os.stat(path)
        return _scan(path, (status.st_ctime_ns, status.st_size))
    except OSError:
        return UNKNOWN, frozenset()


def _folders(path: Iterable[Any]) -> Iterator[str]:
    for each in path:
        with contextlib.suppress(OSError):  # The current directory may have been deleted.
            if isinstance(each, str) and not is_library(folder := os.path.abspath(each)):
                yield folder


def _files(name: str, place: str) -> Iterator[tuple[str, str]]:
    """Yields a module name and a path for each entry below a package's directory. Links are not followed."""
    for folder, inner, files in os.walk(place):
        inner[:] = sorted(each for each in inner if each.isidentifier() and each not in ("__pycache__", "node_modules"))
        package = name + folder[len(place) :].replace(os.sep, ".")
        yield package, folder
        for file in sorted(files):
            yield package if file == "__init__.py" else f"{package}.{file[:-3]}", os.path.join(folder, file)


def _start_time() -> float:
    try:
        with open("/proc/self/stat", "rb") as file:
            ticks = int(file.read().rpartition(b")")[2].split()[19])
        age = time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
        # gVisor reports 0 as the start time of every process.
        return time.time() - age + START_SLACK_SECONDS if ticks else time.time()
    except (OSError, ValueError, IndexError, AttributeError):  # This is not Linux.
        return time.time()


class Project:
    """Watches the program's imports as an entry of `sys.meta_path` that finds nothing."""

    def __init__(self) -> None:
        self.started = _start_time()
        self.imported: dict[str, str] = {}  # The hash of each file when it was imported.
        self.files: dict[str, str] = {}  # The latest result of `imported_files`.
        self.reloads = 0  # How often the code of an imported file may have changed.
        self.next_edit_check = 0.0
        self.module_count = 0  # The size of `sys.modules` when `latest` was built, or 0 if it is outdated.
        self.latest = Manifest({}, b"", b"")
        self.sent: dict[str, tuple[str, str]] = {}  # The path and source of the modules that functions import.

    def find_spec(self, name: str, path: Iterable[str] | None = None, target: object = None) -> None:
        """Hashes the file that is about to be imported or reloaded."""
        if name in sys.modules and target is None:
            return
        stems = (os.path.join(folder, name.rpartition(".")[2]) for folder in _folders(path or sys.path))
        places = {stem + ending for stem in stems for ending in (".py", os.sep + "__init__.py")}
        if name in self.files:  # The modules of an editable installation need not be on the path.
            places.add(self.files[name])
        for place in places:
            with contextlib.suppress(OSError, ValueError), open(place, "rb") as file:
                found = _hash(file.read())
                self.reloads += self.imported.get(place, found) != found
                self.imported[place], self.module_count = found, 0

    def imported_files(self) -> dict[str, str]:
        """Returns the file of each imported module of the project, and hashes those whose import was not watched."""
        files = {}
        for name, module in list(sys.modules.items()):
            with contextlib.suppress(AttributeError, KeyError, TypeError, OSError):
                spec = object.__getattribute__(module, "__dict__")["__spec__"]  # This does not load a lazy module.
                if spec.name != name or not spec.origin.endswith(".py") or name.partition(".")[0] in OURS:
                    continue
                if is_library(os.path.dirname(spec.origin)):
                    continue
                path = os.path.abspath(spec.origin)
                if path not in self.imported:
                    is_edited = self.started < os.stat(path).st_ctime <= time.time()
                    self.imported[path] = UNKNOWN if is_edited else _read(path)[0]
                files[name] = path
        self.files = files
        return files

    def _notice_edits(self) -> None:
        """Forgets the hashes of edited files, because IPython's autoreload replaces their code without an import."""
        if (began := time.monotonic()) < self.next_edit_check:
            return
        cpu_began = time.thread_time()
        for path in self.files.values():
            if self.imported[path] != UNKNOWN and _read(path)[0] not in (self.imported[path], UNKNOWN):
                self.imported[path], self.module_count = UNKNOWN, 0
                self.reloads += 1
        pause = (time.thread_time() - cpu_began) / EDIT_CHECK_SHARE
        self.next_edit_check = began + min(pause, EDIT_CHECK_SECONDS_MAX)

    def include(self, sources: dict[str, tuple[str, str]]) -> None:
        """Ensures that the manifest covers the current version of the modules that a function imports."""
        if not sources.items() <= self.sent.items():
            self.sent, self.module_count = {**self.sent, **sources}, 0
            self.manifest()

    def manifest(self) -> Manifest:
        """Returns the manifest, which is built again after each import or edit."""
        if RELAY is not None:  # The tasks that a task submits belong to the project of that task.
            self.latest = Manifest(*RELAY.manifest)
            return self.latest
        self._notice_edits()
        if self.module_count != len(sys.modules):
            count, hashes = len(sys.modules), self._hashes()
            packed = zlib.compress(json.dumps(hashes, sort_keys=True).encode())
            prefix = b"\x80\x04Vringwise.manifest\n0B" + struct.pack("<I", len(packed)) + packed + b"0"
            self.latest = Manifest(hashes, prefix if hashes else b"", hashlib.sha256(packed).digest())
            self.module_count = count
        return self.latest

    def _hashes(self) -> dict[str, str]:
        imported = self.imported_files()
        places: dict[str, str] = {}  # The file or directory of each top-level module. The first on the path wins.
        for folder in _folders(sys.path):
            with contextlib.suppress(OSError):
                for entry in sorted(os.listdir(folder), reverse=True):
                    places.setdefault(re.sub(r"\.py$", "", entry), os.path.join(folder, entry))
        todo = {name.partition(".")[0] for name in imported}
        for name in todo & imported.keys():
            places[name] = re.sub(r".__init__\.py$", "", imported[name])
        # A directory such as `redis` or `docker` does not hide the installed package of that name.
        seen = OURS | (sys.modules.keys() - todo)
        todo |= _read(getattr(sys.modules.get("__main__"), "__file__", None) or "")[1] | self.sent.keys()
        hashes = {}
        while todo := (todo & places.keys()) - seen:
            seen.add(top := todo.pop())
            for name, path in [(top, places[top]), *itertools.islice(_files(top, places[top]), ENTRIES_MAX)]:
                if path.endswith(".py"):
                    hashes[name], mentioned = _read(path)
                    todo |= mentioned
        hashes.update((name, self.imported[path]) for name, path in imported.items())
        for name in list(hashes):
            while name := name.rpartition(".")[0]:
                hashes.setdefault(name, UNCHECKED)  # A namespace package has no code.
        copied = tuple(f"{name}." for name in registered_by_value())
        return {name: value for name, value in hashes.items() if not f"{name}.".startswith(copied)}


PROJECT = Project()
if RELAY is None:
    PROJECT.imported_files()
    sys.meta_path.insert(0, PROJECT)
