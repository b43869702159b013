"""Makes the effects of imports and of the initializer outlast the task during which they ran. See README.md."""

from __future__ import annotations

import contextlib
import importlib
import sys
import threading
from collections.abc import Iterator
from typing import Any

from .project import PROJECT
from .state import PER_THREAD, State

PROGRAMS_MAX = 32  # A slot is retired once it has seen more sets of sent modules than this.
bootstrap: Any = importlib._bootstrap


def merged(base: Any, before: Any, after: Any) -> Any:
    """Applies the change from `before` to `after` to `base`. A tuple is a record, and a list is an ordered set."""
    if before == after:
        return base
    if base == before or not type(base) is type(before) is type(after):
        return after
    if type(after) is tuple and len(base) == len(before) == len(after):
        return tuple(map(merged, base, before, after))
    if type(after) is list:
        old = [at for at, each in enumerate(after) if each in before]
        front = after[: old[0]] if old else []
        rest = [each for each in base if each not in front and (each in after or each not in before)]
        return front + rest + [each for each in after[len(front) :] if each not in before and each not in rest]
    if type(after) is dict:
        result = {key: value for key, value in base.items() if key in after or key not in before}
        for key, value in after.items():
            if type(value) is list:
                result[key] = merged(base.get(key, []), before.get(key, []), value)
            elif key not in before or before[key] is not value and before[key] != value:
                result[key] = value
        return result
    return after


class Program:
    """Modules that a client has sent as source. They and their settings apply only to the tasks that carry them."""

    def __init__(self) -> None:
        self.modules: dict[str, Any] = {}
        self.changes: list[tuple[str, Any, Any]] = []


class Progress(threading.local):
    """The owner of the changes that a thread makes now (None for the task), and the state before these changes."""

    owner: Any = None
    before: Any = None


class SetUp:
    def __init__(self, state: State) -> None:
        self.state, self.progress = state, Progress()
        self.programs: dict[tuple[Any, ...], Program] = {}
        self.sources: Any = None  # The modules that were sent with the running task, and their program.
        self.program = Program()
        plain = bootstrap._load_unlocked

        def _load_unlocked(spec: Any) -> Any:
            owner = self.owner_of(spec)
            with self.owned_by(owner):
                module = plain(spec)
            if type(owner) is Program:
                owner.modules[spec.name] = module
            return module

        # With this file name, tracebacks and warnings skip the frame, as they skip those of importlib.
        _load_unlocked.__code__ = _load_unlocked.__code__.replace(co_filename=plain.__code__.co_filename)
        bootstrap._load_unlocked = _load_unlocked
        vars(sys).update(_ringwise_resume=self.resume)

    def owner_of(self, spec: Any) -> Any:
        sources = getattr(type(spec.loader), "ringwise_sources", None)
        if sources is None or spec.name in self.state.lasting_modules:
            return self.state
        return self.program if sources is self.sources else None  # Older clients do not call `resume`.

    def resume(self, sources: dict[str, Any]) -> None:
        """Called by a function that carries modules. Brings back those that have been imported, and their settings."""
        if self.progress.owner is self.state:
            self.state.lasting_modules.update(sources)  # The function is the initializer.
            return
        PROJECT.check_sources(sources)
        self.sources, self.program = sources, self.programs.setdefault(tuple(sources.items()), Program())
        self.state.is_spoiled |= len(self.programs) > PROGRAMS_MAX
        sys.modules.update(self.program.modules)
        if self.state.resources.is_private:
            return  # The settings were never undone.
        for name, before, after in self.program.changes:
            get, put = self.state.settings[name]
            put(merged(get(), before, after))

    @contextlib.contextmanager
    def owned_by(self, owner: Any) -> Iterator[None]:
        """Attributes the changes within this context to a `Program`, to the slot's `State`, or to the task (None)."""
        outer = self.progress.owner
        self.switch(owner)
        try:
            yield
        finally:
            self.switch(outer)

    def switch(self, owner: Any) -> None:
        progress, state = self.progress, self.state
        if owner is progress.owner:
            return
        try:
            now = state.read(), state.resources.read()
            if progress.owner is not None:
                self.keep(progress.owner, progress.before, now)
            progress.owner, progress.before = owner, now
        except Exception:  # User code may have broken anything. A new process repeats the import.
            progress.owner, state.is_spoiled = None, True

    def keep(self, owner: Any, before: Any, after: Any) -> None:
        state, is_main = self.state, threading.current_thread() is threading.main_thread()
        state.resources.keep({name: found - before[1].get(name, found) for name, found in after[1].items()})
        for name, new in after[0].items():
            old = before[0][name]
            if old == new or not is_main and name in PER_THREAD:
                continue
            if name == "handlers":
                state.libraries.keep_handlers(merged({}, old, new))
            # Only settings can be applied again. A program's seeds must not fix the numbers of other clients.
            if owner is state or name not in state.settings and name != "seeds":
                state.save(name, merged(state.saved[name], old, new))
            elif name in state.settings:
                owner.changes.append((name, old, new))
