"""Prints types and signatures in a form that does not depend on how the source spells them.

Our aliases are expanded, generic parameters are numbered, and all bounds are sorted into a `where` clause.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path

from .items import Item, Json, is_generated_bound, load, resolve, variant

# The prefix of an item of ours that has no promised path.
UNLISTED = "_::"
# The items of these modules of the standard library are printed without the module.
PRELUDE = {"boxed", "clone", "cmp", "convert", "default", "marker", "ops", "option", "panic", "result", "string", "vec"}


def angled(arguments: Iterable[str]) -> str:
    text = ", ".join(arguments)
    return f"<{text}>" if text else ""


def where(predicates: Iterable[str]) -> str:
    text = ", ".join(sorted(set(predicates)))
    return f" where {text}" if text else ""


def arguments_of(path: Json) -> list[Json]:
    arguments: list[Json] = (path["args"] or {}).get("angle_bracketed", {}).get("args", [])
    return arguments


def foreign_name(item: Item) -> str:
    """Names a third-party item without its inner modules, which are often private and vary between versions."""
    parts = item.path().split("::")
    if parts[0] in ("std", "core", "alloc"):
        parts = parts[-1:] if parts[1] in PRELUDE else parts[1:]
    return "::".join(parts[:1] + parts[1:][-1:])


@dataclass(frozen=True)
class Printer:
    """Prints nodes of the JSON of `crate`. `scope` maps generic parameters to their text, and `own_type` is printed as `Self`."""

    crate: Path
    names: dict[Item, str]
    scope: dict[str, str] = field(default_factory=dict)
    own_type: str = ""

    def declare(self, parameters: list[Json], letter: str) -> tuple["Printer", list[str]]:
        """Numbers the parameters. Returns a printer that has them in scope, and their declarations."""
        printer = replace(self, scope=dict(self.scope))
        declarations: list[str] = []
        for parameter in parameters:
            kind, inner = variant(parameter["kind"])
            if inner.get("is_synthetic") or parameter["name"] in self.scope:
                continue
            text = (f"'{letter.lower()}" if kind == "lifetime" else letter) + str(len(declarations))
            printer.scope[parameter["name"]] = text
            if kind == "const":
                text = f"const {text}: {printer.type(inner['type'])}"
            if default := inner.get("default"):
                text += f" = {default if kind == 'const' else printer.type(default)}"
            declarations.append(text)
        return printer, declarations

    def predicates(self, generics: Json) -> list[str]:
        """Returns each bound on a generic type or lifetime as a predicate of its own."""
        subjects = [(self.name(each["name"]), variant(each["kind"])[1]) for each in generics["params"]]
        for each in generics["where_predicates"]:
            inner = variant(each)[1]
            if "lifetime" in inner:
                subjects.append((self.name(inner["lifetime"]), inner))
            elif "type" in inner and not is_generated_bound(each):
                subjects.append((self.type(inner["type"]), inner))
        return [
            f"{subject}: {bound}"
            for subject, inner in subjects
            if not inner.get("is_synthetic")
            for bound in (*map(self.bound, inner.get("bounds", [])), *map(self.name, inner.get("outlives", [])))
        ]

    def name(self, parameter: str) -> str:
        return self.scope.get(parameter, parameter)

    def bound(self, node: Json) -> str:
        kind, inner = variant(node)
        if kind == "outlives":
            return self.name(inner)
        if kind == "use":
            return f"use<{', '.join(self.name(variant(each)[1]) for each in inner)}>"
        printer, _ = self.declare(inner["generic_params"], "H")
        return ("?" if inner.get("modifier") == "maybe" else "") + printer.path(inner["trait"])

    def bounds(self, nodes: list[Json]) -> str:
        return " + ".join(sorted(map(self.bound, nodes)))

    def argument(self, node: Json) -> str:
        kind, inner = variant(node)
        return self.type(inner) if kind == "type" else self.name(inner if kind == "lifetime" else inner["expr"])

    def arguments(self, node: Json | None) -> str:
        if node is None:
            return ""
        kind, inner = variant(node)
        if kind == "parenthesized":
            return self.call(map(self.type, inner["inputs"]), inner["output"])
        texts = [text for text in map(self.argument, inner["args"]) if text != "'_"]
        for each in inner["constraints"]:
            kind, value = variant(each["binding"])
            texts.append(
                each["name"] + (f" = {self.argument(value)}" if kind == "equality" else f": {self.bounds(value)}")
            )
        return angled(texts)

    def path(self, node: Json) -> str:
        item = resolve(self.crate, node["id"])
        if item is None:
            name = foreign_name(Item(self.crate, node["id"]))
        elif item in self.names:
            name = self.names[item]
        elif item.kind() == "type_alias":
            return self.instantiate(item, node).type(item.inner()["type"])
        else:
            name = UNLISTED + item.name()
        text = name + self.arguments(node["args"])
        return "Self" if text == self.own_type else text

    def instantiate(self, item: Item, path: Json) -> "Printer":
        """Returns a printer for the definition of `item` that substitutes the generic arguments of `path`."""
        printer = replace(self, crate=item.crate, scope={})
        given = list(map(self.argument, arguments_of(path)))
        for parameter in item.inner()["generics"]["params"]:
            kind, inner = variant(parameter["kind"])
            if given:
                printer.scope[parameter["name"]] = given.pop(0)
            elif default := inner.get("default"):
                printer.scope[parameter["name"]] = default if kind == "const" else printer.type(default)
        return printer

    def type(self, node: Json) -> str:
        kind, inner = variant(node)
        match kind:
            case "primitive" | "generic":
                return self.name(inner)
            case "resolved_path":
                return self.path(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {self.name(inner['len'])}]"
            case "borrowed_ref":
                lifetime = f"{self.name(inner['lifetime'])} " if inner["lifetime"] else ""
                prefix = lifetime.removeprefix("'_ ") + ("mut " if inner["is_mutable"] else "")
                return f"&{prefix}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                outlives = [{"outlives": inner["lifetime"]}] if inner["lifetime"] else []
                return "dyn " + self.bounds([{"trait_bound": each} for each in inner["traits"]] + outlives)
            case "function_pointer":
                return self.function("", {**inner, "generics": {"params": [], "where_predicates": []}})
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"cannot print the type {node} of rustdoc's format {load(self.crate)['format_version']}")

    def call(self, inputs: Iterable[str], output: Json | None) -> str:
        return f"({', '.join(inputs)})" + (f" -> {self.type(output)}" if output else "")

    def function(self, name: str, node: Json, outer_predicates: Iterable[str] = ()) -> str:
        printer, parameters = self.declare(node["generics"]["params"], "F")
        inputs = (
            printer.type(type_).replace("Self", "self") if parameter == "self" else printer.type(type_)
            for parameter, type_ in node["sig"]["inputs"]
        )
        qualifiers = [word for word in ("const", "async", "unsafe") if node["header"][f"is_{word}"]]
        if node["header"]["abi"] != "Rust":
            qualifiers.append(f"extern {variant(node['header']['abi'])[0]}")
        head = " ".join([*qualifiers, "fn", name]).strip() + angled(parameters)
        predicates = [*outer_predicates, *printer.predicates(node["generics"])]
        return head + printer.call(inputs, node["sig"]["output"]) + where(predicates)
