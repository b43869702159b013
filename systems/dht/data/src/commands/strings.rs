//! The commands on strings and counters.

use crate::commands::args::{Args, MILLIS, SECONDS, TimeUnit};
use crate::commands::row::*;
use crate::commands::set_options::{self, COMPARISONS, Condition, SetOptions, Syntax};
use crate::config::keyspace_events::Class;
use crate::keyspace::{Key, Keyspace, expiry_at};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::ValueRef;
use crate::values::long_double::LongDouble;
use core::fmt::NumBuffer;
use machine::blob::BLOB_MIN;
use state::{Expiry, Value, View};

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "string", categories: &["string"], commands: &[
    on_keys("append", 3, WRITE | DENYOOM | FAST, INSERTS, append, "Appends bytes to a string."),
    on_keys("decr", 2, WRITE | DENYOOM | FAST, READS_AND_UPDATES, |a, k, r| increment(a, k, r, -1), "Subtracts one from an integer."),
    on_keys("decrby", 3, WRITE | DENYOOM | FAST, READS_AND_UPDATES, decrby, "Subtracts a number from an integer."),
    on_keys("delex", -2, WRITE | FAST, &[key(1, "RW delete variable_flags")], delex, "Deletes a key if its value or its digest meets a condition."),
    on_keys("delifeq", 3, WRITE | FAST, &[key(1, "RM delete")], delifeq, "Deletes a key if it has the given value."),
    on_keys("digest", 2, READONLY | FAST, READS, digest, "Returns the XXH3 hash of a string."),
    on_keys("get", 2, READONLY | FAST, READS, get, "Returns a string."),
    on_keys("getdel", 2, WRITE | FAST, READS_AND_DELETES, getdel, "Returns a string and deletes its key."),
    on_keys("getex", -2, WRITE | FAST, READS_AND_UPDATES, getex, "Returns a string and changes its expiry."),
    on_keys("getrange", 4, READONLY, READS, getrange, "Returns a part of a string."),
    on_keys("getset", 3, WRITE | DENYOOM | FAST, READS_AND_UPDATES, getset, "Stores a string and returns the previous one."),
    on_keys("incr", 2, WRITE | DENYOOM | FAST, READS_AND_UPDATES, |a, k, r| increment(a, k, r, 1), "Adds one to an integer."),
    on_keys("incrby", 3, WRITE | DENYOOM | FAST, READS_AND_UPDATES, |a, k, r| increment(a, k, r, a.integer(2)?), "Adds a number to an integer."),
    on_keys("incrbyfloat", 3, WRITE | DENYOOM | FAST, READS_AND_UPDATES, incrbyfloat, "Increments a floating-point number."),
    on_keys("mget", -2, READONLY | FAST | PREFETCHES, &[every(1, "RO access")], mget, "Returns several strings."),
    on_keys("mset", -3, WRITE | DENYOOM | PREFETCHES, &[every(2, "OW update")], mset, "Stores several strings."),
    on_keys("msetex", -4, WRITE | DENYOOM, &[counted(2, "OW update")], msetex, "Stores several strings with one expiry and one condition."),
    on_keys("msetnx", -3, WRITE | DENYOOM, &[every(2, "OW insert")], msetnx, "Stores several strings if none of the keys exists."),
    on_keys("psetex", 4, WRITE | DENYOOM, OVERWRITES, |a, k, r| set_expiring(a, k, r, MILLIS),
        "Stores a string that expires after a given number of milliseconds."),
    on_keys("set", -3, WRITE | DENYOOM, &[key(1, "RW access update variable_flags")], set, "Stores a string, with an optional condition and expiry."),
    on_keys("setex", 4, WRITE | DENYOOM, OVERWRITES, |a, k, r| set_expiring(a, k, r, SECONDS),
        "Stores a string that expires after a given number of seconds."),
    on_keys("setnx", 3, WRITE | DENYOOM | FAST, &[key(1, "OW insert")], msetnx, "Stores a string if the key does not exist."),
    on_keys("setrange", 4, WRITE | DENYOOM, UPDATES, setrange, "Overwrites a part of a string."),
    on_keys("strlen", 2, READONLY | FAST, INSPECTS, strlen, "Returns the length of a string."),
    on_keys("substr", 4, READONLY, READS, getrange, "Returns a part of a string, as GETRANGE does."),
]};

fn get(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.value(keyspace.string(args.key(1, keyspace))?);
    Ok(())
}

fn set(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    if args.len() > 3 {
        return set_with_options(args, keyspace, reply);
    }
    store(keyspace, args.key(1, keyspace), args.value(2), Expiry::Never);
    reply.ok();
    Ok(())
}

