//! Remembers which logs have lost lines, for the list of problems.

use balancer::{Kind, Problem};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A log counts as repaired when it has lost no line for this long.
const LOSS_LIFETIME: Duration = Duration::from_secs(60);

/// The latest loss of each log, by its name. The threads that write logs outlive each configuration.
static LOSSES: Mutex<BTreeMap<String, (Instant, String)>> = Mutex::new(BTreeMap::new());

/// Lists the problem that the log with this name has lost lines.
pub(super) fn report(name: &str, text: &str) {
    LOSSES.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into(), (Instant::now(), text.into()));
}

pub(super) fn recent_losses() -> Vec<Problem> {
    let mut losses = LOSSES.lock().unwrap_or_else(PoisonError::into_inner);
    losses.retain(|_, (at, _)| at.elapsed() < LOSS_LIFETIME);
    losses
        .values()
        .map(|(_, text)| Problem::new("", Kind::Log, "a log has lost lines", text).already_logged())
        .collect()
}
