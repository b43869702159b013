//! Marks the data directory of a removed node, so that the node stays stopped even if it cannot reach its former cluster.

use reactor::{ExitError, fatal};
use scheduler::members::REMOVED;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const FILE: &str = "removed";

static MARKER: OnceLock<PathBuf> = OnceLock::new();

pub(in crate::scheduler) fn is_removed(data: &Path) -> bool {
    data.join(FILE).exists()
}

/// Refuses the directory of a removed node, and otherwise remembers the directory for [`exit`].
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    let _ = MARKER.set(data.join(FILE));
    if is_removed(data) { Err(ExitError::misuse(REMOVED)) } else { Ok(()) }
}

/// Exits with status 2, after which the packaged systemd unit does not restart the node.
pub(super) fn exit(why: &str) {
    // If the file cannot be written, the members report the removal again at the next start.
    let _ = MARKER.get().map(|path| std::fs::write(path, why));
    fatal::exit(ExitError::misuse(why));
}