/// Stores a string as SET does, and publishes the notifications of that command.
#[inline(always)]
fn store(keyspace: &mut Keyspace<'_>, key: Key<'_>, value: Value<'_>, expiry: Expiry) {
    let replaced = keyspace.replaced_type(key);
    keyspace.set_string(key, value, expiry);
    keyspace.notify_replaced(key, replaced);
    keyspace.notify(Class::STRING, "set", key);
    if matches!(expiry, Expiry::At(_)) {
        keyspace.notify(Class::GENERIC, "expire", key);
    }
}

fn set_with_options(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let options = SetOptions::parse(args, 3, Syntax::Set)?;
    let expiry = options.expiry(args, keyspace.now_ms())?.unwrap_or(Expiry::Never);
    if options.returns_old {
        reply.value(keyspace.string(key)?);
    }
    let is_allowed = match options.condition {
        None => true,
        Some((Condition::Absent, _)) => !keyspace.exists(key),
        Some((Condition::Present, _)) => keyspace.exists(key),
        Some((Condition::Compare(comparison), index)) => match keyspace.string_for_update(key)? {
            Some(value) => comparison.holds(value, args.at(index))?,
            None => !comparison.wants_equal,
        },
    };
    if is_allowed {
        store(keyspace, key, args.value(2), expiry);
    }
    match (options.returns_old, is_allowed) {
        (true, _) => {}
        (false, true) => reply.ok(),
        (false, false) => reply.null(),
    }
    Ok(())
}

fn set_expiring(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    unit: TimeUnit,
) -> Result {
    let expiry = expiry_at(args.positive_time_ms(2, unit, keyspace.now_ms())?);
    store(keyspace, args.key(1, keyspace), args.value(3), Expiry::At(expiry));
    reply.ok();
    Ok(())
}

fn getset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    get(args, keyspace, reply)?;
    store(keyspace, args.key(1, keyspace), args.value(2), Expiry::Never);
    Ok(())
}

fn getdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    get(args, keyspace, reply)?;
    keyspace.delete(args.key(1, keyspace));
    Ok(())
}

fn getex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let options = SetOptions::parse(args, 2, Syntax::GetEx)?;
    get(args, keyspace, reply)?;
    // As in Redis, an invalid expiry time is an error only if the key exists.
    let Some(old_expiry) = keyspace.peek(key).map(|entry| entry.expiry) else { return Ok(()) };
    match options.expiry(args, keyspace.now_ms())? {
        Some(Expiry::At(expiry)) => keyspace.change_expiry(key, Some(expiry)),
        Some(Expiry::Never) if old_expiry.is_some() => keyspace.change_expiry(key, None),
        Some(Expiry::Never | Expiry::Keep) | None => {}
    }
    Ok(())
}

fn delex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let is_allowed = match args.len() {
        2 => true,
        4 => match keyspace.string_for_update(key) {
            Ok(None) => false,
            Ok(Some(value)) => {
                let comparison = args
                    .choice(2, COMPARISONS)
                    .ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?;
                comparison.holds(value, args.at(3))?
            }
            Err(_) => return Err("ERR Key should be of string type if conditions are specified".into()),
        },
        _ => return Err(args.wrong_arity()),
    };
    reply.integer(is_allowed && keyspace.delete(key));
    Ok(())
}

fn delifeq(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    reply.integer(keyspace.string_for_update(key)? == Some(args.at(2)) && keyspace.delete(key));
    Ok(())
}

fn digest(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let digest = keyspace.string(args.key(1, keyspace))?.map(|value| set_options::digest(value.as_bytes()));
    reply.optional(digest.as_ref().map(String::as_bytes));
    Ok(())
}

fn mget(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.array(args.len() - 1);
    keyspace.for_each_key(args.from(1), |keyspace, key| {
        match keyspace.read(key) {
            Some(ValueRef::String(value)) => reply.value(Some(value)),
            Some(_) | None => reply.null(),
        }
        reply.check_length(args.limits.reply_max)
    })
}

fn mset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    set_pairs(args, keyspace, 1..args.len(), None, Expiry::Never)?;
    reply.ok();
    Ok(())
}

fn msetnx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.integer(set_pairs(args, keyspace, 1..args.len(), Some(Condition::Absent), Expiry::Never)?);
    Ok(())
}

