"""Sends functions to the service. Small functions are registered once, and the others are sent with each call.

A function is sent with each call if its variables hold large data or futures, which are then treated like arguments.
Once a program has registered a hundred functions, each further function is also sent with each call. This limit exists
because a function counts as new whenever its variables change. Without the limit, a loop that changes a variable would
register another function on every iteration.
"""

from __future__ import annotations

import functools
import os
import pickle
import threading
from collections.abc import Callable
from typing import Any, NamedTuple

from .data import DATA_BYTES_MIN, Data, DataStore
from .forms import Forms
from .futures import TaskFuture
from .kinds import UNSHOWN, finisher
from .manifest import PROJECT
from .pickler import dumps
from .pickling import PickledCall, PickledFunction
from .unchanged import is_same, used_by
from .uncopyable import Probes

REGISTERED_MAX = 100
# The service allows 1024 bytes, and a character has at most four.
QUALIFIED_NAME_MAX = 256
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


@functools.lru_cache(1)
def _caller_code() -> bytes:
    return dumps(_caller())


def qualified_name(function: Any) -> str:
    """Returns the name by which the service tells functions apart when it counts their limits."""
    while isinstance(function, functools.partial):
        function = function.func
    named = function if hasattr(function, "__qualname__") else type(function)
    module = getattr(named, "__module__", None)
    # The name of a script's file is the same in a task, and on the other machines that run the script.
    if module == "__main__" and (file := getattr(named, "__globals__", {}).get("__file__")):
        module = os.path.splitext(os.path.basename(file))[0]
    return f"{module}:{named.__qualname__}"[-QUALIFIED_NAME_MAX:].encode("utf-8", "replace").decode()


class Prepared(NamedTuple):
    """A function that can be called on workers."""

    registered: PickledFunction
    parts: tuple[Data | TaskFuture[Any], ...] = ()
    """The data that is sent with each call: the function's pickle, and its buffers and futures."""
    uncopyable: str = ""
    """Why the function runs only on workers that can import it."""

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
        self.probes = Probes()
        self.lock = threading.Lock()
        self.registered: dict[bytes, PickledFunction] = {}
        self.last: tuple[list[Any], Prepared | None] = ([], None)
        # The prepared functions by the digest of `Forms.identity`. Only the latest one with `parts` is kept.
        self.known: dict[bytes, Prepared] = {}
        self.last_large: dict[bytes, Prepared] = {}

    def prepare(
        self, function: Callable[..., Any], settings: dict[str, Any] | None = None, prefix: bytes = b""
    ) -> Prepared:
        """Pickles the function, unless it is unchanged since the last call. `prefix` is put before the pickle."""
        settings = {**(settings or {}), "qualified_name": qualified_name(function)}
        manifest = PROJECT.manifest()
        if used := used_by(function):
            used.append(manifest.prefix)
        last_used, last = self.last
        if used and last and is_same(used, last_used) and last.registered.settings == settings:
            return last
        name = str(getattr(function, "__name__", type(function).__name__))
        forms = Forms(function, f"the function {name}")
        manifest = PROJECT.latest  # The function's imports may have extended it.
        key = PickledFunction(name, manifest.digest + forms.identity, settings).digest if forms.identity else b""
        prepared = self.known.get(key) or self.last_large.get(key)
        if prepared is None:
            prepared = self._register(forms, name, settings, prefix + manifest.prefix)
            if key and prepared.parts:
                self.last_large = {key: prepared}
            elif key:
                self.known[key] = prepared
        # Do not cache a function that has source files attached, because they may change.
        self.last = ([] if forms.sources else used or [], prepared)
        return prepared

    def _register(self, forms: Forms, name: str, settings: dict[str, Any] | None, prefix: bytes) -> Prepared:
        parts: tuple[Data | TaskFuture[Any], ...] = ()
        is_large = forms.identity is None or len(forms.identity) >= DATA_BYTES_MIN
        if is_large or len(self.registered) >= REGISTERED_MAX:
            code, buffers = forms.dumps(lists_generators=True)
            parts = tuple(part if type(part) is TaskFuture else self.store.add(part)[0] for part in (code, *buffers))
            code = _caller_code()
        else:
            code = forms.dumps_whole()
        pickled = PickledFunction(name, prefix + code, settings)
        reason = forms.copy if isinstance(forms.copy, str) else ""
        with self.lock:
            return Prepared(self.registered.setdefault(pickled.digest, pickled), parts, reason)
