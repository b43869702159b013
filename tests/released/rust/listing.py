"""Records the promised API as text, and finds the promises that other code breaks.

The text has a line with a public path for each item, followed by indented facts. `also` gives another path of the same item, and
`|` separates facts with the same keyword. `facts.py` and `signatures.py` explain the other facts.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from .boundary import is_internal
from .facts import Describer
from .items import Item, public_paths

Listing = dict[str, set[str]]
# The facts that come first under a path.
KINDS = ("enum", "module", "struct", "trait")
# Facts that consist of one of these keywords and a single word share a line.
GROUPED = re.compile(r"(also|impl|variant) (\S+)")


def record(folder: Path, earlier: Listing | None) -> Listing:
    """Lists the API in `folder`, except for internal paths. Hidden items count if `earlier` has them or is None."""
    paths = public_paths(folder)
    known = earlier or {}
    promised = {
        *known,
        *(fact.removeprefix("also ") for facts in known.values() for fact in facts if fact.startswith("also ")),
    }
    by_item: dict[Item, list[str]] = defaultdict(list)
    for path, (item, hidden) in paths.items():
        if not is_internal(path) and (not hidden or earlier is None or path in promised):
            by_item[item].append(path)

    def rank(path: str) -> tuple[object, ...]:
        item, hidden = paths[path]
        return path not in known, hidden, not path.startswith(item.crate.stem), path.count("::"), path

    names = {item: min(candidates, key=rank) for item, candidates in by_item.items()}
    describer = Describer(paths, names)
    listing: Listing = {}
    for item, name in names.items():
        hidden = all(paths[path].hidden for path in by_item[item])
        facts = list(describer.facts(item))
        texts = {fact.text for fact in facts}
        listing[name] = {fact.text for fact in facts if earlier is None or not (hidden or fact.hidden)}
        listing[name] |= {fact for fact in known.get(name, ()) if holds(fact, texts)}
        listing[name] |= {f"also {path}" for path in by_item[item] if path != name}
    return listing


def holds(fact: str, facts: set[str]) -> bool:
    """Returns whether `facts` imply `fact`. A function may become `const`, and a trait may require fewer items."""
    if fact.startswith("requires "):
        return any(each.startswith("requires ") and required(each) <= required(fact) for each in facts)
    return fact in facts or f"const {fact}" in facts


def required(fact: str) -> set[str]:
    return set(fact.removeprefix("requires ").strip("{}").split(", ")) - {""}


def broken(listing: Listing, folder: Path) -> Iterator[str]:
    """Yields a message for each item or fact of the listing that the API in `folder` lacks."""
    paths = public_paths(folder)
    describer = Describer(paths, {paths[name].item: name for name in listing if name in paths})
    for name, promised in sorted(listing.items()):
        if name not in paths:
            yield f"{name} is missing"
            continue
        item = paths[name].item
        facts = {fact.text for fact in describer.facts(item)}
        for fact in sorted(promised):
            if fact.startswith("also "):
                path = fact.removeprefix("also ")
                if path not in paths:
                    yield f"{path} is missing"
                elif paths[path].item != item and item.kind() != "module":
                    yield f"{path} is no longer the same item as {name}"
            elif not holds(fact, facts):
                successors = sorted(each for each in facts - promised if subject(each) == subject(fact))
                yield f"{name} lost `{fact}`" + "".join(f", and now has `{each}`" for each in successors)


def subject(fact: str) -> str:
    """Returns the start of a fact, such as `fn new`."""
    return re.split(r"[(<]|: | [{=]| where ", fact)[0]


def to_text(listing: Listing) -> str:
    lines = []
    for name, facts in sorted(listing.items()):
        groups: dict[str, list[str]] = defaultdict(list)
        for fact in sorted(facts, key=lambda fact: (not fact.startswith(KINDS), fact)):
            keyword, word = match.groups() if (match := GROUPED.fullmatch(fact)) else (fact, "")
            groups[keyword].append(word)
        lines += [name, *(f"  {keyword} {' | '.join(words)}".rstrip() for keyword, words in groups.items())]
    return "\n".join(lines) + "\n"


def parse(text: str) -> Listing:
    listing: Listing = {}
    facts: set[str] = set()
    for line in text.splitlines():
        if line.startswith(" "):
            keyword, _, words = line.strip().partition(" ")
            facts.update(f"{keyword} {word}".strip() for word in words.split(" | "))
        elif not line.startswith("#"):
            facts = listing[line] = set()
    return listing
