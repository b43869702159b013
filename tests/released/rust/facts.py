"""Describes an item as facts that its users can rely on. A breaking change removes a fact, and an extension only adds some.

An addition that breaks users must therefore change a fact too: `exhaustive` names all fields or variants of a type, and
`requires` names all items that an implementation of a trait must define.

rustdoc omits `Send` and the other auto traits of a type that has `#[doc(hidden)]` itself, so the crate in `names` checks those.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from .items import Export, Item, Json, load, resolve, variant
from .signatures import UNLISTED, Printer, angled, arguments_of, foreign_name, where

# Stable Rust cannot name these traits, and they vary between versions of the compiler.
UNSTABLE_TRAITS = ("Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin")


class Fact(NamedTuple):
    text: str
    hidden: bool = False


def mentioned(crate: Path, node: object) -> Iterator[Item]:
    """Yields our types and traits in a part of the JSON, outermost first."""
    if isinstance(node, list):
        for child in node:
            yield from mentioned(crate, child)
    elif isinstance(node, dict):
        if "path" in node and (item := resolve(crate, node["id"])):
            yield item
        yield from mentioned(crate, list(node.values()))


def named_item(crate: Path, node: Json) -> tuple[Item | None, Json]:
    """Returns the item of ours that the type `node` names, if any, and the path with its generic arguments."""
    path = node.get("resolved_path", {})
    return resolve(crate, path["id"]) if path else None, path


class Describer:
    """Describes the items in `names`, and refers to each of them by that name, wherever it is defined."""

    def __init__(self, paths: dict[str, Export], names: dict[Item, str]) -> None:
        self.exported = {export.item for export in paths.values()}
        # A struct may become an alias of an unlisted generic struct, as `Dht` did. Such an alias is described as a struct.
        self.aliased: dict[Item, Item] = {}
        for item in names:
            if item.kind() == "type_alias" and not item.inner()["generics"]["params"]:
                target, _ = named_item(item.crate, item.inner()["type"])
                if target and target not in names and target.kind() == "struct" and "plain" in target.inner()["kind"]:
                    self.aliased[item] = target
        self.names = {item: name for item, name in names.items() if item.kind() != "type_alias" or item in self.aliased}
        # An impl may be in another crate than its type. It belongs to the first item of ours in its header.
        self.impls: dict[Item | None, list[Item]] = defaultdict(list)
        for crate in {item.crate for item in self.exported}:
            for data in load(crate)["index"].values():
                impl = data["inner"].get("impl")
                if impl and not impl["is_negative"]:
                    owner = next(mentioned(crate, [impl["for"], impl["trait"]]), None)
                    self.impls[owner].append(Item(crate, data["id"]))

    def facts(self, item: Item) -> Iterator[Fact]:
        printer = Printer(item.crate, self.names)
        if target := self.aliased.get(item):
            printer = replace(printer, own_type=self.names[item])
            yield Fact("struct")
            yield from self.impl_facts(printer, item)
            printer = printer.instantiate(target, item.inner()["type"]["resolved_path"])
            yield from field_facts(printer, target)
            yield from self.impl_facts(printer, target)
        elif item.kind() in ("struct", "enum", "trait"):
            generics = item.inner()["generics"]
            printer, parameters = printer.declare(generics["params"], "T")
            yield Fact(item.kind() + angled(parameters) + where(printer.predicates(generics)))
            if item.kind() == "trait":
                yield from self.trait_facts(printer, item)
            else:
                printer = replace(printer, own_type=self.names[item] + angled(printer.scope.values()))
                yield from (field_facts if item.kind() == "struct" else variant_facts)(printer, item)
            yield from self.impl_facts(printer, item)
        else:
            yield Fact(declaration(printer, item, "", []))

    def trait_facts(self, printer: Printer, item: Item) -> Iterator[Fact]:
        trait = item.inner()
        required = ["unsafe"] if trait["is_unsafe"] else []
        for member in item.members(trait["items"]):
            yield Fact(declaration(printer, member, member.name(), []), member.is_hidden())
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind()]
            if not member.inner()[default]:
                required.append(member.name())
        supertraits = list(map(printer.bound, trait["bounds"]))
        yield from (Fact(f"supertrait {each}") for each in supertraits if UNLISTED not in each)
        if trait["is_dyn_compatible"]:
            yield Fact("dyn compatible")
        # A supertrait without a public path seals the trait, so users have no implementations that could break.
        if self.exported.issuperset(mentioned(item.crate, trait["bounds"])):
            yield Fact(f"requires {braced(required + supertraits)}")

    def impl_facts(self, outer: Printer, owner: Item) -> Iterator[Fact]:
        for item in self.impls[owner]:
            impl = item.inner()
            printer, suffix = enter_impl(outer, owner, item)
            trait = printer.path(impl["trait"]) if impl["trait"] else ""
            if trait in UNSTABLE_TRAITS or UNLISTED in trait + suffix:
                continue
            # Only the compiler can evaluate bounds on the arguments of an alias. The bounds that rkyv derives name private fields.
            skips_bounds = owner not in self.names or trait.startswith(("rkyv::", "bytecheck::"))
            predicates = [] if skips_bounds else printer.predicates(impl["generics"])
            if trait:
                yield Fact(f"impl {trait}{suffix}{where(predicates)}", item.is_hidden())
            for member in filter(Item.is_public, item.members(impl["items"])):
                hidden = item.is_hidden() or member.is_hidden()
                if not trait:
                    yield Fact(declaration(printer, member, member.name(), predicates) + suffix, hidden)
                elif member.kind() == "assoc_type":
                    text = declaration(printer, member, f"{trait}::{member.name()}", []) + suffix
                    yield Fact(text, hidden or UNLISTED in text)


def enter_impl(outer: Printer, owner: Item, item: Item) -> tuple[Printer, str]:
    """Returns a printer for an impl, and ` for TYPE` unless the impl covers the whole type that `outer` describes."""
    impl = item.inner()
    printer = replace(outer, crate=item.crate, scope={})
    target, path = named_item(item.crate, impl["for"])
    covers = target == owner
    if covers:
        parameters = [each["name"] for each in impl["generics"]["params"]]
        given = list(map(printer.argument, arguments_of(path)))
        covers = len(given) == len(outer.scope)
        for argument, own in zip(given, outer.scope.values()):
            if argument in parameters:
                printer.scope.setdefault(argument, own)
            covers &= printer.name(argument) in (own, "'_")
    printer, _ = printer.declare(impl["generics"]["params"], "I")
    return printer, "" if covers else f" for {printer.type(impl['for'])}"


def declaration(printer: Printer, item: Item, name: str, predicates: list[str]) -> str:
    """Prints an item that has no members. `predicates` are those of the enclosing impl."""
    inner = item.inner()
    match item.kind():
        case "function":
            return printer.function(name, inner, predicates)
        case "constant" | "assoc_const":
            return f"const {name}".strip() + f": {printer.type(inner['type'])}{where(predicates)}"
        case "static":
            return f"static{' mut' if inner['is_mutable'] else ''}: {printer.type(inner['type'])}"
        case "type_alias" | "assoc_type":
            printer, parameters = printer.declare(inner["generics"]["params"], "A")
            text = f"type {name}".strip() + angled(parameters)
            text += f": {printer.bounds(inner['bounds'])}" if inner.get("bounds") else ""
            text += f" = {printer.type(inner['type'])}" if inner["type"] else ""
            return text + where(printer.predicates(inner["generics"]))
        case "use":
            return f"use {foreign_name(Item(item.crate, inner['id']))}"
    return item.kind()


def fields_of(item: Item) -> list[Item]:
    inner = variant(item.inner()["kind"])[1]
    return item.members(inner["fields"] if isinstance(inner, dict) else inner or [])


def shape(item: Item, fields: Iterable[str]) -> str:
    """Encloses the fields of a struct or a variant in its kind of brackets."""
    kind, inner = variant(item.inner()["kind"])
    if kind == "tuple":
        return f"({', '.join(fields)})"
    return f" {braced(fields)}" if inner else ""


def braced(words: Iterable[str]) -> str:
    return f"{{{', '.join(sorted(words))}}}"


def is_exhaustive(item: Item) -> bool:
    return "non_exhaustive" not in item.data()["attrs"]


def field_facts(printer: Printer, item: Item) -> Iterator[Fact]:
    fields = fields_of(item)
    if is_exhaustive(item) and all(map(Item.is_public, fields)):
        yield Fact("exhaustive" + shape(item, map(Item.name, fields)), any(map(Item.is_hidden, fields)))
    for field in filter(Item.is_public, fields):
        yield Fact(f"field {field.name()}: {printer.type(field.inner())}", field.is_hidden())


def variant_facts(printer: Printer, item: Item) -> Iterator[Fact]:
    variants = item.members(item.inner()["variants"])
    if is_exhaustive(item):
        yield Fact(f"exhaustive {braced(map(Item.name, variants))}", any(map(Item.is_hidden, variants)))
    for each in variants:
        fields = [f"{field.name()}: {printer.type(field.inner())}" for field in fields_of(each)]
        if is_exhaustive(each):
            patterns = [shape(each, (re.sub(r"^\d+: ", "", field) for field in fields))]
        else:
            patterns = [" {..}", *(f" {{{field}, ..}}" for field in fields)]
        yield from (Fact(f"variant {each.name()}{pattern}", each.is_hidden()) for pattern in patterns)
