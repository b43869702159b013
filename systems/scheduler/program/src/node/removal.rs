//! When a node is removed from its cluster, it writes a marker file to its data directory. The marker makes later starts fail,
//! even if the node cannot reach its former cluster to learn of the removal again.

use reactor::{ExitError, fatal};
use scheduler::{REMOVED, REMOVED_LINE, SUPERVISED_VARIABLE};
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
    if is_removed(data) { Err(report(REMOVED)) } else { Ok(()) }
}

/// Writes the marker file and exits with status 2. The packaged systemd unit does not restart a node that exits with this status.
pub(super) fn exit(why: &str) {
    // If the file cannot be written, the cluster's members report the removal to this node again at its next start.
    let _ = MARKER.get().map(|path| std::fs::write(path, why));
    fatal::exit(report(why));
}

/// Informs the parent of a single-machine cluster of the removal, and returns the error for the operator.
fn report(why: &str) -> ExitError {
    if std::env::var_os(SUPERVISED_VARIABLE).is_some() {
        cli::process::logs::print(&format!("{REMOVED_LINE}\n"));
    }
    ExitError::misuse(why)
}
