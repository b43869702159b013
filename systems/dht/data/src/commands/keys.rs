//! The commands on keys of any type, and on whole databases.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;
use crate::config::DATABASES;
use crate::config::keyspace_events::Class;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::hash::HashRef;
use crate::values::list::ListRef;
use crate::values::{Type, ValueRef};
use state::Entry;

pub(super) const DANGEROUS: &[&str] = &["keyspace", "dangerous"];
/// The key specification of the OBJECT subcommands and of MEMORY USAGE.
pub(super) const INSPECTS_SECOND: &[KeySpec] = &[key(2, "RO")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
    on_keys("copy", -3, WRITE | DENYOOM, &[key(1, "RO access"), key(2, "OW update")], copy, "Copies a value to another key."),
    on_keys("del", -2, WRITE | PREFETCHES, &[every(1, "RM delete")], del, "Deletes keys."),
    on_keys("exists", -2, READONLY | FAST | PREFETCHES | NO_TOUCH, &[every(1, "RO")], |a, k, r| count(a, k, r, |k, key| k.inspect(key).is_some()), "Counts the given keys that exist."),
    on_keys("move", 3, WRITE | FAST, READS_AND_UPDATES, move_key, "Moves a key to another database."),
    container("object", "Inspects a value."),
    on_keys("object|encoding", 3, READONLY | NO_TOUCH, INSPECTS_SECOND, encoding, "Returns the Redis name of a value's encoding."),
    on_keys("object|freq", 3, READONLY | NO_TOUCH, INSPECTS_SECOND, frequency, "Returns the logarithmic access counter of a key."),
    on_server("object|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("object")), "Lists the subcommands."),
    on_keys("object|idletime", 3, READONLY | NO_TOUCH, INSPECTS_SECOND, idle_time, "Returns the seconds since a key was last used."),
    on_keys("object|refcount", 3, READONLY | NO_TOUCH, INSPECTS_SECOND, reference_count, "Returns the reference count that Redis would have."),
    on_keys("rename", 3, WRITE, &[key(1, "RW access delete"), key(2, "OW update")], rename, "Renames a key."),
    on_keys("renamenx", 3, WRITE | FAST, &[key(1, "RW access delete"), key(2, "OW insert")], renamenx, "Renames a key if the new name is free."),
    on_keys("touch", -2, READONLY | FAST | PREFETCHES, &[every(1, "RO")], |a, k, r| count(a, k, r, |k, key| k.read(key).is_some()), "Marks keys as used."),
    on_keys("type", 2, READONLY | FAST | NO_TOUCH, INSPECTS, type_of, "Returns the type of a value."),
    on_keys("unlink", -2, WRITE | FAST | PREFETCHES, &[every(1, "RM delete")], del, "Deletes keys, as DEL does."),
    on_stores("flushall", -1, WRITE | IRREVERSIBLE, Reach::Port, |a, k, r| flush(a, k, r, 0..DATABASES), "Deletes all keys.").in_categories(DANGEROUS).in_group("server"),
    on_stores("flushdb", -1, WRITE | IRREVERSIBLE, Reach::Port, |a, k, r| flush(a, k, r, k.database..k.database + 1), "Deletes all keys of the selected database.").in_categories(DANGEROUS).in_group("server"),
    on_stores("swapdb", 3, WRITE | FAST | IRREVERSIBLE, Reach::Node, swapdb, "Exchanges two databases.").in_categories(DANGEROUS).in_group("server"),
]};

const SAME_OBJECT: Error = Error::new("ERR source and destination objects are the same");
const POLICY_NOTE: &str = "Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

/// Counts the keys for which `visit` returns true.
fn count(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    visit: fn(&mut Keyspace<'_>, Key<'_>) -> bool,
) -> Result {
    let mut count = 0;
    keyspace.for_each_key(args.from(1), |keyspace, key| {
        count += usize::from(visit(keyspace, key));
        Ok(())
    })?;
    reply.count(count);
    Ok(())
}

fn del(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    count(args, keyspace, reply, |keyspace, key| keyspace.delete(key))
}

fn type_of(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply
        .resp()
        .simple(keyspace.inspect(args.key(1, keyspace)).map_or("none", |entry| Type::of(&entry).name()));
    Ok(())
}

const RENAME_EVENTS: [&str; 2] = ["rename_from", "rename_to"];
const MOVE_EVENTS: [&str; 2] = ["move_from", "move_to"];

/// Moves a value to a different key, and publishes an event for each of the two keys. Returns whether `from` existed.
fn transfer(keyspace: &mut Keyspace<'_>, from: Key<'_>, to: Key<'_>, events: [&str; 2]) -> bool {
    let replaced = keyspace.replaced_type(to);
    let existed = keyspace.rename(from, to);
    if existed {
        keyspace.notify(Class::GENERIC, events[0], from);
        keyspace.notify(Class::GENERIC, events[1], to);
        keyspace.notify_replaced(to, replaced);
    }
    existed
}

fn rename(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (from, to) = (args.key(1, keyspace), args.key(2, keyspace));
    let exists =
        if from.is(to) { keyspace.exists(from) } else { transfer(keyspace, from, to, RENAME_EVENTS) };
    exists.then(|| reply.ok()).ok_or(Error::NO_SUCH_KEY)
}

