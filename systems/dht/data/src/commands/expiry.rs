//! The commands about the expiry of keys.

use crate::commands::args::{Args, MILLIS, SECONDS, TimeUnit, UNIX_MILLIS, UNIX_SECONDS};
use crate::commands::row::*;
use crate::keyspace::{Keyspace, expiry_at};
use crate::protocol::errors::{Result, shown};
use crate::protocol::reply::Reply;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
    on_keys("expire", -3, WRITE | FAST, UPDATES, |a, k, r| expire(a, k, r, SECONDS), "Sets the time to live of a key in seconds."),
    on_keys("expireat", -3, WRITE | FAST, UPDATES, |a, k, r| expire(a, k, r, UNIX_SECONDS),
        "Sets the expiry of a key to a Unix time in seconds."),
    on_keys("expiretime", 2, READONLY | FAST | NO_TOUCH, READS, |a, k, r| ttl(a, k, r, UNIX_SECONDS), "Returns the expiry of a key as a Unix time in seconds."),
    on_keys("persist", 2, WRITE | FAST, UPDATES, persist, "Removes the expiry of a key."),
    on_keys("pexpire", -3, WRITE | FAST, UPDATES, |a, k, r| expire(a, k, r, MILLIS), "Sets the time to live of a key in milliseconds."),
    on_keys("pexpireat", -3, WRITE | FAST, UPDATES, |a, k, r| expire(a, k, r, UNIX_MILLIS),
        "Sets the expiry of a key to a Unix time in milliseconds."),
    on_keys("pexpiretime", 2, READONLY | FAST | NO_TOUCH, READS, |a, k, r| ttl(a, k, r, UNIX_MILLIS), "Returns the expiry of a key as a Unix time in milliseconds."),
    on_keys("pttl", 2, READONLY | FAST | NO_TOUCH, READS, |a, k, r| ttl(a, k, r, MILLIS), "Returns the milliseconds until a key expires."),
    on_keys("ttl", 2, READONLY | FAST | NO_TOUCH, READS, |a, k, r| ttl(a, k, r, SECONDS), "Returns the seconds until a key expires."),
]};

/// A condition on the current expiry of a key or a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Absent,
    Present,
    Later,
    Earlier,
}

pub(super) const CONDITIONS: &[(&str, Condition)] = &[
    ("NX", Condition::Absent),
    ("XX", Condition::Present),
    ("GT", Condition::Later),
    ("LT", Condition::Earlier),
];

impl Condition {
    /// Whether the condition allows the expiry to change from `current` to `new`. A missing expiry counts as later than any time.
    pub(super) fn allows<T: Ord>(self, current: Option<T>, new: T) -> bool {
        match self {
            Self::Absent => current.is_none(),
            Self::Present => current.is_some(),
            Self::Later => current.is_some_and(|current| new > current),
            Self::Earlier => current.is_none_or(|current| new < current),
        }
    }
}

fn expire(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, unit: TimeUnit) -> Result {
    let parse = |index| {
        args.choice(index, CONDITIONS)
            .ok_or_else(|| format!("ERR Unsupported option {}", shown(args.at(index))))
    };
    let conditions = (3..args.len()).map(parse).collect::<core::result::Result<Vec<_>, _>>()?;
    if conditions.contains(&Condition::Absent) && conditions.iter().any(|other| *other != Condition::Absent) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if conditions.contains(&Condition::Later) && conditions.contains(&Condition::Earlier) {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let expiry = expiry_at(args.time_ms(2, unit, keyspace.now_ms())?);
    let key = args.key(1, keyspace);
    let entry = keyspace.peek(key);
    let is_allowed =
        entry.is_some_and(|entry| conditions.iter().all(|condition| condition.allows(entry.expiry, expiry)));
    if is_allowed {
        keyspace.change_expiry(key, Some(expiry));
    }
    reply.integer(is_allowed);
    Ok(())
}

fn ttl(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, unit: TimeUnit) -> Result {
    let since_ms = if unit.is_absolute { 0 } else { keyspace.now_ms() };
    reply.integer(match keyspace.inspect(args.key(1, keyspace)).map(|entry| entry.expiry) {
        None => -2,
        Some(None) => -1,
        // A time in seconds is rounded to the nearest second, as in Redis.
        Some(Some(expiry)) => (expiry.millis() as i64 - since_ms + unit.millis / 2) / unit.millis,
    });
    Ok(())
}

fn persist(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let has_expiry = keyspace.peek(key).is_some_and(|entry| entry.expiry.is_some());
    if has_expiry {
        keyspace.change_expiry(key, None);
    }
    reply.integer(has_expiry);
    Ok(())
}
