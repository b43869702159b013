//! Makes every selection of packages use the same features of third-party crates. This crate has no code.
//!
//! Cargo enables only the features that the selected packages ask for, so `cargo test -p dht` would compile most of its dependencies
//! again after a build of the workspace. The manifest of this crate asks for the features that differ, and each package has this crate as
//! a dev-dependency. Users of the library do not get those features. The part `features` of `scripts/test ci` reports missing ones.
