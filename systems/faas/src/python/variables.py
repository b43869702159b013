"""Gives the modules that a task imports by name the values that their variables have in the client.

The client sends each variable that a copy of the function would contain. It cannot know which of them the program has
changed, so the slot compares them with its own. An equal variable is left alone, and keeps its identity.
"""

from __future__ import annotations

import contextlib
import enum
import gc
import importlib
import logging
import pathlib
import random
import re
import sys
import types
from collections.abc import Iterator
from operator import attrgetter
from typing import Any, Callable, Tuple

# A value is not compared if it has more parts or bytes than this, or is nested more deeply. The client's value is used.
PARTS_MAX, BYTES_MAX, DEPTH_MAX = 5000, 1 << 16, 24
OFFERS_MAX = 16  # A function keeps the variables of this many kinds of arguments.
ABSENT, INCOMPARABLE = object(), object()
CONSTANTS = {int, str, bytes, bool, type(None)}
SINGLETONS = type, types.ModuleType, enum.Enum, logging.Logger
HOOKS = "__reduce_ex__", "__reduce__", "__getstate__", "__getattr__", "__getattribute__", "__iter__"
DEFAULTS = "__defaults__", "__kwdefaults__"

Place = Tuple[Any, str]  # A module, class or function, and the name of one of its variables.


def outline(value: Any, objects: dict[int, Any] | None = None) -> Any:
    """Returns a comparable snapshot of a value, and adds its mutable parts to `objects` by their IDs.

    Unlike pickling or `==`, this does not evaluate a lazy object, such as a database query.
    """
    budget = iter(range(PARTS_MAX))

    def visit(part: Any, parents: tuple[int, ...]) -> Any:
        kind = type(part)
        if next(budget, None) is None or len(parents) > DEPTH_MAX:
            raise OverflowError
        if kind in CONSTANTS or kind is types.CodeType:
            return kind, part
        if kind is float:
            return part.hex()
        if issubclass(kind, SINGLETONS) or part is ABSENT:
            return id(part)
        if id(part) in parents:
            return parents.index(id(part))
        if objects is not None and kind not in (tuple, frozenset) and not callable(part):
            objects[id(part)] = part
        inner = [visit(each, (*parents, id(part))) for each in parts_of(part)]
        return kind, frozenset(inner) if kind in (set, frozenset) else tuple(inner)

    try:
        return visit(value, ())
    except Exception:
        return INCOMPARABLE


def parts_of(value: Any) -> Any:
    """Returns the objects that make up a value, without calling any of its `HOOKS` that is written in Python."""
    kind = type(value)
    if kind in (list, tuple, set, frozenset):
        return value
    if kind is dict:
        return (each for item in value.items() for each in item)
    if kind is types.FunctionType:  # The variables of a named function are compared separately.
        return [value.__code__, members(value) if "<" in value.__qualname__ else None]
    if issubclass(kind, random.Random):
        return [random.Random.getstate(value)]
    if issubclass(kind, pathlib.PurePath):  # Its attributes are caches.
        return [str(value)]
    if any(type(vars(base).get(name)) is types.FunctionType for base in kind.__mro__[:-1] for name in HOOKS):
        compiled = [base for base in kind.__mro__ if type(vars(base).get("__new__")) is types.BuiltinFunctionType]
        if compiled[0].__module__ not in ("builtins", "collections"):
            raise TypeError("the state of an extension type is not visible")
    else:
        if kind.__module__.startswith("numpy") and getattr(value, "nbytes", 0) > BYTES_MAX:
            raise OverflowError
        with contextlib.suppress(TypeError):
            reduced = value.__reduce_ex__(4)
            return [reduced] if type(reduced) is str else [*reduced[1:3], *(list(each or ()) for each in reduced[3:5])]
    with contextlib.suppress(AttributeError):
        object.__getattribute__(value, "__dict__")  # Python creates the dict on demand, which changes the referents.
    items = [dict(dict.items(value))] if issubclass(kind, dict) else []
    if issubclass(kind, (int, float, str, bytes)) or kind is re.Pattern:
        items.append({"text": repr(value)})
    return [*items, *gc.get_referents(value)]


def cells(owner: Any) -> dict[str, Any]:
    is_function = type(owner) is types.FunctionType
    return dict(zip(owner.__code__.co_freevars, owner.__closure__ or ())) if is_function else {}


