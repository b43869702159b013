//! When a node is removed from its cluster, it writes a marker file to its data directory. The marker makes later starts fail,
//! even if the node cannot reach its former cluster to learn of the removal again.

use reactor::{ExitError, fatal};
use scheduler::members::REMOVED;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const FILE: &str = "removed";

static MARKER: OnceLock<PathBuf> = OnceLock::new();

pub(crate) fn is_removed(data: &Path) -> bool {
    data.join(FILE).exists()
}

/// Fails if `data` is the directory of a removed node. Also records the path at which [`exit`] writes the marker file.
pub(super) fn check(data: &Path) -> Result<(), ExitError> {
    let _ = MARKER.set(data.join(FILE));
    if is_removed(data) { Err(ExitError::misuse(REMOVED)) } else { Ok(()) }
}

/// Writes the marker file and exits with status 2. The packaged systemd unit does not restart a node that exits with this status.
pub(super) fn exit(why: &str) {
    // If the file cannot be written, the cluster's members report the removal to this node again at its next start.
    let _ = MARKER.get().map(|path| std::fs::write(path, why));
    fatal::exit(ExitError::misuse(why));
}
