"""The listing of the Rust API reports breaking changes and accepts compatible ones.

Each case is a module of one small crate, so that rustdoc runs once for each version. `[[OLD|NEW]]` marks the change.
"""

import re
import subprocess
from pathlib import Path

import pytest

from released.rust import listing
from released.rust.document import RUSTDOC

# The source of each case, and a part of the expected message.
BREAKING = {
    "removed_function": ("[[pub|]] fn f() {}", "f() is missing"),
    "removed_function_beside_module": ("pub mod f {} [[pub fn f() {}|]]", "f() is missing"),
    "removed_method": ("pub struct S; impl S { [[pub|]] fn f(&self) {} }", "S lost `fn f(&self)`"),
    "removed_constant": ("[[pub const C: u8 = 0;|]]", "C is missing"),
    "removed_associated_constant": ("pub struct S; impl S { [[pub|]] const C: u8 = 0; }", "`const C: u8`"),
    "removed_alias": ("[[pub type A = u8;|]]", "A is missing"),
    "removed_reexport": ("pub struct S; [[pub use S as T;|]]", "T is missing"),
    "removed_foreign_reexport": ("[[pub use std::time::Duration;|]]", "Duration is missing"),
    "removed_glob": ("mod m { pub struct S; } [[pub use m::*;|]]", "S is missing"),
    "removed_macro": ("[[#[macro_export]|]] macro_rules! removed_macro { () => {} }", "! is missing"),
    "removed_field": ("#[non_exhaustive] pub struct S { [[pub|]] a: u8 }", "`field a: u8`"),
    "removed_variant": ("#[non_exhaustive] pub enum E { A, [[B|]] }", "`variant B`"),
    "removed_provided_method": ("pub trait T { [[fn f() {}|]] }", "`fn f()`"),
    "removed_supertrait": ("pub trait T[[: Send|]] {}", "`supertrait Send`"),
    "removed_default": ("pub trait T { fn f() [[{}|;]] }", "has `requires {f}`"),
    "changed_parameter": ("pub fn f(_: [[u8|u16]]) {}", "lost `fn(u8)`, and now has `fn(u16)`"),
    "changed_result": ("pub fn f() -> std::[[io|fmt]]::Error { loop {} }", "io::Error"),
    "changed_receiver": ("pub struct S; impl S { pub fn f(&[[|mut]] self) {} }", "&mut self"),
    "changed_lifetime": ("pub fn f(_: &[[|'static]] str) {}", "'static"),
    "changed_field": ("pub struct S { pub a: [[u8|u16]] }", "`field a: u8`"),
    "changed_variant": ("pub enum E { A([[u8|u16]]) }", "u16"),
    "changed_alias": ("pub type A = [[u8|u16]];", "`type = u8`"),
    "changed_private_alias": ("type A = [[u8|u16]]; pub fn f(_: A) {}", "`fn(u8)`"),
    "changed_to_namesake": ("pub struct S; pub mod m { pub struct S; } pub fn f(_: [[|m::]]S) {}", "m::S"),
    "changed_reexport": ("pub struct S; [[pub use S as T;|pub struct T;]]", "no longer the same"),
    "changed_associated_type": ("pub trait T { type A; } impl T for () { type A = [[u8|u16]]; }", "A = u8"),
    "changed_in_other_crate": ("[[pub struct Changed(pub u8);|pub use cli::Changed;]]", "u16"),
    "changed_behind_alias": (
        "#[doc(hidden)] pub struct G<C> { c: C } pub type S = G<u8>; impl G<[[u8|u16]]> { pub fn f() {} }",
        "S lost `fn f()`",
    ),
    "new_bound": ("pub fn f<T[[|: Send]]>(_: T) {}", "F0: Send"),
    "new_impl_bound": ("pub struct S<T>(T); impl<T[[|: Send]]> S<T> { pub fn f() {} }", "T0: Send"),
    "new_unsafe": ("pub [[|unsafe]] fn f() {}", "`fn()`"),
    "new_public_field": ("pub struct S { pub a: u8, [[|pub b: u8]] }", "has `exhaustive {a, b}`"),
    "new_private_field": ("pub struct S { pub a: u8, [[|b: u8]] }", "`exhaustive {a}`"),
    "new_hidden_field": ("pub struct S { pub a: u8, [[|#[doc(hidden)] pub b: u8]] }", "`exhaustive {a}`"),
    "new_tuple_field": ("pub struct S(pub u8, [[|u8]]);", "exhaustive"),
    "new_variant_field": ("#[non_exhaustive] pub enum E { A { a: u8, [[|b: u8]] } }", "variant A"),
    "new_variant": ("pub enum E { A, [[|B]] }", "has `exhaustive {A, B}`"),
    "non_exhaustive_struct": ("[[|#[non_exhaustive] ]] pub struct S;", "`exhaustive`"),
    "non_exhaustive_enum": ("[[|#[non_exhaustive] ]] pub enum E { A }", "`exhaustive {A}`"),
    "non_exhaustive_variant": ("pub enum E { [[|#[non_exhaustive] ]] A }", "variant A"),
    "new_required_method": ("pub trait T { [[|fn f(&self);]] }", "has `requires {f}`"),
    "new_required_type": ("pub trait T { [[|type A;]] }", "has `requires {A}`"),
    "new_required_constant": ("pub trait T { [[|const C: u8;]] }", "has `requires {C}`"),
    "new_supertrait": ("pub trait T[[|: Send]] {}", "has `requires {Send}`"),
    "new_seal": ("mod m { pub trait Sealed {} } pub trait T[[|: m::Sealed]] {}", "`requires {}`"),
    "lost_const": ("pub [[const|]] fn f() {}", "`const fn()`"),
    "lost_dyn": ("pub trait T { [[|fn f<A>(&self) {}]] }", "`dyn compatible`"),
    "lost_derive": ("[[#[derive(Clone)]|]] pub struct S;", "`impl Clone`"),
    "lost_conversion": ("pub struct S; [[impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }|]]", "for u8"),
    "lost_blanket_impl": ("pub trait T {} [[impl<A> T for A {}|]]", "for I0"),
    "lost_send": ("pub struct S([[u8|std::rc::Rc<u8>]]);", "`impl Send`"),
    "lost_sync": ("pub struct S([[u8|std::cell::Cell<u8>]]);", "`impl Sync`"),
}
COMPATIBLE = {
    "new_items": "pub struct S; [[|pub fn f() {} impl S { pub fn f() {} }]]",
    "new_shorter_path": "pub mod m { pub struct S; } pub fn f(_: m::S) {} [[|pub use m::S;]]",
    "new_impl": "[[|#[derive(Clone)] ]] pub struct S;",
    "new_const": "pub [[|const]] fn f() {}",
    "new_provided_method": "pub trait T { [[|fn f(&self) {}]] }",
    "new_default": "pub trait T { fn f() [[;|{}]] }",
    "new_method_of_sealed_trait": "mod m { pub trait Sealed {} } pub trait T: m::Sealed { [[|fn f(&self);]] }",
    "extended_struct": "#[non_exhaustive] pub struct S { pub a: u8, [[|pub b: u8]] }",
    "extended_private_struct": "pub struct S { a: u8, [[|pub b: u8, c: u8]] }",
    "extended_enum": "#[non_exhaustive] pub enum E { A, [[|B]] }",
    "extended_variant": "pub enum E { #[non_exhaustive] A { a: u8, [[|b: u8]] } }",
    "renamed_parameter": "pub fn f([[a|b]]: u8) {}",
    "renamed_generics": "pub fn f[[<'a, T: Send + Sync>(_: &'a T)|<'b, U: Sync>(_: &'b U) where U: Send]] {}",
    "renamed_type": "[[pub struct S;|pub struct N; #[doc(hidden)] pub use N as S;]] pub fn f(_: [[S|N]]) {}",
    "respelled_self": "pub struct S<'a>(&'a u8); impl<'b> S<'b> { pub fn f(_: [[Self|S<'b>]]) {} }",
    "respelled_alias": "type A<T> = Vec<T>; pub fn f(_: [[Vec|A]]<u8>) {}",
    "moved_to_module": "mod [[a|b]] { pub struct S; } pub use [[a::S|b::*]]; pub fn f(_: S) {}",
    "moved_to_crate": """[[#[derive(Clone)] pub struct Moved; impl Moved { pub fn f(self) {} }|pub use cli::Moved;]]
        pub fn f(_: Moved) {} pub trait T {} impl T for Moved {}""",
    "moved_module_to_crate": "[[pub mod whole { pub fn f() {} }|pub use cli::whole;]]",
    "struct_became_alias": """[[pub struct S { c: u8 } impl S|pub struct G<C> { c: C } pub type S = G<u8>; impl<C> G<C>]]
        { pub fn f(&self, _: [[u8|C]]) {} } pub fn f(_: S) {}""",
    "removed_hidden_items": "pub struct S; [[#[doc(hidden)] pub fn f() {} impl S { #[doc(hidden)] pub fn g() {} }|]]",
    "removed_private_impl": "pub struct S; trait T {} [[impl T for S {}|]]",
}
# The source of the internal crate `cli`, to which some cases move their items.
OTHER_CRATE = """
    mod private { #[derive(Clone)] pub struct Moved; impl Moved { pub fn f(self) {} } }
    pub use private::Moved;
    pub struct Changed(pub u16);
    pub mod whole { pub fn f() {} }
"""


