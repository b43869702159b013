"""Finds items in rustdoc's JSON.

The JSON of a crate does not contain the items that it re-exports, so each reference is followed into the defining crate.
"""

import functools
import json
import sys
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]
HIDDEN = {"other": "#[doc(hidden)]"}


class Item(NamedTuple):
    """An item in the JSON file `crate`. The files of our other crates are in the same folder."""

    crate: Path
    number: int

    def data(self) -> Json:
        data: Json = load(self.crate)["index"][str(self.number)]
        return data

    def path(self) -> str:
        """Returns the path of the definition, which may be private."""
        return "::".join(load(self.crate)["paths"][str(self.number)]["path"])

    def is_visible(self) -> bool:
        return self.data()["visibility"] in ("public", "default") and HIDDEN not in self.data()["attrs"]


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
    sys.exit(f"{owner.name} lacks {summary['path']}. Document all crates in one run.")


def is_generated_bound(node: Json) -> bool:
    """Recognizes the bound `FieldType: Archive`, which rkyv adds to an archived type even for a private field."""
    bounds = node.get("bound_predicate", {}).get("bounds", [])
    return any(
        each["trait_bound"]["trait"]["path"].endswith("rkyv::Archive") for each in bounds if "trait_bound" in each
    )
