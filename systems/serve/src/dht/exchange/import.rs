//! `dht import` loads an export, or the RDB or append-only files of Redis or Valkey, into a server.
//!
//! Bad input must not leave the server half changed, so the whole input is verified before the first key is sent.
//!
//! The commands of an append-only file are never sent to the server. There, `INCR` would build on a key that is already
//! present, `FLUSHALL` would remove unrelated keys, and a key would expire before the command that extends its life.
//! Instead, the commands are replayed here, on an empty keyspace, and the server receives each resulting key.
//! A snapshot or an export needs no replay, and is streamed.

mod command;
mod cursor;
mod elements;
mod exported;
mod extent;
mod input;
mod lzf;
mod manifest;
mod rdb;
mod reader;
mod record;
mod replay;
mod report;
mod requests;
mod target;
mod text;

use super::connection::Connection;
use clap::Args;
use input::InputFile;
use reactor::ExitError;
use reader::Reader;
use record::Record;
use replay::Replay;
use report::Report;
use std::io::ErrorKind;
use std::path::PathBuf;
use target::Target;

/// The options of `dht import`.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The output of `dht export`, or a snapshot (dump.rdb), append-only file or appendonlydir of Redis or Valkey; - for
    /// standard input. Strings, hashes and lists are imported
    #[arg(value_name = "FILE")]
    file: String,
    /// HOST, HOST:PORT or socket path of the server
    #[arg(long, value_name = "HOST", default_value = "127.0.0.1:6379")]
    to: String,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// If an export or an append-only file is truncated, import its complete commands and transactions
    #[arg(long)]
    allow_truncated: bool,
    /// Only verify that the input is readable and complete, without connecting to a server
    #[arg(long)]
    check: bool,
}

/// Imports the input, and writes a summary to standard error.
///
/// # Errors
/// Status 5 if the input is unreadable, truncated or damaged; no key has changed then. Also status 5 if the connection to
/// the server is lost, or if anything was left out or refused.
pub fn run(options: &Options) -> Result<(), ExitError> {
    let connect = || Connection::open(&options.to, options.auth_file.as_deref());
    if !options.check {
        // A wrong address should fail at once. The connection is not kept, because it could time out while the input is verified.
        drop(connect()?);
    }
    let mut report = Report::default();
    let (files, replay) = prepare(options, &mut report)
        .map_err(|error| ExitError::unreadable(format!("{}; nothing was imported", error.sentence)))?;
    if options.check {
        eprintln!("the input is readable");
        return Ok(());
    }
    let mut target = Target::new(connect()?, report)?;
    let sent = match replay {
        Some(replay) => replay.into_records().try_for_each(|record| target.add(record)),
        None => files.iter().try_for_each(|file| read(file, |record| target.add(record))),
    };
    target.finish(sent)
}

/// Opens and verifies the input. If the input has commands that are not part of an export, also replays them and returns the
/// result.
fn prepare(options: &Options, report: &mut Report) -> Result<(Vec<InputFile>, Option<Replay>), ExitError> {
    let mut files = input::open(&options.file)?;
    let mut has_commands = false;
    let count = files.len();
    for (index, file) in files.iter_mut().enumerate() {
        has_commands |= verify(file, index + 1 == count, options.allow_truncated)?;
    }
    if !has_commands {
        return Ok((files, None));
    }
    let mut replay = Replay::default();
    for file in &files {
        read(file, |record| replay.apply(record, &file.name, report))?;
    }
    Ok((files, Some(replay)))
}

/// Reads a file to its end, and returns whether it needs a replay. If its truncation is allowed, shortens `file` to the
/// part that is complete. Only the last file can be torn by a crash; a gap before it would corrupt later commands.
fn verify(file: &mut InputFile, is_last: bool, allow_truncated: bool) -> Result<bool, ExitError> {
    let mut reader = Reader::new(file.content.clone());
    let mut has_commands = false;
    let error = loop {
        match reader.next() {
            Ok(Some(Record::Command(command))) => {
                has_commands = true;
                // An append-only file begins with SELECT, so this is probably an export of an earlier release.
                if command.position == 0 && command.name == "SET" {
                    eprintln!(
                        "{} has no markers, so commands missing at its end cannot be detected",
                        file.name
                    );
                }
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(has_commands),
            Err(error) => break error,
        }
    };
    let problem = reader.describe(&file.name, &error);
    match reader.complete_length().filter(|_| is_last && error.kind() == ErrorKind::UnexpectedEof) {
        Some(length) if allow_truncated => {
            eprintln!("{problem}; only the first {length} bytes are imported");
            file.content = file.content.slice(0, length);
            Ok(has_commands)
        }
        Some(_) => {
            Err(ExitError::unreadable(format!("{problem} (--allow-truncated imports the complete part)")))
        }
        None => Err(ExitError::unreadable(problem)),
    }
}

/// Passes each record of a verified file to `visit`.
fn read(file: &InputFile, mut visit: impl FnMut(Record) -> Result<(), ExitError>) -> Result<(), ExitError> {
    let mut reader = Reader::new(file.content.clone());
    loop {
        match reader.next_verified() {
            Ok(Some(record)) => visit(record)?,
            Ok(None) => return Ok(()),
            Err(error) => return Err(ExitError::unreadable(reader.describe(&file.name, &error))),
        }
    }
}