def members(owner: Any) -> Any:
    if type(owner) is not types.FunctionType:
        return vars(owner)
    found = {**vars(owner), **{name: getattr(owner, name) for name in DEFAULTS}}
    for name, cell in cells(owner).items():
        with contextlib.suppress(ValueError):  # The cell is empty.
            found[name] = cell.cell_contents
    return found


def get(place: Place) -> Any:
    return members(place[0]).get(place[1], ABSENT)


def swap(place: Place, value: Any) -> Any:
    """Sets or deletes a variable, and returns its former value."""
    owner, name = place
    former = get(place)
    if name in cells(owner):
        owner, name = cells(owner)[name], "cell_contents"
    base: Any = type if isinstance(owner, type) else object
    if value is not ABSENT:
        base.__setattr__(owner, name, value)
    elif former is not ABSENT:
        base.__delattr__(owner, name)
    return former


def places_of(module: Any) -> Iterator[Place]:
    """Yields the variables of a module, and those of the classes and functions that it defines."""
    owners = [module] if issubclass(type(module), types.ModuleType) else []
    seen = set()
    for owner in owners:
        for name, value in list(members(owner).items()):
            is_definition = issubclass(type(value), (type, types.FunctionType))
            if is_definition and id(value) not in seen and value.__module__ == module.__name__:
                seen.add(id(value))
                owners.append(value)
            if is_definition or name in DEFAULTS or name[:2] != "__" and not hasattr(type(value), "__get__"):
                yield owner, name


def resolve(module: str, path: str) -> Any:
    found = importlib.import_module(module)
    return attrgetter(path)(found) if path else found


class Variable:
    """One value of the client, with all the places that refer to it there."""

    def __init__(self, places: list[tuple[str, str, str]], value: Any, digest: bytes, is_proxy: bool) -> None:
        self.places = [(resolve(module, path), name) for module, path, name in places if module in sys.modules]
        self.value, self.digest, self.is_proxy = value, digest, is_proxy
        self.objects: dict[int, Any] = {}
        self.outline = outline(value, self.objects)

    def equals(self, other: Any) -> bool:
        return other is not INCOMPARABLE and bool(other == self.outline)

    def is_present(self) -> bool:
        """Whether all places refer to one object, which is equal to the client's."""
        found = {id(each): each for each in map(get, self.places)}
        return len(found) < 2 and all(each is self.value or self.equals(outline(each)) for each in found.values())


class Offer:
    """The variables that come with one pickle. See variables.py of the client."""

    def __init__(self, definitions: list[tuple[str, str, Any]], variables: list[Any]) -> None:
        self.caches = []
        for module, path, origin in definitions:
            found = resolve(module, path)
            if origin == "cache":
                self.caches.append(found)
            elif origin and origin != (found.__code__.co_name, found.__code__.co_firstlineno):
                raise LookupError(f"the client has replaced {module}.{path}")
        self.variables = [found for each in variables if (found := Variable(*each)).places]
        self.shared = self.variables  # The variables for which the process's values have been right so far.
        self.own: dict[Place, Any] = {}  # The values that apply only to the tasks of this function.

    def values(self, changed: list[Variable]) -> dict[Place, Any]:
        """Returns the values of these variables, and of all others that share an object with them."""
        for one in changed:
            if one.objects:
                changed += [it for it in self.variables if it.objects.keys() & one.objects.keys() and it not in changed]
        return {place: each.value for each in changed for place in each.places}

    def clear_caches(self) -> None:
        for each in self.caches:
            each.cache_clear()


