"""Sends the source of local modules that a function imports inside its body. Those imports run only on the worker.

A module is local if it is not installed, and is under the script's directory or the current directory.
"""

from __future__ import annotations

import dis
import functools
import importlib.util
import re
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from .kinds import UNSHOWN, finisher
from .modules import is_under, roots
from .unchanged import names

# The number of files whose source is cached, so that each `submit` need not read and compile them again.
FILES_MAX = 2000
_IMPORTERS = {"import_module", "__import__"}


def sources_of(functions: Iterable[types.FunctionType]) -> dict[str, tuple[str, str]]:
    """Returns the path and source of every local module that these functions import, directly or indirectly."""
    sources: dict[str, tuple[str, str]] = {}
    seen = {"__main__"}
    todo: list[str] = []
    for function in functions:
        todo += _imported(function.__code__, function.__globals__.get("__package__") or "")
    while todo:
        name = todo.pop()
        if name in seen:
            continue
        seen.add(name)
        for finder in sys.meta_path:  # Within a task, pass on the modules that were sent with it.
            if name in getattr(finder, "ringwise_sources", ()):
                sources.update(vars(type(finder))["ringwise_sources"])
        for module, file in _files(name):
            try:
                status = file.stat()
                text, imported = _read(str(file), status.st_mtime_ns, status.st_size)
            except (OSError, SyntaxError, ValueError):  # A package may have files that cannot be imported.
                continue
            sources[module] = str(file), text
            todo += imported
            folder = file.parent.parent if file.name == "__init__.py" else file.parent
            while "." in module:  # A namespace package needs an empty __init__.py on the worker.
                module = module.rpartition(".")[0]
                sources.setdefault(module, (str(folder / "__init__.py"), ""))
                folder = folder.parent
    return dict(sorted(sources.items()))  # Sorted, so that every run produces the same pickle.


def mentioned(functions: Iterable[types.FunctionType], sources: dict[str, tuple[str, str]]) -> set[str]:
    """Returns the modules among `sources` whose names occur in these functions, or in another such module."""
    texts = [f"{names(each.__code__)} {each.__code__.co_consts}" for each in functions]
    found: set[str] = set()
    while texts:
        words = set(re.findall(r"\w+", " ".join(texts)))
        if words & _IMPORTERS:  # The name may be computed.
            return set(sources)
        added = {name for name in sources.keys() - found if name.rpartition(".")[2] in words}
        found |= added
        texts = [sources[name][1] for name in added]
    return found


def imported_by_string(functions: Iterable[types.FunctionType]) -> set[str]:
    """Returns the string constants of the functions that call `import_module`. They may name modules."""
    codes = (each.__code__ for each in functions if names(each.__code__) & _IMPORTERS)
    return {constant for code in codes for constant in code.co_consts if type(constant) is str}


@functools.lru_cache(FILES_MAX)
def _imported(code: types.CodeType, package: str) -> set[str]:
    """Returns the top-level modules that the code imports.

    Disassembly is slow, so the code is disassembled only if it contains an import opcode.
    """
    inner = [constant for constant in code.co_consts if isinstance(constant, types.CodeType)]
    found = set().union(*(_imported(each, package) for each in inner))
    if dis.opmap["IMPORT_NAME"] in code.co_code[::2]:
        level = 0
        for step in dis.get_instructions(code):
            if step.opname.startswith("LOAD_") and type(step.argval) is int:
                level = step.argval  # The last integer before an import is its number of leading dots.
            elif step.opname == "IMPORT_NAME":
                found.add((package if level else step.argval).partition(".")[0])
    return found - {""}


@functools.lru_cache(FILES_MAX)
def _read(file: str, _changed_ns: int, _size: int) -> tuple[str, set[str]]:
    """Returns a file's source and the modules that it imports.

    Relative imports are omitted, because the whole package that contains the file is sent anyway.
    """
    text = importlib.util.decode_source(Path(file).read_bytes())
    return text, _imported(compile(text, file, "exec"), "")


def _files(name: str) -> Iterator[tuple[str, Path]]:
    """Yields a module and all its submodules, with their files. Skips installed, built-in and compiled modules."""
    try:
        spec = importlib.util.find_spec(name)
    except ValueError:  # The program created this module dynamically.
        return
    if spec is None:
        return
    if spec.submodule_search_locations is None:
        if spec.has_location and spec.origin and spec.origin.endswith(".py") and is_under(spec.origin, roots()):
            yield name, Path(spec.origin)
        return
    for folder in map(Path, spec.submodule_search_locations):
        if is_under(str(folder / "__init__.py"), roots()):
            for each in sorted(folder.rglob("*.py")):
                parts = each.relative_to(folder).with_suffix("").parts
                yield ".".join((name, *(parts[:-1] if parts[-1] == "__init__" else parts))), each


def with_sources(function: Callable[..., Any], sources: dict[str, tuple[str, str]]) -> Callable[..., Any]:
    """Wraps the function so that it can import these modules. The worker restores `sys.meta_path` afterwards."""
    imported: dict[str, types.ModuleType] = {}
    finish = finisher()

    def call(*args: Any, **kwargs: Any) -> Any:
        import importlib.abc
        import importlib.util
        import sys

        class Finder(importlib.abc.MetaPathFinder, importlib.abc.ExecutionLoader):
            modules = ringwise_sources = sources

            def find_spec(self, name: str, *_: Any) -> Any:
                return importlib.util.spec_from_loader(name, self) if name in sources else None

            def is_package(self, name: str) -> bool:
                return sources[name][0].endswith("__init__.py")

            def get_filename(self, name: str) -> str:
                return sources[name][0]

            def get_source(self, name: str) -> str:
                return sources[name][1]

        sys.meta_path.insert(0, Finder())
        sys.modules.update(imported)
        if resume := getattr(sys, "_ringwise_resume", None):  # The worker restores what these modules have set up.
            resume(sources)
        try:
            return finish(function(*args, **kwargs))
        finally:
            imported.update({name: sys.modules[name] for name in sources if name in sys.modules})

    call.__code__ = call.__code__.replace(co_filename=UNSHOWN)
    return call
