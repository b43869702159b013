//! The hash commands that take their fields in the form `FIELDS numfields field …`. All but HGETDEL are about the expiry of fields.

use crate::commands::args::{Args, MILLIS, SECONDS, TIME_OPTIONS, TimeUnit, UNIX_MILLIS, UNIX_SECONDS};
use crate::commands::expiry::CONDITIONS;
use crate::commands::lists::write_element;
use crate::commands::row::*;
use crate::keyspace::Keyspace;
use crate::keyspace::hashes::HashEditor;
use crate::protocol::errors::{Error, Result, shown};
use crate::protocol::reply::Reply;
use crate::values::hash::Field;
use machine::WallTime;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "hash", categories: &["hash"], commands: &[
    on_keys("hexpire", -6, WRITE | DENYOOM | FAST, UPDATES, |a, k, r| expire(a, k, r, SECONDS),
        "Sets the time to live of fields in seconds."),
    on_keys("hexpireat", -6, WRITE | DENYOOM | FAST, UPDATES, |a, k, r| expire(a, k, r, UNIX_SECONDS),
        "Sets the expiry of fields to a Unix time in seconds."),
    on_keys("hexpiretime", -5, READONLY | FAST, READS, |a, k, r| ttl(a, k, r, UNIX_SECONDS), "Returns the expiry of fields as a Unix time in seconds."),
    on_keys("hgetdel", -5, WRITE | FAST, READS_AND_DELETES, hgetdel, "Returns the values of fields and deletes the fields."),
    on_keys("hgetex", -5, WRITE | FAST | COPIES, READS_AND_UPDATES, hgetex, "Returns the values of fields and changes their expiry."),
    on_keys("hpersist", -5, WRITE | FAST, UPDATES, hpersist, "Removes the expiry of fields."),
    on_keys("hpexpire", -6, WRITE | DENYOOM | FAST, UPDATES, |a, k, r| expire(a, k, r, MILLIS),
        "Sets the time to live of fields in milliseconds."),
    on_keys("hpexpireat", -6, WRITE | DENYOOM | FAST, UPDATES, |a, k, r| expire(a, k, r, UNIX_MILLIS),
        "Sets the expiry of fields to a Unix time in milliseconds."),
    on_keys("hpexpiretime", -5, READONLY | FAST, READS, |a, k, r| ttl(a, k, r, UNIX_MILLIS), "Returns the expiry of fields as a Unix time in milliseconds."),
    on_keys("hpttl", -5, READONLY | FAST, READS, |a, k, r| ttl(a, k, r, MILLIS), "Returns the milliseconds until fields expire."),
    on_keys("hsetex", -6, WRITE | DENYOOM | FAST, UPDATES, hsetex, "Sets fields together with their expiry."),
    on_keys("httl", -5, READONLY | FAST, READS, |a, k, r| ttl(a, k, r, SECONDS), "Returns the seconds until fields expire."),
]};

/// The latest expiry that a field may have, in Unix milliseconds, as in Redis.
const EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

// The reply codes for one field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const NOT_CHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const NOT_POSITIVE: &str = "ERR Number of fields must be a positive integer";

/// Parses `FIELDS numfields field …`, which must begin at `index` and end the request.
fn field_names<'r>(args: &Args<'r>, index: usize, not_positive: &'static str) -> Result<&'r [&'r [u8]]> {
    if !args.is(index, "FIELDS") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let names = &args.words[index + 2..];
    if args.count(index + 1, 1, not_positive)? != names.len() {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(names)
}

fn parse_expiry(args: &Args<'_>, index: usize, unit: TimeUnit, now_ms: i64) -> Result<u64> {
    if args.integer(index)? < 0 {
        return Err("ERR invalid expire time, must be >= 0".into());
    }
    let at_ms = args.time_ms(index, unit, now_ms)?;
    if at_ms > EXPIRY_MAX_MS { Err(args.invalid_expiry()) } else { Ok(at_ms as u64) }
}

/// Sets the expiry of a field, or deletes the field if the time is past. Returns the field's reply code.
fn expire_field(hash: &mut HashEditor<'_, '_>, name: &[u8], at_ms: u64, now: WallTime) -> i64 {
    if at_ms <= now.millis() {
        hash.remove(name);
        return DELETED;
    }
    hash.set_expiry(name, Some(at_ms));
    CHANGED
}

/// Returns the keyspace event to publish after fields were given the expiry `at_ms`. A time in the past deletes the fields.
fn expiry_event(at_ms: u64, now: WallTime) -> &'static str {
    if at_ms <= now.millis() { "hdel" } else { "hexpire" }
}

/// Removes the expiry of a field. Returns the field's reply code.
fn persist_field(hash: &mut HashEditor<'_, '_>, name: &[u8]) -> i64 {
    match hash.get(name).map(|field| field.expiry) {
        None => NO_FIELD,
        Some(None) => NO_EXPIRY,
        Some(Some(_)) => {
            hash.set_expiry(name, None);
            CHANGED
        }
    }
}

fn expire(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, unit: TimeUnit) -> Result {
    let (now, now_ms) = (keyspace.now, keyspace.now_ms());
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let at_ms = parse_expiry(args, 2, unit, now_ms)?;
        let condition = args.choice(3, CONDITIONS);
        let not_positive = "ERR Parameter `numFields` should be greater than 0";
        let names = field_names(args, 3 + usize::from(condition.is_some()), not_positive)?;
        reply.array(names.len());
        for name in names {
            reply.integer(match hash.get(name) {
                None => NO_FIELD,
                Some(field) if condition.is_some_and(|condition| !condition.allows(field.expiry, at_ms)) => {
                    NOT_CHANGED
                }
                Some(_) => expire_field(hash, name, at_ms, now),
            });
        }
        hash.notify(expiry_event(at_ms, now));
        Ok(())
    })?
}

