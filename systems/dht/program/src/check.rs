//! `dht check` verifies that a data directory is readable and summarizes its contents. It changes nothing. The server
//! must be stopped.

use clap::Args;
use dht::export::Restored;
use machine::{NodeId, Recovered};
use reactor::ExitError;
use std::io::Write as _;
use std::path::PathBuf;

/// The options of `dht check`.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The data directory, as given to --data
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// ID of the node that wrote the directory
    #[arg(long, default_value_t = 0)]
    id: u16,
}

/// Replays the logs as a server would at startup. Prints one line per log and then the totals.
///
/// # Errors
/// Status 5 if the directory has no logs or its data cannot be read.
pub fn run(args: &Options) -> Result<(), ExitError> {
    let mut restored = Restored::default();
    let mut take = |_: u16, stored: Recovered<'_>| restored.take(stored);
    let logs = reactor::inspect_logs(&args.data, NodeId(args.id), "dht", dht::LOG_VERSION, &mut take)?;
    if logs.is_empty() {
        let sentence =
            format!("{} holds no logs: pass the directory that was given to --data", args.data.display());
        return Err(ExitError::unreadable(sentence));
    }
    let mut out = std::io::stdout();
    for log in &logs {
        let torn = if log.replayed.is_torn { ", followed by an unfinished write" } else { "" };
        let (parts, records) = (log.replayed.parts, log.replayed.records);
        // Ignore write errors, because the reader may have closed the pipe.
        let _ =
            writeln!(out, "{} core {}: {parts} snapshot parts, {records} records{torn}", log.era, log.core);
    }
    let unknown = restored.end();
    let number = restored
        .last_snapshot()
        .map_or("no snapshot".to_owned(), |number| format!("the last snapshot is number {number}"));
    let _ = writeln!(out, "{} keys in all; {number}", restored.len());
    if unknown > 0 {
        return Err(ExitError::unreadable(format!(
            "{unknown} records have a format that this version cannot read"
        )));
    }
    Ok(())
}
