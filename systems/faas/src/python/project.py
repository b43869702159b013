"""Decides whether a task imports its project here or uses the client's copies, and reports code that differs.

A function comes with a manifest, which has the hash of each module of the client's project. Its pickle and those of
its arguments may have one form by name and one by value. If the worker's code differs, copies are preferred. A task
that cannot be copied then fails. A task that needs modules which its process has set up runs with a warning. Hashes do
not show which side is newer.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib
import importlib.machinery
import json
import os
import sys
import zlib
from typing import Any

from .nested import RELAY
from .pickling import Unloadable, message_of
from .records import read_bytes
from .variables import VARIABLES

# The client puts these opcodes before a function's pickle, followed by the compressed manifest and a POP.
PREFIX = b"\x80\x04Vringwise.manifest\n0B"
MANIFESTS_MAX = 32  # This many parsed manifests are cached.
LISTS_MAX = 256  # This many parsed lists of modules are cached.
STANDARD_LIBRARY = os.path.dirname(os.__file__) + "/"
UNREAD = "unread"  # This stands in for a hash, and matches none.
ADVICE = "deploy the same code on both sides"
WARNING = "faas: warning: "  # The client logs a line of a task's output that begins like this.
WARNING_CHARS_MAX = 500


def sent_sources(spec: Any) -> Any:
    return getattr(type(getattr(spec, "loader", None)), "ringwise_sources", None)


def is_standard(spec: Any) -> bool:
    origin = spec.origin or ""
    return origin in ("built-in", "frozen") or origin.startswith(STANDARD_LIBRARY) and "-packages/" not in origin


def hash_of(spec: Any) -> str:
    try:
        if sources := sent_sources(spec):
            source = sources[spec.name][1].encode()
        else:
            source = spec.loader.get_data(spec.origin) if spec.origin else b""
    except Exception:
        return UNREAD
    return hashlib.sha256(source.replace(b"\r\n", b"\n")).hexdigest()[:16]


def locate(name: str) -> Any:
    """Returns the spec of a module outside the standard library, or None. No parent package is imported."""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if spec is None:
        parent, _, last = name.rpartition(".")
        path = getattr(locate(parent), "submodule_search_locations", None) if parent else None
        if parent and path is None:
            return None
        try:
            found = (each.find_spec(name, path) for each in sys.meta_path if hasattr(each, "find_spec"))
            spec = next(filter(None, found), None)
        except KeyError:  # The spec of a namespace package needs its parent in `sys.modules`.
            spec = importlib.machinery.ModuleSpec(name, None)
            spec.submodule_search_locations = [os.path.join(each, last) for each in path or ()]
    return None if spec is None or is_standard(spec) else spec


@functools.lru_cache(LISTS_MAX)
def packages_of(modules: str) -> tuple[str, ...]:
    return tuple(sorted({name.partition(".")[0] for name in modules.split()}))


class Manifest:
    def __init__(self, prefix: bytes) -> None:
        self.hashes: dict[str, str] = json.loads(zlib.decompress(prefix[len(PREFIX) + 4 : -1])) if prefix else {}
        self.for_children = self.hashes, prefix, hashlib.sha256(prefix).digest()
        self.checked_at = -1  # The value of `Project.loads` at which all imported modules matched.
        self.matching: set[str] = set()  # The modules whose files were found to match.
        self.errors: dict[tuple[str, bool], str] = {}  # Why `try_import` has failed.
        self.missing: set[str] = set()  # The packages that this worker lacks.
        self.copied_classes: set[str] = set()  # The modules of which a task has had copies of classes.

    def differs(self, name: str, found: str) -> bool:
        """Whether the client has another version of a module. The hash of a namespace package is empty."""
        return (self.hashes.get(name) or found) != found


parse = functools.lru_cache(MANIFESTS_MAX)(Manifest)
NO_MANIFEST = Manifest(b"")


def split(code: memoryview) -> tuple[Manifest, memoryview]:
    """Returns a function's manifest and its pickle."""
    if code[: len(PREFIX)] != PREFIX:
        return NO_MANIFEST, code
    end = read_bytes(code, len(PREFIX))[1] + 1
    return parse(bytes(code[:end])), code[end:]


