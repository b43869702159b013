//! Remembers across restarts that this node has reported a full disk, so that its next process reports the recovery.
//!
//! The log has the same fact only if the disk has filled slowly enough for the node to write it. The marker is an empty file, which
//! needs no data block.

use crate::config::Config;
use machine::{Context, Parcel, Ticket, Work};
use std::fs;
use std::path::PathBuf;

pub(crate) const DISK_MARKER: Ticket = Ticket(u64::from_be_bytes(*b"diskfull"));

#[derive(Default)]
pub(crate) struct DiskMarker {
    /// `None` if the node has no data directory, as in simulations.
    path: Option<PathBuf>,
    /// `None` while the file is being examined, created or removed.
    is_set: Option<bool>,
}

impl DiskMarker {
    pub(super) fn open(config: &Config, cx: &mut impl Context) -> Self {
        let path = config.storage.data_dir.as_ref().map(|directory| directory.join("disk-full"));
        if let Some(path) = path.clone() {
            cx.run_blocking(DISK_MARKER, Work::new(move || Parcel::new(path.exists(), 0)));
        }
        Self { is_set: path.is_none().then_some(false), path }
    }

    /// Returns `None` while the file is in use.
    pub(super) const fn is_set(&self) -> Option<bool> {
        self.is_set
    }

    /// Creates or removes the file, unless it is in use. A failure is ignored, because it only omits or repeats a report of a recovery.
    pub(super) fn store(&mut self, is_set: bool, cx: &mut impl Context) {
        if self.is_set != Some(!is_set) {
            return;
        }
        let Some(path) = self.path.clone() else { return };
        self.is_set = None;
        let work = move || {
            let _ = if is_set { fs::write(path, "") } else { fs::remove_file(path) };
            Parcel::new(is_set, 0)
        };
        cx.run_blocking(DISK_MARKER, Work::new(work));
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel) {
        self.is_set = Some(result.open().unwrap_or_default());
    }
}
