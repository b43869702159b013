//! Prints the READY line once several threads have all reported that they are ready. Scripts wait for this line at startup.
//!
//! With a shared store (Redis, Valkey or dht), the line is not printed until each core has tried to connect to the store. Otherwise, a
//! script's first request could get status 503 from a healthy service. A worker prints the line once it can run a task, so
//! that a deployment may then stop the old worker.

use cli::process::logs;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

static PENDING: OnceLock<(String, AtomicUsize)> = OnceLock::new();

/// Arranges for `line` to be printed after `reports` calls of [`report`].
pub(super) fn announce_after(reports: usize, line: String) {
    PENDING.get_or_init(|| (line, AtomicUsize::new(reports)));
}

pub(super) fn report() {
    if let Some((line, remaining)) = PENDING.get()
        && remaining.fetch_sub(1, Ordering::AcqRel) == 1
    {
        logs::ready(line);
    }
}
