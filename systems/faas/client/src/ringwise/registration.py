"""Sends functions to the service. Small functions are registered once, and the others are sent with each call.

A function is sent with each call if its variables hold large data or futures, which are then treated like arguments.
Once a program has registered a hundred functions, each further function is also sent with each call. This limit exists
because a function counts as new whenever its variables change. Without the limit, a loop that changes a variable would
register another function on every iteration.
"""

from __future__ import annotations

import pickle
import threading
from collections.abc import Callable
from typing import Any, NamedTuple

from .data import DATA_BYTES_MIN, Data, DataStore, dumps_with_buffers
from .futures import TaskFuture
from .inner_imports import sources_of, with_sources
from .kinds import UNSHOWN, finisher
from .pickler import dumps
from .pickling import PickledCall, PickledFunction, guarded
from .unchanged import is_same, used_by

REGISTERED_MAX = 100
# When a function is sent with each call, the slot (the worker process that runs it) keeps the states of the function's
# random number generators between calls. A slot keeps these states for at most this many functions.
GENERATOR_STATES_MAX = 100


def _caller() -> Callable[..., Any]:
    """Returns the stub that is registered in place of a function that is sent with each call.

    The stub is a closure, which is pickled by value, so workers do not need ringwise installed.
    """

    # The function is unpickled for each call, which resets its random number generators. Their states are saved here,
    # so that the next call does not draw the same numbers again.
    states: dict[bytes, list[Any]] = {}
    finish = finisher()

    def call(parts: tuple[Any, ...], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        import hashlib
        import pickle

        # Large parts arrive as read-only views, so unwrap them to get the writable memory.
        code, *buffers = (part.obj if type(part) is memoryview else part for part in parts)
        function = pickle.loads(code, buffers=buffers)
        if type(function) is not tuple:
            return function(*args, **kwargs)
        function, generators = function
        generators = [getattr(each, "bit_generator", each) for each in generators]
        key = hashlib.sha256(code).digest()
        for each, state in zip(generators, states.pop(key, ())):
            each.__setstate__(state)
        try:
            return finish(function(*args, **kwargs))
        finally:
            states[key] = [each.__getstate__() for each in generators]
            if len(states) > GENERATOR_STATES_MAX:
                del states[next(iter(states))]

    call.__code__ = call.__code__.replace(co_filename=UNSHOWN)
    return call


class Prepared(NamedTuple):
    """A function that can be called on workers."""

    registered: PickledFunction
    parts: tuple[Data | TaskFuture[Any], ...] = ()
    """The data that is sent with each call: the function's pickle, and its buffers and futures."""

    def call(self, args: tuple[Any, ...], kwargs: dict[str, Any], store: DataStore) -> PickledCall:
        """Pickles a call of this function with these arguments."""
        if self.parts:
            parts = (pickle.PickleBuffer(part.content) if isinstance(part, Data) else part for part in self.parts)
            args, kwargs = (tuple(parts), args, kwargs), {}
        return PickledCall(args, kwargs, store)


class Functions:
    """The functions that a client has called."""

    def __init__(self, store: DataStore) -> None:
        self.store = store
        self.lock = threading.Lock()
        self.registered: dict[bytes, PickledFunction] = {}
        self.last: tuple[list[Any], Prepared | None] = ([], None)

    def prepare(
        self, function: Callable[..., Any], settings: dict[str, Any] | None = None, prefix: bytes = b""
    ) -> Prepared:
        """Pickles the function, unless it is unchanged since the last call. `prefix` is put before the pickle."""
        used = used_by(function)
        last_used, last = self.last
        if used and last and is_same(used, last_used) and last.registered.settings == (settings or {}):
            return last
        name = str(getattr(function, "__name__", type(function).__name__))
        code, buffers, pickler = guarded(dumps_with_buffers, function, f"the function {name}")
        sources = sources_of(pickler.functions)
        if sources:
            function = with_sources(function, sources)
            code, buffers, _ = guarded(dumps_with_buffers, function, f"the function {name}")
        pickled = PickledFunction(name, code, settings)
        is_one_too_many = len(self.registered) >= REGISTERED_MAX and pickled.digest not in self.registered
        if (buffers or len(code) >= DATA_BYTES_MIN or is_one_too_many) and self.store.is_supported():
            if pickler.generators:
                code, buffers, _ = guarded(dumps_with_buffers, (function, pickler.generators), f"the function {name}")
            parts = tuple(part if type(part) is TaskFuture else self.store.add(part)[0] for part in (code, *buffers))
            pickled = PickledFunction(name, dumps(_caller()), settings)
        else:
            parts = ()
            if buffers:
                pickled = PickledFunction(name, guarded(dumps, function, f"the function {name}"), settings)
        with self.lock:
            if pickled.digest not in self.registered:
                pickled.code = prefix + pickled.code
            prepared = Prepared(self.registered.setdefault(pickled.digest, pickled), parts)
            # Do not cache a function that has source files attached, because they may change.
            self.last = ([] if sources else used or [], prepared)
        return prepared
