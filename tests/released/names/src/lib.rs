//! Names the public items of the releases that cargo-semver-checks does not protect. This crate compiles only while they exist.

#![allow(dead_code, unused_imports, reason = "the items are only named")]

mod aliases;
mod first_release;
