"""Pickles the project's definitions both by name and by value, so that each worker can choose.

The client cannot know which worker will run a task. A worker that has the same modules imports them, as a process pool
does. Any other worker, and a worker of an earlier release, loads the copies. See project.py of the worker.

A function is pickled twice as a whole. Arguments may be large, so they are pickled once, and refer to a `Table` of the
definitions that they use. Only that table is pickled twice.
"""

from __future__ import annotations

import ast
import functools
import importlib
import linecache
import operator
import pickle
import sys
import types
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from . import data
from .futures import TaskFuture
from .generators import NamedModule
from .inner_imports import FILES_MAX
from .manifest import PROJECT
from .modules import is_installed
from .pickler import Pickler, module_of
from .unchanged import CONSTANT

# A function is looked for beneath at most this many decorators.
WRAPPERS_MAX = 16
# Each cache of this module holds at most this many pickles, of at most this size.
CACHED_MAX, CACHED_BYTES_MAX = 256, 64 << 10

# Why definitions cannot be copied, by their names. Finding that out is slow.
_uncopyable: dict[object, str] = {}


class Reduced:
    """A placeholder that is unpickled as `function(*args)`."""

    def __init__(self, function: Any, *args: Any) -> None:
        self.parts = function, args

    def __call__(self) -> None:
        """Lets the placeholder be the function of another one, which `pickle` requires to be callable."""
        raise NotImplementedError

    def __reduce__(self) -> tuple[Any, ...]:
        return self.parts


class Variable(Reduced):
    """A variable that the script has imported from the project. Unless it is pickled by name, it is copied."""

    def __init__(self, module: str, name: str, value: Any) -> None:
        super().__init__(operator.getitem, (value,), 0)
        self.module, self.name, self.value = module, name, value


@functools.lru_cache(FILES_MAX)
def _imports(file: str, package: str) -> dict[str, list[tuple[str, str]]]:
    """Maps the variables that a file's `from` statements assign, including `*`, to their modules and names."""
    found: dict[str, list[tuple[str, str]]] = {}
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError):
        return found
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            base = package.rsplit(".", node.level - 1)[0] if node.level else ""
            module = ".".join(filter(None, (base, node.module)))
            for each in node.names:
                found.setdefault(each.asname or each.name, []).append((module, each.name))
    return found


def _variable(scope: dict[str, Any], name: str) -> Variable | None:
    """Returns the origin of a script's global variable, if the script has imported it from the project."""
    value, hashes = scope[name], PROJECT.latest.hashes
    if type(value) in CONSTANT or issubclass(type(value), (type, types.FunctionType, types.ModuleType)):
        return None
    if str(scope.get("__file__")).endswith(".py"):
        imports = _imports(scope["__file__"], scope.get("__package__") or "")
        origins = imports.get(name, []) + [(module, name) for module, _ in imports.get("*", ())]
    else:  # The statements of a notebook are not available.
        origins = [(module, name) for module in hashes]
    for module, attribute in origins:
        if module in hashes and getattr(sys.modules.get(module), "__dict__", {}).get(attribute) is value:
            return Variable(module, attribute, value)
    return None


def _is_importable(name: Any) -> bool:
    # A module that submits tasks while it is being imported would submit them again on the worker.
    spec = getattr(sys.modules.get(name), "__spec__", None) if name in PROJECT.latest.hashes else None
    return spec is not None and not getattr(spec, "_initializing", False)


def _name(value: Any) -> tuple[str, str] | None:
    """Returns the project module that has this definition, and the path of attributes that leads to it."""
    if type(value) is Variable:
        return value.module, value.name
    module = module_of(value)
    if not _is_importable(module):
        return None
    found, path = sys.modules[module], getattr(value, "__qualname__", "?")
    if found is value:
        return module, ""
    try:
        found = operator.attrgetter(path)(found)
        for _ in range(WRAPPERS_MAX):
            if found is value:
                return module, path
            inner = "__func__" if type(found) is types.MethodType else "__wrapped__"
            found, path = getattr(found, inner), f"{path}.{inner}"
    except AttributeError:
        pass
    return None


