//! Remembers the running attempts of imported jobs that cannot outlive the node, so that its next process can have them repeated.
//!
//! The log cannot provide this list: on a full disk, it shows attempts as running although they have finished. The file needs no fsync,
//! because no attempt is repeated after a reboot. If the file is missing or invalid, the attempts stay lost.

use crate::config::Config;
use crate::job::JobId;
use core::time::Duration;
use machine::{Context, Instant, Parcel, Ticket, Work};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) const CONFINED_RUNS: Ticket = Ticket(u64::from_be_bytes(*b"confined"));

const RETRY_AFTER: Duration = Duration::from_secs(1);

type Attempts = BTreeSet<(JobId, u32)>;

#[derive(Default)]
pub(crate) struct ConfinedRuns {
    /// `None` if the node has no data directory, as in simulations.
    path: Option<PathBuf>,
    /// The content of the file when this process started, or `None` until it has been read.
    killed: Option<Attempts>,
    /// The latest list that this process has stored or is storing. It is `None` after a failure.
    stored: Option<Attempts>,
    is_writing: bool,
    /// After a failure, the time of the next try.
    retry_at: Option<Instant>,
}

impl ConfinedRuns {
    pub(super) fn open(config: &Config, cx: &mut impl Context) -> Self {
        let path = config.storage.data_dir.as_ref().map(|directory| directory.join("confined-runs"));
        if let Some(path) = path.clone() {
            let work = move || Parcel::new(read(&path).unwrap_or_default(), 0);
            cx.run_blocking(CONFINED_RUNS, Work::new(work));
        }
        Self {
            killed: path.is_none().then(Attempts::new),
            path,
            stored: Some(Attempts::new()),
            ..Self::default()
        }
    }

    /// Returns the attempts that were killed with an earlier process of this node, or `None` while the file is being read.
    pub(super) fn killed(&self) -> Option<&Attempts> {
        self.killed.as_ref()
    }

    /// Stores the list if it has changed. The call has no effect while the file is in use, so the caller must repeat it after each event.
    pub(super) fn store(&mut self, running: &Attempts, cx: &mut impl Context) {
        let is_waiting = self.is_writing || self.killed.is_none() || self.retry_at > Some(cx.now());
        if is_waiting || self.stored.as_ref() == Some(running) {
            return;
        }
        let Some(path) = self.path.clone() else { return };
        self.stored = Some(running.clone());
        self.is_writing = true;
        let text = serde_json::json!(running).to_string();
        let work = move || Parcel::new(replace(&path, &text), 0);
        cx.run_blocking(CONFINED_RUNS, Work::new(work));
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel, now: Instant) {
        self.is_writing = false;
        if self.killed.is_none() {
            self.killed = Some(result.open().unwrap_or_default());
        } else if !result.open::<bool>().unwrap_or_default() {
            self.stored = None;
            self.retry_at = Some(now + RETRY_AFTER);
        }
    }
}

fn read(path: &Path) -> Option<Attempts> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Replaces the file, and returns whether that has succeeded. Otherwise deletes it, because an outdated list could repeat a finished attempt.
fn replace(path: &Path, text: &str) -> bool {
    let new = path.with_extension("new");
    let replaced = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
    replaced.inspect_err(|_| drop(fs::remove_file(path))).is_ok()
}