fn msetex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let count = args.item_count(1, "ERR invalid numkeys value")?;
    if count > (args.len() - 2) / 2 {
        return Err("ERR wrong number of key-value pairs".into());
    }
    let pairs = 2..2 + 2 * count;
    let options = SetOptions::parse(args, pairs.end, Syntax::MSetEx)?;
    let expiry = options.expiry(args, keyspace.now_ms())?.unwrap_or(Expiry::Never);
    reply.integer(set_pairs(
        args,
        keyspace,
        pairs,
        options.condition.map(|(condition, _)| condition),
        expiry,
    )?);
    Ok(())
}

/// If all keys meet the condition, stores the key-value pairs and returns true. `pairs` is the range of arguments that holds the pairs.
fn set_pairs(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    pairs: core::ops::Range<usize>,
    condition: Option<Condition>,
    expiry: Expiry,
) -> Result<bool> {
    if !pairs.len().is_multiple_of(2) {
        return Err(args.wrong_arity());
    }
    let is_allowed = condition.is_none_or(|condition| {
        let must_exist = condition == Condition::Present;
        pairs.clone().step_by(2).all(|index| keyspace.exists(args.key(index, keyspace)) == must_exist)
    });
    if is_allowed {
        let mut value = pairs.start + 1;
        keyspace.for_each_key(pairs.step_by(2).map(|index| args.at(index)), |keyspace, key| {
            store(keyspace, key, args.value(value), expiry);
            value += 2;
            Ok(())
        })?;
    }
    Ok(is_allowed)
}

fn strlen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.string(args.key(1, keyspace))?.map_or(0, |value| value.as_bytes().len()));
    Ok(())
}

fn getrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (first, last) = (args.integer(2)?, args.integer(3)?);
    let value = keyspace.string(args.key(1, keyspace))?.unwrap_or(View::Bytes(b""));
    let length = value.as_bytes().len();
    let offset = |index: i64| {
        usize::try_from(index).unwrap_or_else(|_| length.saturating_sub(index.unsigned_abs() as usize))
    };
    let range = offset(first)..offset(last).saturating_add(1).min(length);
    match value {
        _ if range.is_empty() || (last < first && first < 0) => reply.bulk(b""),
        View::Blob(blob) if range.len() >= BLOB_MIN => reply.blob(blob.slice(range)),
        View::Blob(_) | View::Bytes(_) => reply.bulk(&value.as_bytes()[range]),
    }
    Ok(())
}

fn append(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let old_length = keyspace.string_for_update(key)?.map(<[u8]>::len);
    let length = old_length.unwrap_or(0) + args.at(2).len();
    match old_length {
        _ if length > args.limits.value_max => return Err(Error::VALUE_TOO_LONG),
        Some(offset) => keyspace.patch_string(key, offset, args.at(2)),
        None => keyspace.set_string(key, args.value(2), Expiry::Never),
    }
    keyspace.notify(Class::STRING, "append", key);
    reply.count(length);
    Ok(())
}

fn setrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let offset = usize::try_from(args.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let mut length = keyspace.string_for_update(key)?.map_or(0, <[u8]>::len);
    if !args.at(3).is_empty() {
        let end = offset.saturating_add(args.at(3).len());
        if end > args.limits.value_max {
            return Err(Error::VALUE_TOO_LONG);
        }
        keyspace.patch_string(key, offset, args.at(3));
        keyspace.notify(Class::STRING, "setrange", key);
        length = length.max(end);
    }
    reply.count(length);
    Ok(())
}

fn decrby(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    increment(args, keyspace, reply, args.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?)
}

fn increment(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, by: i64) -> Result {
    let key = args.key(1, keyspace);
    let old =
        keyspace.string_for_update(key)?.map_or(Some(0), wire::resp::integer).ok_or(Error::NOT_AN_INTEGER)?;
    let sum = old.checked_add(by).ok_or(Error::OVERFLOW)?;
    keyspace.set_string(key, Value::Bytes(sum.format_into(&mut NumBuffer::new()).as_bytes()), Expiry::Keep);
    keyspace.notify(Class::STRING, "incrby", key);
    reply.integer(sum);
    Ok(())
}

fn incrbyfloat(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let old = keyspace.string_for_update(key)?.map_or(Some(LongDouble::default()), LongDouble::parse);
    let (old, by) = old.zip(LongDouble::parse(args.at(2))).ok_or(Error::NOT_A_FLOAT)?;
    let sum = old.plus(by).ok_or(Error::NOT_FINITE)?.text();
    keyspace.set_string(key, Value::Bytes(sum.as_bytes()), Expiry::Keep);
    keyspace.notify(Class::STRING, "incrbyfloat", key);
    reply.bulk(sum.as_bytes());
    Ok(())
}
