//! `dht import` loads an export, or the RDB or append-only files of Redis or Valkey, into a server.
//!
//! Bad input must not leave the server half changed, so the whole input is verified before the first key is sent.
//!
//! The commands of an append-only file are never sent to the server. If they were, `INCR` would add to a value that the server
//! already has, `FLUSHALL` would remove unrelated keys, and a key could expire before a later command extends its expiry.
//! Instead, the commands are replayed in this process, on an empty keyspace, and the server receives each resulting key. A
//! snapshot or an export needs no replay, and is streamed.

mod command;
pub(crate) mod conversion;
mod input;
mod manifest;
mod reader;
pub(crate) mod redis_files;
mod replay;
mod report;
mod source;
mod target;

use super::connection::{Access, Connection};
use crate::shard_map::Shard;
use clap::Args;
use cli::security::tls_options::DialOptions;
use dht::import::Loaded;
use reactor::ExitError;
use report::Report;
use source::Source;
use std::path::PathBuf;
use target::Target;

/// The options of `dht import`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// The output of `dht export`, or a snapshot (dump.rdb), append-only file or appendonlydir of Redis or Valkey; - for
    /// standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// HOST, HOST:PORT, `rediss://HOST:PORT` or socket path of the server
    #[arg(long, value_name = "HOST", default_value = "127.0.0.1:6379")]
    to: String,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    dial: DialOptions,
    /// If an export or an append-only file is truncated, import its complete commands and transactions
    #[arg(long)]
    allow_truncated: bool,
    /// Import only the keys that belong to this shard, and no function libraries. This restores a lost shard from a backup of the
    /// whole cluster
    #[arg(long, value_name = "NAME", conflicts_with = "check")]
    shard: Option<String>,
    /// Only verify that the input is readable and complete, without connecting to a server
    #[arg(long)]
    check: bool,
}

/// Imports the input, and writes a summary to standard error.
///
/// # Errors
/// Status 5 if the input is unreadable, truncated or damaged. In that case, no key has been changed. The status is also 5 if
/// the connection to the server is lost, or if anything was left out or refused.
pub(crate) fn run(options: &Options) -> Result<(), ExitError> {
    let access = Access::new(&[&options.to], options.auth_file.as_deref(), &options.dial)?;
    let connect = || Connection::open(&options.to, &access);
    if !options.check {
        // A wrong address should fail at once. The connection is not kept, because it could time out while the input is verified.
        drop(connect()?);
    }
    let mut report = Report::default();
    let truncation_hint = (!options.allow_truncated).then_some("--allow-truncated imports the complete part");
    let source = input::open(&options.file)
        .and_then(|files| {
            Source::verify(
                files,
                truncation_hint,
                &dht::RenamedCommands::default(),
                dht::MessageWindow::STANDARD,
                &mut report,
            )
        })
        .map_err(|error| ExitError::unreadable(format!("{}; nothing was imported", error.sentence)))?;
    if options.check {
        eprintln!("the input is readable");
        return Ok(());
    }
    let mut server = connect()?;
    server.check_cluster_mode()?;
    let shard = options.shard.as_deref().map(|name| find_shard(&mut server, name)).transpose()?;
    let mut target = Target::new(server, report)?;
    let sent = match shard {
        Some(shard) => {
            let mut skipped = 0_u64;
            let sent = source.each_key(|loaded| match loaded {
                Loaded::Key(key) if !shard.owns(key.slot()) => {
                    skipped += 1;
                    Ok(())
                }
                loaded => target.add(loaded),
            });
            eprintln!("skipped {skipped} keys of other shards");
            sent
        }
        None => {
            let sent = source.libraries().iter().try_for_each(|library| target.add_library(library));
            sent.and_then(|()| source.each_key(|key| target.add(key)))
        }
    };
    target.finish(sent)
}

fn find_shard(server: &mut Connection, name: &str) -> Result<Shard, ExitError> {
    let Some(map) = server.shard_map()? else {
        return Err(ExitError::misuse("--shard needs a cluster of several shards, and a user with @admin"));
    };
    if map.operation.is_some() {
        return Err(ExitError::misuse("--shard cannot be used while slots move: see `dht cluster status`"));
    }
    let shard = map.shards.into_iter().find(|shard| shard.name == name);
    shard.ok_or_else(|| ExitError::misuse(format!("the cluster has no shard {name}")))
}
