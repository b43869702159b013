#!/usr/bin/env python3
"""Checks that `ringwise` exports and documents every type and trait of ours that its public signatures mention.

    documented_types.py [FOLDER]    FOLDER has rustdoc's JSON of each crate; by default target/doc, which rust_api.py fills

The JSON of a crate does not contain the items that it re-exports, so this script follows each re-export into the defining crate.
"""

import functools
import json
import pathlib
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

Json = dict[str, Any]
FOLDER = pathlib.Path(sys.argv[1]) if sys.argv[1:] else pathlib.Path(__file__).resolve().parents[2] / "target/doc"


class Item(NamedTuple):
    crate: str
    number: int

    def data(self) -> Json:
        data: Json = load(self.crate)["index"][str(self.number)]
        return data

    def path(self) -> str:
        return "::".join(load(self.crate)["paths"][str(self.number)]["path"])

    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.data()["attrs"]

    def is_visible(self) -> bool:
        return self.data()["visibility"] in ("public", "default") and not self.is_hidden()


@functools.cache
def load(crate: str) -> Json:
    data: Json = json.loads((FOLDER / f"{crate}.json").read_text())
    return data


@functools.cache
def resolve(crate: str, number: int) -> Item | None:
    """Returns the definition of an item that `crate` refers to, or None if it is in a third-party crate."""
    summary = load(crate)["paths"].get(str(number))
    if summary is None or summary["crate_id"] == 0:
        return Item(crate, number)
    owner = summary["path"][0]
    if not (FOLDER / f"{owner}.json").exists():
        return None
    for candidate, other in load(owner)["paths"].items():
        if (other["path"], other["kind"]) == (summary["path"], summary["kind"]):
            return Item(owner, int(candidate))
    sys.exit(f"{owner}.json lacks {summary['path']}. Run `rust_api.py current` to document all crates again.")


def collect_exports(item: Item | None, exports: set[Item]) -> None:
    """Adds to `exports` the item and all items that users can name through it. Skips items without a rustdoc page."""
    if item is None or item in exports or not item.is_visible():
        return
    inner = item.data()["inner"]
    if "use" in inner:
        target = resolve(item.crate, inner["use"]["id"])
        # Unless it is inlined, the re-export of a whole crate is only a link to that crate's documentation.
        is_crate = target is not None and target.number == load(target.crate)["root"]
        if not is_crate or {"other": "#[doc(inline)]"} in item.data()["attrs"]:
            collect_exports(target, exports)
        return
    exports.add(item)
    for child in inner.get("module", {}).get("items", []):
        collect_exports(Item(item.crate, child), exports)


def mentions(item: Item) -> Iterator[tuple[Item, Item]]:
    """Yields the types and traits in the signatures of an item and its members, each with the item that mentions it."""
    inner = item.data()["inner"]
    if not item.is_visible() or "module" in inner:
        return
    implementation = inner.get("impl", {})
    if implementation.get("blanket_impl") or implementation.get("is_synthetic"):
        return
    if implementation.get("trait"):
        # The trait dictates the signatures, apart from associated types. Only code that rkyv generates uses a `Resolver`.
        members = (Item(item.crate, number).data() for number in implementation["items"])
        inner = [each["inner"] for each in members if "assoc_type" in each["inner"] and each["name"] != "Resolver"]
    yield from walk(item, inner)


def walk(item: Item, node: object, key: str = "") -> Iterator[tuple[Item, Item]]:
    """Searches a part of the item's JSON for paths and for the IDs of members."""
    if isinstance(node, int) and key in ("fields", "tuple", "variants", "impls", "items"):
        yield from mentions(Item(item.crate, node))
    elif isinstance(node, list):
        for child in node:
            yield from walk(item, child, key)
    elif isinstance(node, dict) and not is_generated_bound(node):
        if "path" in node and (target := resolve(item.crate, node["id"])):
            yield target, item
        for name, child in node.items():
            yield from walk(item, child, name)


def is_generated_bound(node: Json) -> bool:
    """Recognizes the bound `FieldType: Archive`, which rkyv adds to an archived type even for a private field."""
    bounds = node.get("bound_predicate", {}).get("bounds", [])
    return any(
        each["trait_bound"]["trait"]["path"].endswith("rkyv::Archive") for each in bounds if "trait_bound" in each
    )


def main() -> None:
    exports: set[Item] = set()
    collect_exports(Item("ringwise", load("ringwise")["root"]), exports)
    for module in ("http", "replication", "tls"):
        if not any(item.path() == f"ringwise::guide::{module}" for item in exports):
            sys.exit(f"The guide `{module}` is missing. Document `ringwise` with all of its features.")
    # The signatures of each missing type are searched too, so that one run reports all types that need an export.
    items = sorted(exports)
    for item in items:
        for target, member in mentions(item):
            # `Sealed` is exempt: it prevents implementations of a trait only as long as users cannot name it.
            if target not in items and not target.path().endswith("::Sealed"):
                items.append(target)
                print(
                    f"BROKEN  {target.path()} has no page, but is in {item.path()} ({member.data()['name'] or 'impl'})"
                )
    if len(items) > len(exports):
        sys.exit("Re-export these items from `ringwise`, or remove them from its public signatures.")
    print(f"holds  the {len(exports)} items of ringwise mention only types that have a page")


main()
