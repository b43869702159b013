#!/usr/bin/env python3
"""Checks that the Python client still has every public name of a release, and accepts every call that the release accepted.

python_client.py                    checks the client in this tree
python_client.py --record FOLDER    writes FOLDER/python.json from it, for a new release
"""

import inspect
import json
import pathlib
import re
import sys

from checks import ROOT, check, finish, releases

sys.path.insert(0, str(ROOT / "systems/faas/client/src"))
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


def accepts_same_calls(old, new):
    """Returns whether the parameters `new` accept every call that the parameters `old` accept."""
    # No caller passes the instance by name, so it may become positional-only.
    old, new = (re.sub(r"^self/", "self", words).split() for words in (old, new))
    positional = lambda words: [word for word in words if word[0] not in ":*"]
    before, after = positional(old), positional(new)
    if len(after) < len(before) or ("*" in old and len(after) > len(before)):
        return False
    for was, now in zip(before, after):
        keeps_name = "/" in was or was.rstrip("=") == now.rstrip("=")
        if not keeps_name or (was.endswith("=") and not now.endswith("=")):
            return False
    others = [word for word in old if word not in before]
    if not all({word, f"{word}=", f"{word.strip(':=')}="} & set(new) for word in others):
        return False
    added = after[len(before) :] + [word for word in new if word[0] == ":" and word not in old]
    return all(word.endswith("=") for word in added)


def check_release(release):
    found = interface()
    broken = [
        name
        for name, old in json.loads((release / "python.json").read_text()).items()
        if name not in found or (old is not None and (found[name] is None or not accepts_same_calls(old, found[name])))
    ]
    check(f"{release.name} Python client", not broken, ", ".join(broken))


if sys.argv[1:2] == ["--record"]:
    pathlib.Path(sys.argv[2], "python.json").write_text(json.dumps(interface(), indent=1) + "\n")
else:
    for release in releases():
        if (release / "python.json").exists():
            check_release(release)
    finish()