class Project:
    """The modules of this process, and the demands that the running task makes on them."""

    def __init__(self) -> None:
        self.loaded: dict[str, str] = {}  # The hash of each module when it was imported.
        self.loads = 0
        self.is_preloading = True
        self.manifest = NO_MANIFEST
        self.preloaded: set[str] = set()
        self.hidden: dict[str, Any] = {}  # The preloaded modules that the running task must not see.
        self.why_hidden = ""
        self.hidden_at = 0  # The value of `loads` when they were hidden.
        # The modules and packages of which the task has copies, each with the reason, if any, why the worker's own
        # version should not be imported. The dict is replaced, and never changed.
        self.copied: dict[str, str] = {}
        self.accepted: dict[str, str] = {}  # The client's hash of each module that is in use although it differs.
        self.differing: set[str] = set()  # The modules of this process that differ for the running task.
        self.doubled: set[str] = set()  # The modules of this process of which the running task also has copies.
        self.is_strict = False  # Whether an import must match, because copies can still be used instead.
        self.is_initializing = self.has_returned = self.has_served = False
        self.problem = ""  # Why the task must fail, even if it has caught the exception.
        self.needs_new_process = False  # Whether the task has not started, and a new process may not have the problem.

    def install(self) -> None:
        """Watches the imports of the zygote, and thus those of its slots."""
        bootstrap: Any = importlib._bootstrap
        plain = bootstrap._load_unlocked

        def _load_unlocked(spec: Any) -> Any:
            self.on_import(spec)
            is_local = self.is_preloading and not is_standard(spec) and "-packages/" not in (spec.origin or "")
            with VARIABLES.importing(spec.name) if is_local or self.is_named(spec) else contextlib.nullcontext():
                return plain(spec)

        # With this file name, tracebacks and warnings skip the frame, as they skip those of importlib.
        _load_unlocked.__code__ = _load_unlocked.__code__.replace(co_filename=plain.__code__.co_filename)
        bootstrap._load_unlocked = _load_unlocked
        RELAY.is_importing_project = lambda: VARIABLES.depth > 0
        vars(sys).update(_ringwise_choose=self.choose)

    def is_named(self, spec: Any) -> bool:
        """Whether tasks may refer to this module by name. A function's sources are only for its own imports."""
        return spec.name in self.manifest.hashes and (VARIABLES.is_lasting or not sent_sources(spec))

    def on_import(self, spec: Any) -> None:
        name = spec.name
        if is_standard(spec) or sent_sources(spec):
            return
        if reason := self.copied.get(name):
            if self.has_returned:  # `pickle` tries such an import before a copy is pickled by value.
                raise RuntimeError(f"the task cannot import {name}, because {reason}: {ADVICE}")
            self.doubled.add(name)
        # Libraries are rarely in a manifest. If one turns up in a later manifest, a new process reads it.
        is_read = self.is_preloading or name in self.manifest.hashes or "-packages/" not in (spec.origin or "")
        found = hash_of(spec) if is_read else UNREAD
        if self.manifest.differs(name, found):
            if self.is_strict:
                self.refuse(f"the worker's module {name} ({spec.origin}) differs from the client's")
            self.accept(name)
        self.loaded[name] = found
        self.loads += 1
        if self.is_preloading:
            self.preloaded.add(name)

    def accept(self, name: str) -> None:
        self.accepted[name] = self.manifest.hashes[name]
        self.differing.add(name)

    def check_sent_modules(self) -> None:
        """Notes the modules whose classes the task had both as copies and from the sources that the client has sent."""
        for name in self.manifest.copied_classes:
            if name in self.copied and sent_sources(getattr(sys.modules.get(name), "__spec__", None)):
                self.doubled.add(name)

    def take_warning(self) -> bytes:
        """Returns a line for the output of a task that had `differing` or `doubled` modules."""
        kinds = (
            ("the worker's code differs from the client's in", self.differing),
            ("the task has both the client's and the worker's classes of", self.doubled),
        )
        text = "; ".join(f"{words} {', '.join(sorted(names))}" for words, names in kinds if names)
        self.differing, self.doubled = set(), set()
        return f"{WARNING}{text[:WARNING_CHARS_MAX]}\n".encode()

    def refuse(self, reason: str, needs_new_process: bool = False) -> None:
        self.problem, self.needs_new_process = reason, needs_new_process
        raise Unloadable(self.problem)

    def begin(self, manifest: Manifest, copied: dict[str, str]) -> None:
        """Starts a task. Raises Unloadable if the process has imported a module that the task must not see."""
        self.manifest, self.copied, RELAY.manifest = manifest, copied, manifest.for_children
        self.has_returned = False
        if manifest.checked_at != self.loads:
            for name in self.mismatches():
                if self.is_acceptable(name):
                    self.accept(name)
                else:
                    self.exclude(name, f"the worker has imported a module {name} that differs from the client's")
            manifest.checked_at = -1 if self.hidden or self.differing else self.loads
            manifest.missing.clear()  # An import may have extended `sys.path`.
        if copied:
            self.check_copies()

    def is_imported(self, name: str) -> bool:
        return name in sys.modules and not sent_sources(getattr(sys.modules[name], "__spec__", None))

    def mismatches(self) -> list[str]:
        names = self.manifest.hashes.keys() & self.loaded.keys()
        return [name for name in names if self.manifest.differs(name, self.loaded[name]) and self.is_imported(name)]

    def is_set_up(self, name: str) -> bool:
        """Whether an initializer or Django's registry of models may depend on a module."""
        return VARIABLES.is_lasting or name in self.preloaded and "django.apps" in sys.modules

    def is_acceptable(self, name: str) -> bool:
        """Whether the client's tasks need a module that differs, and a new process would have the same version."""
        is_needed = self.is_set_up(name) or self.accepted.get(name) == self.manifest.hashes[name]
        return is_needed and (name in self.preloaded or self.loaded[name] == hash_of(locate(name)))

    def can_hide(self, name: str) -> bool:
        return name in self.preloaded and not self.hidden and not VARIABLES.active

    def is_pinned(self, name: str) -> bool:
        """Whether the process has a module that cannot be kept from the task."""
        is_needed = self.is_set_up(name) or self.differing or not (self.has_served or self.can_hide(name))
        return bool(is_needed) and self.is_imported(name)

    def check_copies(self) -> None:
        for name, reason in self.copied.items():
            if reason and self.is_pinned(name):
                self.doubled.add(name)
            elif reason:
                self.exclude(name, f"the worker has imported {name}, but {reason}")

    def exclude(self, name: str, reason: str) -> None:
        """Keeps a module from the task. A new process would have a preloaded module too, so that is hidden instead."""
        if not self.is_imported(name):
            return
        if not self.can_hide(name):
            self.refuse(reason, True)
        # Any other module of the project may refer to this one.
        packages = packages_of(" ".join(self.manifest.hashes))
        names = [each for each in self.loaded if each.partition(".")[0] in packages and each in sys.modules]
        self.hidden = {each: sys.modules.pop(each) for each in names}
        self.why_hidden, self.hidden_at = reason, self.loads

    def reveal(self) -> bool:
        """Brings back the hidden modules. Returns False if the task may have imported one of them again."""
        hidden, self.hidden, self.why_hidden = self.hidden, {}, ""
        sys.modules.update(hidden)
        return self.loads == self.hidden_at

    def check_sources(self, sources: dict[str, Any]) -> None:
        """Keeps the modules that one client uses by name from hiding those that an older client has sent as source."""
        if self.manifest is NO_MANIFEST and RELAY.packages and not self.loaded.keys().isdisjoint(sources):
            self.refuse("the worker has imported a module of the same name for another client", True)

    def choose(self, offer: tuple[Any, Any, Any, str, str, str, str, str, str]) -> Any:
        """Returns the function that loads one of a pickle's forms. See by_name.py of the client."""
        by_value, by_name, values, uncopyable, named, copied, classes, imported, needed = offer
        used = f"{named} {copied}"
        # A copy that imports a module which the process already has in another version would mix the two versions.
        would_mix = not self.differing.isdisjoint(needed.split()) and not any(map(self.copied.get, classes.split()))
        is_strict = bool(uncopyable) or not (self.is_initializing or would_mix or self.shares_state(copied, classes))
        reason = self.why_hidden or self.why_not_by_name(used, imported, needed, True)
        if uncopyable and self.differing:
            reason = f"the worker's module {min(self.differing)} differs from the client's"
        if is_strict or not reason:
            reason = reason or self.try_import(used, values, is_strict)
        elif not (reason := self.why_not_by_name(used, imported, needed, False)):
            self.reveal()
            for name in self.mismatches():
                self.accept(name)
            self.check_copies()
            # The client's variables belong to another version of the code.
            reason = self.try_import(used, None, False)
            if not reason:
                try:
                    by_name = [by_name()].pop
                except AttributeError as error:
                    reason = f"the worker lacks a definition ({error})"
        if not reason:
            RELAY.packages.update(packages_of(copied))
            return by_name
        if uncopyable:
            self.refuse(f"{reason}, and {uncopyable}", True)
        for name in {*copied.split(), *packages_of(copied)}:
            has_classes = name in classes.split()
            if name not in self.copied or has_classes and not self.copied[name]:
                spec = self.find_package(name.partition(".")[0]) and locate(name)
                is_barred = has_classes and spec and not sent_sources(spec)
                self.copied = {**self.copied, name: reason if is_barred else ""}
        self.manifest.copied_classes.update(classes.split())
        self.check_copies()
        return by_value

    def shares_state(self, copied: str, classes: str) -> bool:
        """Whether copies would duplicate a class of this process, or miss a variable that the initializer has set."""
        if any(map(self.copied.get, classes.split())):
            return False  # The arguments must have the same classes as the function.
        pinned = set(filter(self.is_pinned, copied.split()))
        return not (pinned.isdisjoint(classes.split()) and pinned.isdisjoint(VARIABLES.reserved_modules))

    def try_import(self, named: str, values: Any, is_strict: bool) -> str:
        """Imports modules and sets their variables. On failure, forgets the new project modules and returns why."""
        names = [name for name in named.split() if name not in sys.modules]
        if names and (named, is_strict) in self.manifest.errors:
            return self.manifest.errors[named, is_strict]
        before = set(sys.modules) if names else sys.modules.keys()
        self.is_strict = is_strict
        try:
            for name in names:
                step = f"import {name}"
                importlib.import_module(name)
            step = "apply the client's changes"
            if values and not self.problem:
                VARIABLES.apply(VARIABLES.load(*values))
        except (Exception, SystemExit) as error:
            self.problem = self.problem or f"the worker cannot {step} ({message_of(error)})"
        self.is_strict = False
        reason, self.problem = self.problem, ""
        if reason:
            if step.startswith("import"):
                self.manifest.errors[named, is_strict] = reason
            for name in (sys.modules.keys() - before) & self.manifest.hashes.keys():
                del sys.modules[name]
        return reason

    def find_package(self, name: str) -> Any:
        spec = None if name in self.manifest.missing else locate(name)
        if spec is None:
            self.manifest.missing.add(name)
        return spec

    def why_not_by_name(self, used: str, imported: str, needed: str, is_strict: bool) -> str:
        """Compares the modules that a pickle uses, and those of the packages that its functions import."""
        for package in packages_of(f"{used} {imported}"):
            if self.find_package(package) is None:
                return f"the worker has no module {package} on its --pythonpath"
            if is_strict and package in self.copied:
                return self.copied[package] or f"the task already has a copy of {package}"
        for name in sorted({*used.split(), *imported.split(), *packages_of(used)} - self.manifest.matching):
            spec = locate(name)
            if spec is None:
                # A deployment may leave out other parts of a package, such as its tests.
                if name in used.split() or name in needed.split():
                    return f"the worker has no module {name}"
            elif not self.manifest.differs(name, name in sys.modules and self.loaded.get(name) or hash_of(spec)):
                self.manifest.matching.add(name)
            elif is_strict:
                return f"the worker's module {name} ({spec.origin}) differs from the client's"
        return ""


PROJECT = Project()
