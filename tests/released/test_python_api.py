"""The Python client still has every public name of a release, and accepts every call that the release accepted."""

import json
import re

import pytest

from released.programs import python_interface, recorded, title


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


@pytest.mark.parametrize("file", recorded("python.json"), ids=title)
def test_recorded_names_and_calls_work(file):
    found = json.loads(python_interface())
    broken = [
        name
        for name, old in json.loads(file.read_text()).items()
        if name not in found or (old is not None and (found[name] is None or not accepts_same_calls(old, found[name])))
    ]
    assert broken == []
