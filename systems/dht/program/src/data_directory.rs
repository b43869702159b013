//! Reads the data directory of a stopped server, for `check`, `export` and `salvage`.

use dht::export::Restored;
use machine::{NodeId, Recovered};
use reactor::{ExitError, LogError, LogSummary};
use std::path::Path;

/// Replays the directory of the node `id` into `restored`, without changing the directory.
///
/// # Errors
/// Fails if the directory has no logs or cannot be read. After damage, `restored` has everything before that damage.
pub(crate) fn read(path: &Path, id: u16, restored: &mut Restored) -> Result<Vec<LogSummary>, LogError> {
    if !path.is_dir() {
        return Err(ExitError::unreadable(format!("there is no directory {}", path.display())).into());
    }
    let mut take = |_, stored: Recovered<'_>| restored.take(stored);
    let logs = reactor::read_logs(path, NodeId(id), "dht", dht::LOG_VERSION, &mut take);
    let unknown = restored.end();
    let logs = logs?;
    let problem = if logs.is_empty() {
        format!(
            "{} holds no logs: pass the data directory, which the server logs when it starts",
            path.display()
        )
    } else if unknown > 0 {
        format!("{unknown} records have a format that this version cannot read")
    } else {
        return Ok(logs);
    };
    Err(ExitError::unreadable(problem).into())
}

/// If `error` reports damaged data, replaces the runtime's advice with the advice for `dht`.
pub(crate) fn advise(error: LogError) -> ExitError {
    let LogError::Damaged(damage) = error else { return error.into() };
    ExitError::unreadable(format!(
        "{damage}: restore a backup, or copy the data before the damage with `dht salvage DIR NEW-DIR`. \
         A replicated node should instead rejoin its cluster with an empty directory"
    ))
}