def _reference(module: str, path: str) -> Reduced:
    imported = Reduced(importlib.import_module, module)
    return Reduced(operator.attrgetter(path), imported) if path else imported


def _home(value: Any) -> str:
    """Returns the project module whose variables are the globals of this function, or ""."""
    name: str = value.__globals__.get("__name__", "") if type(value) is types.FunctionType else ""
    return name if _is_importable(name) and vars(sys.modules[name]) is value.__globals__ else ""


def _with_variables(pickler: Pickler, value: Any, refer: Callable[[Variable], Any]) -> Any:
    """Reduces a definition as usual, but replaces a function's imported variables with what `refer` reduces them to."""
    reduced = pickler.reduce(value)
    if type(value) is not types.FunctionType or reduced is NotImplemented:
        return reduced
    scope, state = value.__globals__, reduced[2][1]

    def replaced(used: Any, names: Iterable[str]) -> Any:
        variable = next(filter(None, (_variable(scope, name) for name in names)), None)
        return Reduced(it[0], *it[1]) if variable and (it := refer(variable)) else used

    state["__globals__"] = {name: replaced(used, [name]) for name, used in state["__globals__"].items()}
    if defaults := value.__defaults__:
        state["__defaults__"] = tuple(replaced(each, _aliases(scope, each)) for each in defaults)
    if keywords := value.__kwdefaults__:
        state["__kwdefaults__"] = {name: replaced(each, _aliases(scope, each)) for name, each in keywords.items()}
    return reduced


def _aliases(scope: dict[str, Any], value: Any) -> list[str]:
    return [] if type(value) in CONSTANT else [name for name, each in list(scope.items()) if each is value]


class Names:
    """Reduces the project's definitions to their names, and collects their modules."""

    def __init__(self) -> None:
        self.modules: set[str] = set()

    def refer(self, value: Any) -> Any:
        """Reduces a definition to its name. Returns None if it has none."""
        if (name := _name(value)) is None:
            return None
        self.modules.add(name[0])
        return _reference(*name).parts

    def __call__(self, pickler: Pickler, value: Any) -> Any:
        if reference := self.refer(value):
            return reference
        if not (home := _home(value)):
            return _with_variables(pickler, value, self.refer)
        # A closure or lambda has no name. Its code is sent, and runs with the variables of the imported module.
        reduced = pickler.reduce(value)
        if reduced is NotImplemented:
            return reduced
        self.modules.add(home)
        make, (code, _, *rest), state, *others = reduced
        state[1]["__globals__"] = {}
        return (make, (code, Reduced(vars, NamedModule(home)), *rest), state, *others)


class Form(NamedTuple):
    """A pickle with its large buffers and futures, and the project modules that it names or copies."""

    code: bytes
    buffers: list[Any]
    modules: set[str]
    generators: list[Any]

    def loader(self) -> Callable[[], Any]:
        """Returns a picklable function that loads the pickle."""
        code = self.code if len(self.code) < data.DATA_BYTES_MIN else pickle.PickleBuffer(self.code)
        return functools.partial(pickle.loads, code, buffers=data.out_of_band(self.buffers))


def named(value: Any) -> Form | None:
    """Pickles by name. Returns None if the value cannot be pickled."""
    names = Names()
    try:
        code, buffers, pickler = data.dumps_with_buffers(value, names)
    except Exception:  # noqa: BLE001 (pickling by value reports the error)
        return None
    return Form(code, buffers, names.modules, pickler.generators)


def uses_project(pickler: Pickler) -> bool:
    """Whether a pickler has copied anything of the project."""
    if not PROJECT.latest.hashes:
        return False
    if any(map(_is_importable, pickler.modules)):
        return True
    defaults = [
        (function.__globals__, name)
        for function in pickler.functions
        for each in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        for name in _aliases(function.__globals__, each)
    ]
    return any(_variable(*each) for each in pickler.variables + defaults)


def why_uncopyable(form: Form, explain: Callable[[], str]) -> str:
    """Returns and remembers the reason why the definitions that `form` names cannot be pickled by value."""
    reason = _uncopyable.get(form.code) or explain()
    if len(_uncopyable) < CACHED_MAX and len(form.code) <= CACHED_BYTES_MAX:
        _uncopyable[form.code] = reason
    return reason


