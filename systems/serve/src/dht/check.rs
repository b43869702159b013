//! `dht check`: whether what a directory keeps can be read, and what there is of it. Changes nothing, and is for a
//! program that does not run.

use clap::Args;
use dht::export::Restored;
use machine::{NodeId, Recovered};
use reactor::ExitError;
use std::io::Write as _;
use std::path::PathBuf;

/// What is typed about it.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The data directory, as given to --data
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// ID of the node that wrote the directory
    #[arg(long, default_value_t = 0)]
    id: u16,
}

/// Reads everything, as a start would; a line on standard output for each core's log, and what it comes to.
///
/// # Errors
/// Status 5, with a sentence, for what cannot be read.
pub fn run(asked: &Options) -> Result<(), ExitError> {
    let mut restored = Restored::default();
    let mut take = |_: u16, stored: Recovered<'_>| restored.take(stored);
    let looked = reactor::inspect_logs(&asked.data, NodeId(asked.id), "dht", dht::LOG_VERSION, &mut take)?;
    if looked.is_empty() {
        let sentence = format!("{} holds no logs: name what --data named", asked.data.display());
        return Err(ExitError::unreadable(sentence));
    }
    let mut out = std::io::stdout();
    for log in &looked {
        let torn = if log.replayed.is_torn { ", behind them an unfinished write" } else { "" };
        let (parts, records) = (log.replayed.parts, log.replayed.records);
        // Whoever asked may not care to read it all.
        let _ =
            writeln!(out, "{} core {}: {parts} snapshot parts, {records} records{torn}", log.era, log.core);
    }
    let unread = restored.end();
    let number = restored
        .last_snapshot()
        .map_or("no snapshot".to_owned(), |number| format!("the last snapshot is number {number}"));
    let _ = writeln!(out, "{} keys in all; {number}", restored.len());
    if unread > 0 {
        return Err(ExitError::unreadable(format!("{unread} records hold what this program does not know")));
    }
    Ok(())
}
