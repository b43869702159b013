"""Pickles the project's definitions both by name and by value, so that each worker can choose.

The client cannot know which worker will run a task. A worker that has the same modules imports them, as a process pool
does. Any other worker loads the copies. See project.py of the worker.

A function is pickled twice as a whole. Arguments may be large, so they are pickled once, and refer to a `Table` of the
definitions that they use. Only that table is pickled twice.
"""

from __future__ import annotations

import functools
import operator
import pickle
import time
from collections.abc import Callable, Iterable
from typing import Any

from . import data, variables
from .futures import TaskFuture
from .inner_imports import imported_by_string, mentioned
from .manifest import PROJECT
from .modules import is_installed
from .names import Form, Names, Reduced, Variable, home_of, name_of, with_variables
from .pickler import Pickler, module_of

# After arguments could not be copied, the next attempt is made this much later, because failing is slow.
FAILURE_SECONDS = 0.1
# Each cache of this module holds at most this many pickles, of at most this size.
CACHED_MAX, CACHED_BYTES_MAX = 256, 64 << 10

# Why definitions cannot be copied, by their names. Finding that out is slow.
_uncopyable: dict[object, str] = {}
_failures: dict[object, tuple[str, float]] = {}
_openings: dict[object, bytes] = {}


def why_uncopyable(form: Form, explain: Callable[[], str]) -> str:
    """Returns and remembers the reason why the definitions that `form` names cannot be pickled by value."""
    reason = _uncopyable.get(form.code) or explain()
    if len(_uncopyable) < CACHED_MAX and len(form.code) <= CACHED_BYTES_MAX:
        _uncopyable[form.code] = reason
    return reason


def either(
    by_name: Form,
    by_value: Form | str,
    pickler: Pickler | None,
    sources: dict[str, tuple[str, str]],
    entries: Iterable[Any] = (),
) -> Reduced:
    """Returns a placeholder that is unpickled from the form that the worker chooses.

    `by_value` may be the reason why there is no such form. Otherwise `pickler` has made it, from the `entries` of a
    table or from a function. `sources` has the modules that are sent as source.
    """
    if isinstance(by_value, str):
        # The word "cloudpickle" makes the worker use that library for results.
        fallback, copied, reason = by_name, set(), f"cloudpickle cannot copy the code: {by_value}"
    else:
        fallback, copied, reason = by_value, by_value.modules & PROJECT.latest.hashes.keys(), ""
    classes = {module_of(each) for each in pickler.definitions if isinstance(each, type)} if pickler else set()
    functions = pickler.functions if pickler else []
    needed = imported_by_string(functions) & PROJECT.latest.hashes.keys()
    needed.update(mentioned(functions, sources) if sources else ())
    values = variables.offer(pickler, entries) if pickler else None
    modules = (" ".join(sorted(each)) for each in (by_name.modules, copied, classes, sources, needed))
    choose = Reduced(getattr, Reduced(__import__, "sys"), "_ringwise_choose", operator.itemgetter(0))
    return Reduced(Reduced(choose, (fallback.loader(), by_name.loader(), values, reason, *modules)))


class Table:
    """The project's definitions among a call's arguments. It is unpickled as a list of them."""

    def __init__(self) -> None:
        self.entries: list[Any] = []
        self.paths: list[Any] = []  # The `name_of` of each entry.
        self.numbers: dict[int, int] = {}
        self.by_value: Form | str | None = None
        self.pickler: Pickler | None = None

    def refer(self, value: Any, name: tuple[str, str] | None = None) -> Any:
        """Reduces a definition to its place in the table. Returns None if it comes too late to be added."""
        key = id(value.value if type(value) is Variable else value)
        if key not in self.numbers:
            if self.by_value:
                return None
            self.numbers[key] = len(self.entries)
            self.entries.append(value)
            self.paths.append(name or name_of(value))
        return operator.getitem, (self, self.numbers[key])

    def __call__(self, pickler: Pickler, value: Any) -> Any:
        is_copied = not is_installed(name[0]) if (name := name_of(value)) else home_of(value)
        return is_copied and self.refer(value, name) or with_variables(pickler, value, self.refer)

    def __reduce__(self) -> tuple[Any, ...]:
        if self.by_value is None:
            return data.placeholder(self)
        names = Names()
        entries = [Reduced(it[0], *it[1]) if (it := names.refer(each)) else each for each in self.entries]
        code, buffers, _ = data.dumps_with_buffers(entries, names)
        return either(Form(code, buffers, names.modules, []), self.by_value, self.pickler, {}, self.entries).parts

    def close(self) -> bytes:
        """Pickles the entries. Returns opcodes that push a function, which loads arguments that refer to the table.

        Returns nothing if the entries are large or if one has no name.
        """
        paths = tuple(self.paths)
        reason, until = _failures.get(paths, ("", 0.0))
        copy: Form | str = reason
        if time.monotonic() >= until:
            try:
                code, buffers, self.pickler = data.dumps_with_buffers(self.entries)
                copy = Form(code, buffers, self.pickler.modules, [])
            except Exception as error:  # noqa: BLE001 (pickling can run arbitrary code)
                copy = repr(error)
                if all(paths):
                    _remember(_failures, paths, (copy, time.monotonic() + FAILURE_SECONDS))
        self.by_value = copy
        if not all(paths) or isinstance(copy, Form) and (copy.buffers or len(copy.code) > CACHED_BYTES_MAX):
            return b""
        key = paths, copy if isinstance(copy, str) else copy.code
        if not (opening := _openings.get(key)):
            # Protocol 3 has no frames, so further opcodes can replace the final STOP.
            opening = pickle.dumps(functools.partial(pickle.loads, buffers=[self]), 3)[:-1]
            _remember(_openings, key, opening)
        return opening


def _remember(cache: dict[object, Any], key: object, value: Any) -> None:
    if len(cache) >= CACHED_MAX:
        cache.clear()
    cache[key] = value


def dumps_arguments(value: Any, inputs: list[TaskFuture[Any]]) -> tuple[bytes, list[Any]]:
    """Like `data.dumps`, but lets the worker choose the form of the project's definitions."""
    if not PROJECT.latest.hashes:
        return data.dumps(value, inputs)
    table = Table()
    payload, buffers, _ = data.dumps_with_buffers(value, table)
    if table.entries and (opening := table.close()) and len(buffers) == 1 and len(payload) < data.DATA_BYTES_MIN:
        argument = pickle.BINBYTES + len(payload).to_bytes(4, "little") + payload
        return opening + argument + pickle.TUPLE1 + pickle.REDUCE + pickle.STOP, []
    return data.divide(value, payload, buffers, inputs, table if table.entries else None)
