"""Finds items in rustdoc's JSON.

The JSON of a crate does not contain the items that it re-exports, so each reference is followed into the defining crate.
"""

import functools
import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]
HIDDEN = {"other": "#[doc(hidden)]"}
# A function or a macro may have the same name as a module or a type. These suffixes keep their paths distinct.
SUFFIXES = {"function": "()", "macro": "!", "proc_macro": "!"}


class Item(NamedTuple):
    """An item in the JSON file `crate`. The files of our other crates are in the same folder."""

    crate: Path
    number: int

    def data(self) -> Json:
        data: Json = load(self.crate)["index"][str(self.number)]
        return data

    def kind(self) -> str:
        return variant(self.data()["inner"])[0]

    def inner(self) -> Any:
        return variant(self.data()["inner"])[1]

    def name(self) -> str:
        return self.data()["name"] or ""

    def path(self) -> str:
        """Returns the path of the definition, which may be private."""
        return "::".join(load(self.crate)["paths"][str(self.number)]["path"])

    def members(self, numbers: Iterable[int]) -> list["Item"]:
        return [Item(self.crate, number) for number in numbers]

    def is_hidden(self) -> bool:
        return HIDDEN in self.data()["attrs"]

    def is_public(self) -> bool:
        return self.data()["visibility"] in ("public", "default")

    def is_visible(self) -> bool:
        return self.is_public() and not self.is_hidden()


class Export(NamedTuple):
    """The target of a public path. A third-party item is represented by our `use` of it."""

    item: Item
    hidden: bool


def variant(node: Json | str) -> tuple[str, Any]:
    """Returns the tag and the content of a serialized enum."""
    return (node, None) if isinstance(node, str) else next(iter(node.items()))


@functools.cache
def load(crate: Path) -> Json:
    """Reads a crate's JSON, without the copies of blanket impls that rustdoc adds to each type. They are most of the file."""
    data: Json = json.loads(crate.read_text())
    index = data["index"]
    copies = {item["id"] for item in index.values() if item["inner"].get("impl", {}).get("blanket_impl")}
    data["index"] = {key: item for key, item in index.items() if item["id"] not in copies}
    for item in data["index"].values():
        kind, inner = variant(item["inner"])
        if kind in ("struct", "enum", "union"):
            inner["impls"] = [number for number in inner["impls"] if number not in copies]
    return data


def root(crate: Path) -> Item:
    return Item(crate, load(crate)["root"])


@functools.cache
def resolve(crate: Path, number: int) -> Item | None:
    """Returns the definition of an item that `crate` refers to, or None if it is in a third-party crate."""
    summary = load(crate)["paths"].get(str(number))
    if summary is None or summary["crate_id"] == 0:
        return Item(crate, number)
    owner = crate.with_stem(summary["path"][0])
    if not owner.exists():
        return None
    for candidate, other in load(owner)["paths"].items():
        if other["path"] == summary["path"] and other["kind"] == summary["kind"]:
            return Item(owner, int(candidate))
    sys.exit(f"{owner.name} lacks {summary['path']}. Run `rust_api.py current` to document all crates again.")


def children(parent: Item, importers: tuple[Item, ...] = ()) -> dict[str, Export]:
    """Returns the public names in a module or an enum. `importers` are the modules whose glob imports led here."""
    named: dict[str, Export] = {}
    globbed: dict[str, Export] = {}
    members = parent.members(parent.inner()["items" if parent.kind() == "module" else "variants"])
    for member in filter(Item.is_public, members):
        use = member.data()["inner"].get("use", {})
        target = (resolve(member.crate, use["id"]) if use else None) or member
        if not use.get("is_glob") or target == member:
            name = use.get("name", member.name()) + SUFFIXES.get(target.kind(), "")
            named[name] = Export(target, member.is_hidden() or target.is_hidden())
        elif target not in importers:
            for name, export in children(target, (*importers, parent)).items():
                globbed[name] = Export(export.item, export.hidden or member.is_hidden())
    return globbed | named


def public_paths(folder: Path) -> dict[str, Export]:
    """Returns every path by which users can name an item of the crates in `folder`."""

    def visit(path: str, item: Item, hidden: bool, parents: tuple[Item, ...]) -> Iterator[tuple[str, Export]]:
        yield path, Export(item, hidden)
        if item.kind() == "module" and item not in parents:
            for name, child in children(item).items():
                yield from visit(f"{path}::{name}", child.item, hidden or child.hidden, (*parents, item))

    roots = map(root, sorted(folder.glob("*.json")))
    return dict(entry for item in roots for entry in visit(item.name(), item, item.is_hidden(), ()))


def is_generated_bound(node: Json) -> bool:
    """Recognizes the bound `FieldType: Archive`, which rkyv adds to an archived type even for a private field."""
    bounds = node.get("bound_predicate", {}).get("bounds", [])
    return any(
        each["trait_bound"]["trait"]["path"].endswith("rkyv::Archive") for each in bounds if "trait_bound" in each
    )
