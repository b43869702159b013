"""Prints the public names of the Python client and their parameters, as JSON. The client must be on PYTHONPATH."""

import inspect
import json
import re

import ringwise

SPECIAL_METHODS = ("__init__", "__call__", "__enter__", "__reduce__")
MARKS = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}


def parameters(function):
    """Returns a string with one word for each parameter.

    The word is `name/` for a positional-only parameter, `:name` for a keyword-only parameter, and otherwise `name`. It
    ends with `=` if the parameter has a default. The words for `*args` and `**kwargs` are `*` and `**`.
    """
    words = []
    for each in inspect.signature(function).parameters.values():
        name = {each.POSITIONAL_ONLY: f"{each.name}/", each.KEYWORD_ONLY: f":{each.name}"}.get(each.kind, each.name)
        words.append(MARKS.get(each.kind) or name + ("" if each.default is each.empty else "="))
    return " ".join(words)


def members(name, cls):
    """Yields the base classes, methods and attributes of a class, each with its parameters or None."""
    for base in reversed(cls.__mro__[:-1]):
        is_ours = base.__module__.startswith("ringwise")
        if base is not cls and (not is_ours or base.__name__ in ringwise.__all__):
            yield f"{name}({base.__name__})", None
        if is_ours:
            attributes = re.findall(r"\bself\.([a-z]\w*)(?:: [^=\n]+)? = ", inspect.getsource(base))
            yield from ((f"{name}.{attribute}", None) for attribute in attributes)
        for member, value in vars(base).items() if base.__module__ != "builtins" else ():
            if not member.startswith("_") or member in SPECIAL_METHODS:
                yield f"{name}.{member}", parameters(value) if inspect.isfunction(value) else None


def interface():
    found = {}
    for name in ringwise.__all__:
        value = getattr(ringwise, name)
        found[name] = parameters(value) if inspect.isfunction(value) else None
        if inspect.isclass(value):
            found.update(members(name, value))
    return found


print(json.dumps(interface(), indent=1))
