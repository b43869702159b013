"""Pickles a function or an initializer in each form that a worker may need. See by_name.py."""

from __future__ import annotations

import functools
import pickle
from collections.abc import Callable
from typing import Any

from . import by_name, names
from .data import DATA_BYTES_MIN, dumps_with_buffers
from .inner_imports import sources_of, with_sources
from .manifest import PROJECT
from .modules import by_value
from .names import Form
from .pickler import Pickler
from .pickling import guarded, pickling_error


class Forms:
    """A function that has been pickled by value, if possible. With `args`, the pickles are of a pair of both.

    The form by name is made only on demand, because an equal `identity` shows that the function is registered already.
    Raises PicklingError if neither form is possible.
    """

    def __init__(self, function: Callable[..., Any], name: str, args: tuple[Any, ...] | None = None) -> None:
        self.name = name
        self.value = self.copied_value = function if args is None else (function, args)
        self.sources: dict[str, tuple[str, str]] = {}
        self.copy: Form | str
        self.pickler: Pickler | None = None
        try:
            with by_value():
                code, buffers, pickler = dumps_with_buffers(self.value)
        except Exception as error:
            explain = functools.partial(pickling_error, self.value, name, error)
            if (named := self._named(self.value)) is None:
                raise explain() from error
            self.copy = by_name.why_uncopyable(named, lambda: str(explain()))
            self.identity = None if named.buffers else named.code
            return
        self.pickler, self.sources = pickler, sources_of(pickler.functions)
        if self.sources:
            PROJECT.include(self.sources)
            function = with_sources(function, self.sources)
            self.copied_value = function if args is None else (function, args)
            code, buffers, _ = guarded(dumps_with_buffers, self.copied_value, name)
        self.copy = Form(code, buffers, pickler.modules, pickler.generators)
        self.identity = None if buffers else code

    def _named(self, value: Any) -> Form | None:
        with by_value():
            form = names.named(value) if PROJECT.latest.hashes else None
        return form if form and (form.modules or self.sources) else None

    def dumps(self, lists_generators: bool = False) -> tuple[bytes, list[Any]]:
        """Returns the pickle for workers, and its large buffers and futures.

        With `lists_generators`, a function that has random number generators is unpickled as a pair of both.
        """
        copy = self.copy
        is_of_project = not self.pickler or self.sources or names.uses_project(self.pickler)
        named = self._named(self.value) if is_of_project else None
        if lists_generators and named and named.generators:
            named = self._named((self.value, named.generators))
        if lists_generators and isinstance(copy, Form) and copy.generators:
            code, buffers, _ = guarded(dumps_with_buffers, (self.copied_value, copy.generators), self.name)
            copy = copy._replace(code=code, buffers=buffers)
        if named is None:
            return copy[:2] if isinstance(copy, Form) else guarded(dumps_with_buffers, self.value, self.name)[:2]
        both = by_name.either(named, copy, self.pickler, self.sources)
        if any(isinstance(each, Form) and (each.buffers or len(each.code) >= DATA_BYTES_MIN) for each in (named, copy)):
            return dumps_with_buffers(both)[:2]
        return pickle.dumps(both, 5), []

    def dumps_whole(self) -> bytes:
        """Returns a pickle that includes its large buffers."""
        code, buffers = self.dumps()
        if buffers:
            whole = names.Reduced(Form(code, buffers, set(), []).loader())
            try:
                code = pickle.dumps(whole, 5)
            except Exception as error:  # A future cannot be included.
                raise pickling_error(self.value, self.name, error) from error
        return code