fn renamenx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (from, to) = (args.key(1, keyspace), args.key(2, keyspace));
    if !keyspace.exists(from) {
        return Err(Error::NO_SUCH_KEY);
    }
    reply.integer(!keyspace.exists(to) && transfer(keyspace, from, to, RENAME_EVENTS));
    Ok(())
}

fn move_key(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let from = args.key(1, keyspace);
    let to = from.in_database(args.database(2)?);
    if from.is(to) {
        return Err(SAME_OBJECT);
    }
    reply.integer(!keyspace.exists(to) && transfer(keyspace, from, to, MOVE_EVENTS));
    Ok(())
}

/// `COPY source destination [DB database] [REPLACE]`.
fn copy(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (from, mut to) = (args.key(1, keyspace), args.key(2, keyspace));
    let mut replaces = false;
    let mut index = 3;
    while index < args.len() {
        if args.is(index, "REPLACE") {
            replaces = true;
        } else if args.is(index, "DB") && index + 1 < args.len() {
            index += 1;
            to = to.in_database(args.database(index)?);
        } else {
            return Err(Error::SYNTAX);
        }
        index += 1;
    }
    if from.is(to) {
        return Err(SAME_OBJECT);
    }
    let replaced = keyspace.replaced_type(to);
    let is_copied = (replaces || !keyspace.exists(to)) && keyspace.copy(from, to);
    if is_copied {
        keyspace.notify(Class::GENERIC, "copy_to", to);
        keyspace.notify_replaced(to, replaced);
    }
    reply.integer(is_copied);
    Ok(())
}

/// FLUSHDB and FLUSHALL. SYNC and ASYNC behave alike: the keys are removed immediately and their memory is freed in steps.
fn flush(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    databases: core::ops::Range<u8>,
) -> Result {
    if args.len() > 1 + usize::from(args.is(1, "SYNC") || args.is(1, "ASYNC")) {
        return Err(Error::SYNTAX);
    }
    databases.for_each(|database| keyspace.flush(database));
    keyspace.invalidate_all();
    reply.ok();
    Ok(())
}

fn swapdb(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    for (index, error) in [(1, "ERR invalid first DB index"), (2, "ERR invalid second DB index")] {
        args.integer(index).ok().and_then(|number| i32::try_from(number).ok()).ok_or(error)?;
    }
    let (one, other) = (args.database(1)?, args.database(2)?);
    if !keyspace.serves_all_slots() {
        return Err("ERR SWAPDB is not allowed in cluster mode".into());
    }
    if one != other {
        keyspace.swap(one, other);
    }
    reply.ok();
    Ok(())
}

/// Replies with the number that `describe` computes from the key's entry, or with null if the key does not exist.
pub(super) fn describe_entry(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    describe: impl FnOnce(&Entry<'_>) -> Result<i64>,
) -> Result {
    match keyspace.peek_for_read(args.key(1, keyspace)) {
        Some(entry) => reply.integer(describe(&entry)?),
        None => reply.null(),
    }
    Ok(())
}

fn frequency(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let now = keyspace.now;
    let untracked = || {
        format!("ERR An LFU maxmemory policy is not selected, access frequency not tracked. {POLICY_NOTE}")
    };
    describe_entry(args, keyspace, reply, |entry| Ok(entry.frequency(now).ok_or_else(untracked)?.into()))
}

fn idle_time(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let now = keyspace.now;
    describe_entry(args, keyspace, reply, |entry| match entry.frequency(now) {
        Some(_) => {
            Err(format!("ERR An LFU maxmemory policy is selected, idle time not tracked. {POLICY_NOTE}")
                .into())
        }
        None => Ok(entry.idle_seconds(now).into()),
    })
}

fn reference_count(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    /// The integers for which Redis keeps one shared object, instead of one object per key.
    const SHARED: core::ops::Range<i64> = 0..10_000;
    describe_entry(args, keyspace, reply, |entry| {
        let number = wire::resp::integer(entry.as_bytes()).filter(|_| Type::of(entry) == Type::String);
        Ok(if number.is_some_and(|number| SHARED.contains(&number)) { i32::MAX.into() } else { 1 })
    })
}

fn encoding(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    /// The longest string that Redis stores together with its header.
    const EMBEDDED_MAX: usize = 44;
    let name = keyspace.peek_for_read(args.key(1, keyspace)).map(|entry| match ValueRef::of(&entry) {
        ValueRef::String(value) if wire::resp::integer(value.as_bytes()).is_some() => "int",
        ValueRef::String(value) if value.as_bytes().len() <= EMBEDDED_MAX => "embstr",
        ValueRef::String(_) => "raw",
        ValueRef::Hash(HashRef::Buckets(_) | HashRef::Table(_)) => "hashtable",
        ValueRef::Hash(hash) if hash.next_expiry().is_some() => "listpackex",
        ValueRef::Hash(_) | ValueRef::List(ListRef::Packed(_)) => "listpack",
        ValueRef::List(ListRef::Chunked(_)) => "quicklist",
        ValueRef::Set(set) => set.encoding(),
        ValueRef::SortedSet(sorted_set) => sorted_set.encoding(),
        ValueRef::Stream(stream) => stream.encoding(),
    });
    reply.optional(name.map(str::as_bytes));
    Ok(())
}
