//! Helpers for running other programs.

#![forbid(unsafe_code)]

pub mod command;
pub mod failure;
pub mod log;
pub mod process;
pub mod venv;

use std::path::{Path, PathBuf};

/// Returns the root of the workspace in which cargo runs this program.
///
/// The path is read at run time, because two copies of the tree may share a target directory and therefore a binary. A
/// path that was fixed at compile time could then point to the wrong copy.
///
/// # Panics
/// Panics if `CARGO_MANIFEST_DIR` has fewer than two parent directories.
pub fn root() -> PathBuf {
    let here = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").to_owned());
    Path::new(&here).ancestors().nth(2).expect("the crate is two levels below the root").to_path_buf()
}
