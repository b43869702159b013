//! cargo-semver-checks does not notice the removal of some public items, such as type aliases. This crate names those items of past
//! releases, so it compiles only if they still exist.

#![allow(dead_code, unused_imports, reason = "the items are only named")]

mod aliases;
mod first_release;
mod serve;
mod services;