def either(by_name: Form, by_value: Form | str, imported: Iterable[str] = ()) -> Reduced:
    """Returns a placeholder that is unpickled from the form that the worker chooses.

    `by_value` may be the reason why there is no such form. `imported` lists the modules that are sent as source.
    """
    if isinstance(by_value, str):
        # The word "cloudpickle" makes the worker use that library for results.
        fallback, copied, reason = by_name, set(), f"cloudpickle cannot copy the code: {by_value}"
    else:
        fallback, copied, reason = by_value, by_value.modules & PROJECT.latest.hashes.keys(), ""
    modules = (" ".join(sorted(each)) for each in (by_name.modules, copied, imported))
    choose = Reduced(getattr, Reduced(__import__, "sys"), "_ringwise_choose", operator.itemgetter(0))
    return Reduced(Reduced(choose, (fallback.loader(), by_name.loader(), reason, *modules)))


class Table:
    """The project's definitions among a call's arguments. It is unpickled as a list of them."""

    def __init__(self) -> None:
        self.entries: list[Any] = []
        self.paths: list[Any] = []  # The `_name` of each entry.
        self.numbers: dict[int, int] = {}
        self.by_value: Form | str | None = None

    def refer(self, value: Any, name: tuple[str, str] | None = None) -> Any:
        """Reduces a definition to its place in the table. Returns None if it comes too late to be added."""
        key = id(value.value if type(value) is Variable else value)
        if key not in self.numbers:
            if self.by_value:
                return None
            self.numbers[key] = len(self.entries)
            self.entries.append(value)
            self.paths.append(name or _name(value))
        return operator.getitem, (self, self.numbers[key])

    def __call__(self, pickler: Pickler, value: Any) -> Any:
        is_copied = not is_installed(name[0]) if (name := _name(value)) else _home(value)
        return is_copied and self.refer(value, name) or _with_variables(pickler, value, self.refer)

    def __reduce__(self) -> tuple[Any, ...]:
        if self.by_value is None:
            return data.placeholder(self)
        names = Names()
        entries = [Reduced(it[0], *it[1]) if (it := names.refer(each)) else each for each in self.entries]
        code, buffers, _ = data.dumps_with_buffers(entries, names)
        return either(Form(code, buffers, names.modules, []), self.by_value).parts

    def close(self) -> bytes:
        """Pickles the entries. Returns `_opening` for them, or nothing if they are large or if one has no name."""
        paths = tuple(self.paths)
        by_value: Form | str = _uncopyable.get(paths, "")
        if not by_value:
            try:
                code, buffers, pickler = data.dumps_with_buffers(self.entries)
                by_value = Form(code, buffers, pickler.modules, [])
            except Exception as error:  # noqa: BLE001 (pickling can run arbitrary code)
                by_value = repr(error)
                if all(paths) and len(_uncopyable) < CACHED_MAX:
                    _uncopyable[paths] = by_value
        self.by_value = by_value
        if not all(paths):
            return b""
        if isinstance(by_value, str):
            return _opening(paths, by_value, frozenset())
        is_large = by_value.buffers or len(by_value.code) > CACHED_BYTES_MAX
        return b"" if is_large else _opening(paths, by_value.code, frozenset(by_value.modules))


@functools.lru_cache(CACHED_MAX)
def _opening(paths: tuple[tuple[str, str], ...], copy: bytes | str, copied: frozenset[str]) -> bytes:
    """Returns opcodes that push a function, which loads arguments that refer to a table of these definitions."""
    references = pickle.dumps([_reference(*each) for each in paths], 5)
    by_name = Form(references, [], {module for module, _ in paths}, [])
    table = either(by_name, copy if isinstance(copy, str) else Form(copy, [], set(copied), []))
    # Protocol 3 has no frames, so further opcodes can replace the final STOP.
    return pickle.dumps(functools.partial(pickle.loads, buffers=[table]), 3)[:-1]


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