class Variables:
    """Applies offers: for good in a process with an initializer, and otherwise for the duration of a task."""

    def __init__(self) -> None:
        self.is_lasting = False
        self.initial: dict[Place, Any] = {}  # The outline of each variable at the end of its module's import.
        self.settled: dict[Place, Any] = {}  # The same at the end of the outermost import, which may fill registries.
        self.unsettled: list[Any] = []
        self.depth = 0
        self.reserved: set[Place] = set()  # The variables that belong to the process, whatever the client sends.
        self.reserved_modules: set[str] = set()  # The modules that have such variables.
        self.digests: dict[Place, bytes] = {}  # The client's latest value of each variable.
        self.active: list[Offer] = []  # The offers of the running task.
        self.known: dict[bytes, Offer] = {}  # The offers of earlier tasks of the same function.
        self.undo: list[tuple[dict[Place, Any], Place, Any]] = []
        self.users: dict[Place, tuple[Any, bytes]] = {}  # `known` and the digest of each variable's latest user.
        self.cache_users: dict[Any, Any] = {}  # `Offer.own` of the latest user of each `lru_cache`.

    @contextlib.contextmanager
    def importing(self, name: str) -> Iterator[None]:
        """Records the values that the import of a project module produces."""
        used = [] if self.depth else [place for it in self.active for each in it.variables for place in each.places]
        before = {place: outline(get(place)) for place in used}
        self.depth += 1
        try:
            yield
        finally:
            self.depth -= 1
        with contextlib.suppress(Exception):  # A metaclass may raise anything. The client's values are then used.
            self.unsettled.append(sys.modules[name])
            self.initial.update((place, outline(get(place))) for place in places_of(sys.modules[name]))
            while self.unsettled and not self.depth:
                self.settled.update((place, outline(get(place))) for place in places_of(self.unsettled.pop()))
        self.settled.update((place, now) for place in used if (now := outline(get(place))) != before[place])

    def end_initializer(self) -> None:
        """Reserves the variables that the initializer uses or has changed."""
        self.reserved.update(self.digests)
        self.reserved.update(place for place, before in self.settled.items() if outline(get(place)) != before)
        owners = {owner for owner, _ in self.settled}
        self.reserved.update(place for owner in owners for place in places_of(owner) if place not in self.settled)
        self.reserved_modules = {getattr(owner, "__module__", None) or owner.__name__ for owner, _ in self.reserved}
        self.active = []

    def load(self, digest: bytes, is_large: bool, load: Callable[[], Any]) -> Offer:
        if digest not in self.known:
            if is_large or len(self.known) >= OFFERS_MAX:
                self.known.clear()
            self.known[digest] = Offer(*load())
            if not self.is_lasting:
                self.known[digest].clear_caches()
        return self.known[digest]

    def apply(self, offer: Offer) -> None:
        self.active.append(offer)
        if self.is_lasting:
            if changed := [each for each in offer.variables if self.note_change(each)]:
                offer.clear_caches()
                for place, value in offer.values(changed).items():
                    if place not in self.reserved:
                        swap(place, value)
            return
        if changed := [each for each in offer.shared if self.needs_own(each)]:
            offer.own = {**offer.values(changed), **offer.own}
            offer.shared = [each for each in offer.shared if each.places[0] not in offer.own]
        for cache in offer.caches:  # Cached results may depend on the values of another function.
            user = offer.own or None
            if self.cache_users.get(cache) is not user:
                self.cache_users[cache] = user
                cache.cache_clear()
        self.undo += [(offer.own, place, swap(place, value)) for place, value in offer.own.items()]

    def is_initial(self, variable: Variable) -> bool:
        """Whether the client still has the value that the import has produced."""
        if len({id(get(place)) for place in variable.places}) > 1 and type(variable.value) is object:
            return False  # All sentinels look alike.
        return all(variable.equals(self.initial.get(place)) for place in variable.places)

    def needs_own(self, variable: Variable) -> bool:
        """Whether the client or another function has changed a variable. The function's own changes last."""
        function, digest = self.users.get(variable.places[0], (None, b""))
        if function is self.known and digest == variable.digest:
            return False
        untouched = (outline(get(place)) == self.settled.get(place) for place in variable.places)
        if variable.is_present() or self.is_initial(variable) and all(untouched):
            self.users.update(dict.fromkeys(variable.places, (self.known, variable.digest)))
            return False
        return True

    def note_change(self, variable: Variable) -> bool:
        """Records the client's value. Returns whether it is new, and must replace that of the process."""
        before = {self.digests.get(place) for place in variable.places}
        if before == {variable.digest} or variable.is_proxy or self.reserved.issuperset(variable.places):
            return False
        self.digests.update(dict.fromkeys(variable.places, variable.digest))
        is_first = before <= {None, variable.digest}
        return not (is_first and self.is_initial(variable) or variable.is_present())

    def end_task(self) -> None:
        self.active = []
        while self.undo:
            own, place, former = self.undo.pop()
            own[place] = swap(place, former)


VARIABLES = Variables()
