//! `dht export` writes all keys as the commands that set them, or as an RDB file. An export of a data directory has the keys that
//! the server would recover at start-up. An export of a running server converts a snapshot of each shard. It scans the keys only on
//! request, because a scan is not consistent.

mod download_error;
mod key_commands;
mod key_reader;
mod leader;
mod output;
mod rdb;
mod server;
mod shards;
mod snapshot;
mod source;
mod stream_reader;

use super::connection::{Access, Connection, now};
use crate::data_directory;
use crate::volume::advise_reader;
use clap::Args;
use cli::security::tls_options::DialOptions;
use dht::export::Restored;
use download_error::DownloadError;
use output::{LeftOut, Output, unwritable};
use reactor::ExitError;
use snapshot::Snapshot;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use wire::resp::write_request;

/// The options of `dht export`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// The data directory of a stopped server, or the address of a running server (HOST, HOST:PORT, `rediss://HOST:PORT`
    /// or a socket path). The server may also be Redis or Valkey. For a stopped cluster, pass one directory of each shard
    #[arg(value_name = "DIR|HOST", required = true)]
    from: Vec<String>,
    /// Export the directories of shards even if slots are missing or were moving
    #[arg(long)]
    allow_partial: bool,
    /// Write an RDB file, which Redis loads at start-up. From a running server it is a point-in-time snapshot of each shard
    #[arg(long)]
    rdb: bool,
    /// Read a running server key by key, not as of one instant. This needs neither the command SYNC nor a temporary file, and does
    /// not make Redis fork
    #[arg(long, conflicts_with = "rdb")]
    scan: bool,
    /// ID of the node that wrote the data directory
    #[arg(long, default_value_t = 0)]
    id: u16,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    dial: DialOptions,
}

/// Writes the export to standard output, and a summary to standard error.
///
/// # Errors
/// Status 5 if the source cannot be read, the output cannot be written, or keys were left out.
pub(crate) fn run(options: &Options) -> Result<(), ExitError> {
    let origin = match &options.from[..] {
        [address] if is_address(address) => {
            let access = Access::new(&[address], options.auth_file.as_deref(), &options.dial)?;
            Origin::Server(Box::new(server::connect(address, &access)?), access)
        }
        _ => Origin::Directory(Box::new(read_directories(options)?)),
    };
    let writer = BufWriter::with_capacity(1 << 20, io::stdout().lock());
    if options.rdb { write_rdb(origin, writer) } else { write_commands(origin, options, Output::new(writer)) }
}

enum Origin<'a> {
    Directory(Box<Restored>),
    Server(Box<Connection>, Access<'a>),
}

fn write_rdb(origin: Origin<'_>, mut writer: impl Write) -> Result<(), ExitError> {
    let summary = match origin {
        Origin::Directory(restored) => {
            format!(
                "{} keys",
                restored.write_rdb(now(), |bytes| writer.write_all(bytes)).map_err(unwritable)?
            )
        }
        Origin::Server(mut server, access) => match server.shard_map()? {
            Some(map) => {
                format!("all shards as an RDB file of {} bytes", shards::copy(&map, &access, &mut writer)?)
            }
            None => format!("an RDB file of {} bytes", rdb::copy(&mut server, &mut writer)?),
        },
    };
    writer.flush().map_err(unwritable)?;
    eprintln!("exported {summary}");
    Ok(())
}

fn write_commands(
    origin: Origin<'_>,
    options: &Options,
    mut output: Output<impl Write>,
) -> Result<(), ExitError> {
    let left_out = match origin {
        Origin::Directory(restored) => write_restored(&restored, &mut output).map(|()| LeftOut::default())?,
        Origin::Server(server, _) if options.scan => server::export(*server, &mut output)?,
        Origin::Server(server, access) => {
            Snapshot::download(*server, &access).map_err(DownloadError::suggest_scan)?.write(&mut output)?
        }
    };
    let keys = output.finish(left_out.other_types + left_out.unreadable)?;
    let counts = [(left_out.other_types, "have another type"), (left_out.unreadable, "could not be read")];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, reason)| format!("{count} that {reason}")).collect();
    if !counts.is_empty() {
        return Err(ExitError::unreadable(format!(
            "exported {keys} keys, and left out {}",
            counts.join(", ")
        )));
    }
    eprintln!("exported {keys} keys");
    Ok(())
}

fn is_address(from: &str) -> bool {
    let path = Path::new(from);
    let is_socket = path.metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    !path.is_dir() && (is_socket || !from.contains('/') || from.contains("://"))
}

/// Reads one directory, or one directory of each shard.
fn read_directories(options: &Options) -> Result<Restored, ExitError> {
    let [path] = &options.from[..] else {
        let read = |path: &String| Ok((path.clone(), recover(Path::new(path), options.id)?));
        let directories = options.from.iter().map(read).collect::<Result<_, ExitError>>()?;
        let joined =
            Restored::join_shards(directories, options.allow_partial).map_err(ExitError::unreadable)?;
        if !joined.has_all_slots() {
            eprintln!("the directories lack some slots, so the export has only a part of the cluster's keys");
        }
        return Ok(joined);
    };
    let restored = recover(Path::new(path), options.id)?;
    if restored.has_moving_slots() && !options.allow_partial {
        return Err(ExitError::unreadable(format!(
            "slots were moving to or from the shard in {path}, so its export could lack keys: \
             pass one directory of each shard in the same command, or add --allow-partial"
        )));
    }
    if !restored.has_all_slots() {
        eprintln!(
            "{path} holds only one shard of a cluster; pass one directory of each shard to get all keys"
        );
    }
    Ok(restored)
}

fn recover(path: &Path, id: u16) -> Result<Restored, ExitError> {
    let mut restored = Restored::default();
    data_directory::read(path, id, &mut restored).map_err(|error| advise_reader(path, error))?;
    Ok(restored)
}

/// Writes the keys that have not expired. A collection is recreated by several requests, and only the last request shows whether the
/// collection has expired. All requests for a key are therefore buffered before any of them is written.
fn write_restored(restored: &Restored, output: &mut Output<impl Write>) -> Result<(), ExitError> {
    restored.libraries().try_for_each(|code| output.library(code))?;
    let now_ms = now().millis() as i64;
    let (mut database, mut commands) = (0, Vec::new());
    let mut finish_key = |database: u8, commands: &[u8]| {
        if commands.is_empty() { Ok(()) } else { output.key(database.into(), commands) }
    };
    let mut written = Ok(());
    restored.each_request(|next_database, words| {
        if let [b"SET" | b"DEL", ..] = words {
            written = finish_key(database, &commands);
            database = next_database;
            commands.clear();
        }
        match words {
            [b"SET", _, _, b"PXAT", at] | [b"PEXPIREAT", _, at]
                if wire::resp::integer(at).is_some_and(|at| at <= now_ms) =>
            {
                commands.clear()
            }
            _ => write_request(&mut commands, words),
        }
        written.is_ok()
    });
    written.and_then(|()| finish_key(database, &commands))
}
