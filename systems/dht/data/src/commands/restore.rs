//! RESTORE, which creates a key from the payload of a DUMP.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::config::keyspace_events::Class;
use crate::keyspace::{Keyspace, expiry_at};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::rdb::read::Payload;
use crate::rdb::read::input::{ReadError, TOO_LARGE};
use crate::rdb::read::store::store;
use crate::rdb::read::value::Decoded;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace", "dangerous"], commands: &[
    on_keys("restore", -4, WRITE | DENYOOM, OVERWRITES, restore, "Creates a key from the result of DUMP."),
]};

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
    idle_seconds: Option<u64>,
    frequency: Option<u8>,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Self> {
        let mut options = Self::default();
        let mut index = 4;
        while index < args.len() {
            let has_argument = index + 1 < args.len();
            if args.is(index, "REPLACE") {
                options.replaces = true;
            } else if args.is(index, "ABSTTL") {
                options.is_absolute = true;
            } else if args.is(index, "IDLETIME") && has_argument && options.frequency.is_none() {
                index += 1;
                let seconds = args.integer(index)?.try_into();
                options.idle_seconds = Some(seconds.or(Err("ERR Invalid IDLETIME value, must be >= 0"))?);
            } else if args.is(index, "FREQ") && has_argument && options.idle_seconds.is_none() {
                index += 1;
                let frequency = args.integer(index)?.try_into();
                options.frequency =
                    Some(frequency.or(Err("ERR Invalid FREQ value, must be >= 0 and <= 255"))?);
            } else {
                return Err(Error::SYNTAX);
            }
            index += 1;
        }
        Ok(options)
    }
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`.
fn restore(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let options = Options::parse(args)?;
    let key = args.key(1, keyspace);
    if !options.replaces && keyspace.exists(key) {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let expiry = match args.integer(2)? {
        ..0 => return Err("ERR Invalid TTL value, must be >= 0".into()),
        0 => None,
        at_ms if options.is_absolute => Some(expiry_at(at_ms)),
        span_ms => Some(expiry_at(span_ms.saturating_add(keyspace.now_ms()))),
    };
    let payload = Payload::verify(args.at(3)).ok_or("ERR DUMP payload version or checksum are wrong")?;
    let value = match payload.decode(args.limits.request_max) {
        Err(ReadError::Invalid(reason)) if reason == TOO_LARGE => {
            return Err(format!("ERR {TOO_LARGE}").into());
        }
        Ok(Decoded::Unsupported(_)) | Err(_) => return Err("ERR Bad data format".into()),
        Ok(value) if value.longest() > args.limits.value_max => return Err(Error::VALUE_TOO_LONG),
        Ok(value) => value,
    };
    if expiry.is_some_and(|expiry| expiry <= keyspace.now) {
        keyspace.delete(key);
    } else {
        let replaced = keyspace.replaced_type(key);
        store(keyspace, key, &value, expiry);
        keyspace.notify(Class::GENERIC, "restore", key);
        keyspace.notify_replaced(key, replaced);
    }
    keyspace.set_usage(key, options.idle_seconds, options.frequency);
    reply.ok();
    Ok(())
}