fn ttl(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, unit: TimeUnit) -> Result {
    let since_ms = if unit.is_absolute { 0 } else { keyspace.now.millis() };
    let hash = keyspace.hash(args.key(1, keyspace))?;
    let names = field_names(args, 2, NOT_POSITIVE)?;
    reply.array(names.len());
    for name in names {
        reply.integer(match hash.get(name).map(|field| field.expiry) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(at_ms)) => at_ms.saturating_sub(since_ms).div_ceil(unit.millis as u64) as i64,
        });
    }
    Ok(())
}

fn hpersist(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let names = field_names(args, 2, NOT_POSITIVE)?;
        reply.array(names.len());
        names.iter().for_each(|name| reply.integer(persist_field(hash, name)));
        hash.notify("hpersist");
        Ok(())
    })?
}

fn hgetdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let names = field_names(args, 2, NOT_POSITIVE)?;
        reply.array(names.len());
        for name in names {
            write_element(hash.get(name).map(|field| field.value), reply);
            hash.remove(name);
        }
        hash.notify("hdel");
        Ok(())
    })?
}

/// The options of HGETEX and HSETEX, which may come in any order.
#[derive(Default)]
struct Options<'r> {
    words: &'r [&'r [u8]],
    expiry: Option<u64>,
    /// Whether the request has the option PERSIST (for HGETEX) or KEEPTTL (for HSETEX).
    has_flag: bool,
    /// `Some(true)` for FXX, which requires that all fields exist. `Some(false)` for FNX, which requires that none exists.
    must_exist: Option<bool>,
}

impl<'r> Options<'r> {
    fn parse(args: &Args<'r>, is_set: bool, now_ms: i64) -> Result<Self> {
        let (flag, words_per_field) = if is_set { ("KEEPTTL", 2) } else { ("PERSIST", 1) };
        let mut options = Self::default();
        let mut index = 2;
        while index < args.len() {
            let unit = args.choice(index, TIME_OPTIONS);
            if (unit.is_some() || args.is(index, flag)) && (options.expiry.is_some() || options.has_flag) {
                return Err(format!(
                    "ERR Only one of EX, PX, EXAT, PXAT or {flag} arguments can be specified"
                )
                .into());
            }
            if let Some(unit) = unit {
                index += 1;
                args.get(index).ok_or("ERR missing expire time")?;
                options.expiry = Some(parse_expiry(args, index, unit, now_ms)?);
            } else if args.is(index, flag) {
                options.has_flag = true;
            } else if let Some(must_exist) =
                args.choice(index, &[("FXX", true), ("FNX", false)]).filter(|_| is_set)
            {
                if options.must_exist.replace(must_exist).is_some() {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
            } else if args.is(index, "FIELDS") {
                if !options.words.is_empty() {
                    return Err("ERR FIELDS keyword specified multiple times".into());
                }
                args.get(index + 1).ok_or_else(|| args.wrong_arity())?;
                let length = args.item_count(index + 1, "ERR invalid number of fields")? * words_per_field;
                options.words =
                    args.words[index + 2..].get(..length).ok_or("ERR wrong number of arguments")?;
                index += 1 + length;
            } else {
                return Err(format!("ERR unknown argument: {}", shown(args.at(index))).into());
            }
            index += 1;
        }
        if options.words.is_empty() { Err("ERR missing FIELDS argument".into()) } else { Ok(options) }
    }
}

fn hgetex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (now, now_ms) = (keyspace.now, keyspace.now_ms());
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let options = Options::parse(args, false, now_ms)?;
        // Check the length of the reply before changing any field, because an error would not undo the changes.
        let length =
            options.words.iter().filter_map(|name| hash.get(name)).map(|field| field.value.text_length());
        if length.sum::<usize>() > args.limits.reply_max {
            return Err(Error::REPLY_TOO_LONG);
        }
        reply.array(options.words.len());
        for name in options.words {
            write_element(hash.get(name).map(|field| field.value), reply);
            if let Some(at_ms) = options.expiry {
                expire_field(hash, name, at_ms, now);
            } else if options.has_flag {
                persist_field(hash, name);
            }
        }
        hash.notify(options.expiry.map_or("hpersist", |at_ms| expiry_event(at_ms, now)));
        Ok(())
    })?
}

fn hsetex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (now, now_ms) = (keyspace.now, keyspace.now_ms());
    let options = Options::parse(args, true, now_ms)?;
    let (pairs, _) = options.words.as_chunks();
    let is_set = keyspace.edit_hash(args.key(1, keyspace), |hash| {
        if options
            .must_exist
            .is_some_and(|must| pairs.iter().any(|[name, _]| hash.get(name).is_some() != must))
        {
            return false;
        }
        for [name, value] in pairs {
            let expiry =
                if options.has_flag { hash.get(name).and_then(|old| old.expiry) } else { options.expiry };
            if expiry.is_some_and(|at_ms| at_ms <= now.millis()) {
                hash.remove(name);
            } else {
                hash.set(Field::new(name, value, expiry));
            }
        }
        hash.notify("hset");
        if let Some(at_ms) = options.expiry {
            hash.notify(expiry_event(at_ms, now));
        }
        true
    })?;
    reply.integer(is_set);
    Ok(())
}
