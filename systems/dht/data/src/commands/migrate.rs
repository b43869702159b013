//! MIGRATE, which moves keys to another server.
//!
//! Redis stops all clients until the other server has answered. Here only the calling client waits. The command encodes the keys and
//! blocks. The client's core then sends them (`service/key_transfers.rs`), and finishes with the internal command `migrate-end`. The
//! keys are watched meanwhile, and only unchanged keys are deleted. So no write is lost, and neither is a key whose target is this store.

use crate::commands::args::Args;
use crate::commands::attempt::Attempt;
use crate::commands::row::*;
use crate::config::replica_of::Primary;
use crate::keyspace::Keyspace;
use crate::keyspace::waiters::{Condition, Errand, KeyTransfer};
use crate::protocol::errors::{Error, Result, shown};
use crate::protocol::reply::Reply;
use crate::rdb;
use crate::values::ValueRef;
use core::ops::Range;
use core::time::Duration;
use machine::WallTime;
use std::collections::BTreeSet;
use wire::resp::{integer, write_request};

const KEYS: &KeyOptions = &KeyOptions { keyword: None, is_half: false, positions: key_positions };

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace", "dangerous"], commands: &[
    // Monitors do not see the command, because it can contain a password.
    Command { flags: WRITE | SKIP_MONITOR, ..blocking("migrate", -6, 0, &[in_options(3, KEYS, "RW access delete")], migrate,
        "Moves keys to another server. It cannot be used in a transaction or a script.") },
    on_keys("migrate-end", -5, WRITE | INTERNAL, &[KeySpec { begin: 3, find: Find::Rest { step: 2 }, usage: "RW delete" }], finish, ""),
]};

/// The timeout if the request has none, as in Redis.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Options<'r> {
    is_copy: bool,
    replaces: bool,
    /// The arguments of AUTH.
    credentials: &'r [&'r [u8]],
    keys: Range<usize>,
}

impl<'r> Options<'r> {
    fn parse(words: &'r [&'r [u8]]) -> Result<Self> {
        let mut options = Self { keys: 3..4, ..Self::default() };
        let mut index = 6;
        while let Some(word) = words.get(index) {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            index += 1;
            if is("COPY") {
                options.is_copy = true;
            } else if is("REPLACE") {
                options.replaces = true;
            } else if is("AUTH") || is("AUTH2") {
                options.credentials =
                    words[index..].get(..1 + usize::from(is("AUTH2"))).ok_or(Error::SYNTAX)?;
                index += options.credentials.len();
            } else if !is("KEYS") {
                return Err(Error::SYNTAX);
            } else if words[3].is_empty() {
                return Ok(Self { keys: index..words.len(), ..options });
            } else {
                return Err(
                    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
                        .into(),
                );
            }
        }
        Ok(options)
    }
}

fn key_positions(words: &[&[u8]]) -> Range<usize> {
    Options::parse(words).map_or(0..0, |options| options.keys)
}

/// `MIGRATE host port key database timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password] [KEYS key …]`.
fn migrate(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    let options = Options::parse(args.words)?;
    let timeout_ms = u64::try_from(args.integer(5)?).ok().filter(|timeout_ms| *timeout_ms > 0);
    args.integer(4)?;
    let mut requests = Vec::new();
    if !options.credentials.is_empty() {
        write_request(&mut requests, &[&[&b"AUTH"[..]], options.credentials].concat());
    }
    write_request(&mut requests, &[b"SELECT", args.at(4)]);
    let (mut keys, now_ms) = (Vec::new(), keyspace.now.millis());
    for name in args.words[options.keys].iter().collect::<BTreeSet<_>>() {
        let Some(entry) = keyspace.peek(keyspace.key(name)) else { continue };
        let payload = rdb::write::dump(ValueRef::of(&entry));
        let ttl_ms =
            entry.expiry.map_or(0, |expiry| expiry.millis().saturating_sub(now_ms).max(1)).to_string();
        let words = [b"RESTORE", *name, ttl_ms.as_bytes(), &payload, b"REPLACE"];
        write_request(&mut requests, &words[..4 + usize::from(options.replaces)]);
        keys.push((name.to_vec(), entry.expiry.map_or(i64::MAX as u64, WallTime::millis)));
        if requests.len() > args.limits.request_max {
            return Err(
                "ERR the keys have more bytes than a request may have; migrate fewer keys at once".into()
            );
        }
    }
    if keys.is_empty() {
        reply.resp().simple("NOKEY");
        return Ok(());
    }
    if !matches!(attempt, Attempt::First(_)) {
        return Err("ERR MIGRATE cannot be used in a transaction or a script".into());
    }
    let port = integer(args.at(2)).and_then(|port| port.try_into().ok());
    let target = port.and_then(|port| Primary::new(str::from_utf8(args.at(1)).ok()?, port));
    let transfer = KeyTransfer {
        target: target.ok_or("IOERR the host or the port of the target instance is invalid")?.address(),
        timeout: timeout_ms.map_or(TIMEOUT_DEFAULT, Duration::from_millis),
        requests: requests.into(),
        preamble_replies: 1 + usize::from(!options.credentials.is_empty()),
        keys,
        // The client's own watches must stay separate.
        watcher: (!options.is_copy).then_some(!keyspace.client),
    };
    if let Some(watcher) = transfer.watcher {
        keyspace.client = watcher;
        transfer.keys.iter().for_each(|(name, _)| keyspace.watch(keyspace.key(name)));
    }
    let errand = Some(Errand::Transfer(Box::new(transfer)));
    attempt.block(
        Condition { keys: 0..0, destination: None, wanted: None, timeout: None, errand },
        Vec::new(),
        reply,
    );
    Ok(())
}

/// `migrate-end watcher error key expiry …` ends the watches, and deletes the keys that the other server has stored. `error` is empty if it
/// has stored all of them. `expiry` is empty for a key that it has not stored.
fn finish(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.client = args.integer(1)? as u64;
    let mut changed = None;
    for index in (3..args.len()).step_by(2) {
        let key = args.key(index, keyspace);
        let has_changed = keyspace.unwatch(key);
        let Some(expiry_ms) = integer(args.at(index + 1)) else { continue };
        if !has_changed {
            keyspace.delete(key);
        } else if keyspace.exists(key) || expiry_ms as u64 > keyspace.now.millis() {
            changed = Some(key.name);
        }
    }
    match (args.at(2), changed) {
        ([], None) => reply.ok(),
        ([], Some(key)) => reply.resp().error(format!(
            "ERR the key '{}' was changed during MIGRATE, so it was not deleted here; the target instance has its earlier value",
            shown(key)
        )),
        (error, _) => reply.resp().error(error),
    }
    Ok(())
}
