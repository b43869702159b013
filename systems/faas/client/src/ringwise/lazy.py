"""Pickles what newer versions of Python evaluate lazily: annotations, `type` aliases and lazy imports.

cloudpickle omits the annotations of a class unless they have been evaluated, and fails for the others.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
import types
import typing
from typing import Any

from .modules import cloudpickle

ALIAS: Any = getattr(typing, "TypeAliasType", None)
_LAZY_IMPORT: Any = getattr(types, "LazyImportType", None)


def annotations_of(definition: Any) -> dict[str, Any] | None:
    """Evaluates lazy annotations, if there are any. A name that only type checkers import stays a forward reference."""
    if sys.version_info >= (3, 14) and definition.__annotate__ is not None:
        import annotationlib

        return dict(annotationlib.get_annotations(definition, format=annotationlib.Format.FORWARDREF))
    return None


def evaluated(function: types.FunctionType) -> types.FunctionType:
    """Performs the lazy imports that a function uses, and returns it or a copy with evaluated annotations."""
    scope = function.__globals__
    if _LAZY_IMPORT:
        names = cloudpickle.cloudpickle._extract_code_globals(function.__code__)
        for name in names:
            if type(scope.get(name)) is _LAZY_IMPORT:
                scope[name] = scope[name].resolve()
        # Resolving `lazy import a.b` imports only `a`, and cloudpickle tells the worker only of imported submodules.
        for module in list(vars(sys)["lazy_modules"]):
            package = module.partition(".")[0]
            if package in names and type(scope.get(package)) is types.ModuleType:
                with contextlib.suppress(ImportError):  # The name may be that of an attribute.
                    importlib.import_module(module)
    if (annotations := annotations_of(function)) is None:
        return function
    copy = types.FunctionType(function.__code__, scope, None, function.__defaults__, function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__kwdefaults__", "__dict__"):
        setattr(copy, name, getattr(function, name))
    copy.__annotations__ = annotations
    return copy


def reduce_forward_reference(reference: Any) -> Any:
    """Leaves out the reference's scope, which holds all variables of the script."""
    return functools.partial(typing.ForwardRef, module=reference.__forward_module__), (reference.__forward_arg__,)


def reduce_alias(alias: Any) -> Any:
    """Reduces a `type` alias by value. The value is set afterwards, because it may contain the alias."""
    if alias.__type_params__:
        return functools.partial(ALIAS, type_params=alias.__type_params__), (alias.__name__, alias.__value__)

    # These closures are pickled by value, so workers do not need ringwise installed.
    def make(name: str, module: str, box: list[Any]) -> Any:
        scope = {"__name__": module, "_box": box}
        exec(f"type {name} = _box[0]", scope)  # noqa: S102 (only the statement creates an alias with a lazy value)
        return scope[name]

    def fill(_alias: Any, state: tuple[list[Any], Any]) -> None:
        state[0].append(state[1])

    box: list[Any] = []
    return make, (alias.__name__, alias.__module__, box), (box, alias.__value__), None, None, fill
