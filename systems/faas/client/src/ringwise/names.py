"""Finds the names of the project's definitions, and pickles definitions by these names."""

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
from .generators import NamedModule
from .inner_imports import FILES_MAX
from .manifest import PROJECT
from .pickler import Pickler, module_of
from .unchanged import CONSTANT

# A function is looked for beneath at most this many decorators.
WRAPPERS_MAX = 16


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


def is_importable(name: Any) -> bool:
    # A module that submits tasks while it is being imported would submit them again on the worker.
    spec = getattr(sys.modules.get(name), "__spec__", None) if name in PROJECT.latest.hashes else None
    return spec is not None and not getattr(spec, "_initializing", False)


def name_of(value: Any) -> tuple[str, str] | None:
    """Returns the project module that has this definition, and the path of attributes that leads to it."""
    if type(value) is Variable:
        return value.module, value.name
    module = module_of(value)
    if not is_importable(module):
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


def home_of(value: Any) -> str:
    """Returns the project module whose variables are the globals of this function, or ""."""
    name: str = value.__globals__.get("__name__", "") if type(value) is types.FunctionType else ""
    return name if is_importable(name) and vars(sys.modules[name]) is value.__globals__ else ""


def with_variables(pickler: Pickler, value: Any, refer: Callable[[Variable], Any]) -> Any:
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
        if (name := name_of(value)) is None:
            return None
        self.modules.add(name[0])
        return _reference(*name).parts

    def __call__(self, pickler: Pickler, value: Any) -> Any:
        if reference := self.refer(value):
            return reference
        if not (home := home_of(value)):
            return with_variables(pickler, value, self.refer)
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


def imported_variables(pickler: Pickler) -> list[Variable]:
    """Returns the variables that the copied functions have imported from the project."""
    defaults = [
        (function.__globals__, name)
        for function in pickler.functions
        for each in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        for name in _aliases(function.__globals__, each)
    ]
    return [found for each in pickler.variables + defaults if (found := _variable(*each))]


def uses_project(pickler: Pickler) -> bool:
    """Whether a pickler has copied anything of the project."""
    return bool(PROJECT.latest.hashes and (any(map(is_importable, pickler.modules)) or imported_variables(pickler)))