@pytest.fixture(scope="module")
def versions(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """Returns the folders with the JSON of the old and the new version."""

    def run(folder: Path, crate: str, source: str, *words: str | Path) -> None:
        options = [
            "-",
            "--edition=2024",
            "--crate-type=lib",
            f"--crate-name={crate}",
            "--cap-lints=allow",
            "--out-dir=.",
        ]
        subprocess.run([*words, *options], input=source, text=True, cwd=folder, check=True)

    cases = {name: source for name, (source, _) in BREAKING.items()} | COMPATIBLE
    source = "\n".join(f"pub mod {name} {{ {body} }}" for name, body in cases.items())
    change = re.compile(r"\[\[(.*?)\|(.*?)\]\]")
    old = tmp_path_factory.mktemp("old")
    run(old, "api", change.sub(r"\1", source), RUSTDOC)
    new = tmp_path_factory.mktemp("new")
    run(new, "cli", OTHER_CRATE, "rustc", "--emit=metadata")
    run(new, "cli", OTHER_CRATE, RUSTDOC)
    run(new, "api", change.sub(r"\2", source), RUSTDOC, "--extern=cli=libcli.rmeta")
    return old, new


@pytest.fixture(scope="module")
def messages(versions: tuple[Path, Path]) -> list[str]:
    old, new = versions
    return list(listing.broken(listing.parse(listing.to_text(listing.record(old, {}))), new))


def about(case: str, messages: list[str]) -> str:
    return "\n".join(message for message in messages if re.match(rf"api::{case}\b", message))


@pytest.mark.parametrize("case", BREAKING)
def test_breaking_change_is_reported(case: str, messages: list[str]) -> None:
    assert BREAKING[case][1] in about(case, messages)


@pytest.mark.parametrize("case", COMPATIBLE)
def test_compatible_change_is_accepted(case: str, messages: list[str]) -> None:
    assert about(case, messages) == ""


def test_version_satisfies_its_own_listing(versions: tuple[Path, Path]) -> None:
    for folder in versions:
        recorded = listing.record(folder, {})
        assert listing.parse(listing.to_text(recorded)) == recorded
        assert list(listing.broken(recorded, folder)) == []


def test_hidden_items_of_earlier_listing_stay_promised(versions: tuple[Path, Path]) -> None:
    old, new = versions
    recorded = listing.record(old, listing.record(old, None))
    report = about("removed_hidden_items", list(listing.broken(recorded, new)))
    assert "f() is missing" in report
    assert "S lost `fn g()`" in report


def test_internal_crate_is_not_listed(versions: tuple[Path, Path]) -> None:
    assert "cli" not in listing.to_text(listing.record(versions[1], {}))
