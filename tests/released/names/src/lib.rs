//! cargo-semver-checks does not protect all public items of the releases. This crate names the unprotected items, so it
//! compiles only if they still exist.

#![allow(dead_code, unused_imports, reason = "the items are only named")]

mod aliases;
mod first_release;
