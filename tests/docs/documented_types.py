#!/usr/bin/env python3
"""Checks that `ringwise` exports and documents every type and trait of ours that its public signatures mention.

    documented_types.py FOLDER

FOLDER has rustdoc's JSON of each crate. `scripts/test ci --only documents` writes it, and runs this check.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from rustdoc_items import Item, is_generated_bound, resolve, root


def collect_exports(item: Item | None, exports: set[Item]) -> None:
    """Adds to `exports` the item and all items that users can name through it. Skips items without a rustdoc page."""
    if item is None or item in exports or not item.is_visible():
        return
    inner = item.data()["inner"]
    if "use" in inner:
        target = resolve(item.crate, inner["use"]["id"])
        # Unless it is inlined, the re-export of a whole crate is only a link to that crate's documentation.
        is_crate = target is not None and target == root(target.crate)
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
    if implementation.get("is_synthetic"):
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


def main() -> None:
    exports: set[Item] = set()
    collect_exports(root(Path(sys.argv[1], "ringwise.json")), exports)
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
