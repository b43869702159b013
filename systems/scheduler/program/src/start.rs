//! `scheduler start`, the command of the image and of the package. It stands for `serve`, or for `up` in an installation that was set up
//! for `up`.

use std::ffi::OsString;
use std::path::Path;

/// Returns the subcommand that takes the place of `start`. `data_of_up` is `None` if `up` refuses the options, and `suits_serve` is whether
/// `serve` accepts them.
pub(super) fn subcommand(data_of_up: Option<&Path>, suits_serve: bool) -> OsString {
    let wants_cluster = !suits_serve || std::env::var_os("RINGWISE_WORKERS").is_some();
    let is_up = |data: &Path| data.join("members").exists() || (wants_cluster && !has_log(data));
    if data_of_up.is_some_and(is_up) { "up" } else { "serve" }.into()
}

/// Returns whether a directory has the log of a single node, which `up` would ignore.
pub(super) fn has_log(data: &Path) -> bool {
    let mut entries = std::fs::read_dir(data).into_iter().flatten().flatten();
    entries.any(|entry| {
        ["core-", "era-"].iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix))
    })
}
