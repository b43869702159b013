//! `dht check` verifies that a data directory is readable and summarizes its contents. It changes nothing. The server
//! must be stopped.

use crate::data_directory;
use crate::volume::advise_reader;
use clap::Args;
use dht::export::Restored;
use reactor::ExitError;
use std::io::Write as _;
use std::path::PathBuf;

/// The options of `dht check`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// The data directory, which the server logs when it starts
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// ID of the node that wrote the directory
    #[arg(long, default_value_t = 0)]
    id: u16,
}

/// Replays the logs as a server would at startup. Prints one line per log and per flush, and then the totals.
///
/// # Errors
/// Status 5 if the directory has no logs or its data cannot be read.
pub(crate) fn run(args: &Options) -> Result<(), ExitError> {
    let mut restored = Restored::listing_flushes(None);
    let logs = data_directory::read(&args.data, args.id, &mut restored);
    // Write errors are ignored, because the reader may have closed the pipe.
    let mut out = std::io::stdout();
    for log in logs.iter().flatten() {
        let torn = if log.replayed.is_torn { ", followed by an unfinished write" } else { "" };
        let (parts, records) = (log.replayed.parts, log.replayed.records);
        let _ =
            writeln!(out, "{} core {}: {parts} snapshot parts, {records} records{torn}", log.era, log.core);
        if !args.data.join(&log.era).join(format!("core-{}.watermark", log.core)).exists() {
            eprintln!(
                "{} core {} has no watermark, so the loss of its latest file would go unnoticed",
                log.era, log.core
            );
        }
    }
    for (number, flush) in (1..).zip(restored.flushes()) {
        let databases: Vec<_> = flush.databases.iter().map(u8::to_string).collect();
        let noun = if databases.len() == 1 { "database" } else { "databases" };
        let _ =
            writeln!(out, "flush {number} removed {} keys from {noun} {}", flush.keys, databases.join(", "));
    }
    logs.map_err(|error| advise_reader(&args.data, error))?;
    let number = restored
        .last_snapshot()
        .map_or("no snapshot".to_owned(), |number| format!("the last snapshot is number {number}"));
    let _ = writeln!(out, "{} keys in all; {number}", restored.len());
    Ok(())
}
