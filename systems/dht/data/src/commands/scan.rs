//! The commands that list or count the keys of a database, and the options that all scans share.

use crate::commands::args::Args;
use crate::commands::keys::DANGEROUS;
use crate::commands::row::*;
use crate::keyspace::Keyspace;
use crate::keyspace::scan::Cursor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::glob_pattern;
use crate::protocol::reply::Reply;
use crate::values::Type;
use core::fmt::NumBuffer;
use state::Entry;
use wire::resp::{Version, Writer};

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
    on_stores("dbsize", 1, READONLY | FAST, Reach::Port, dbsize, "Returns the number of keys in the selected database.").in_group("server"),
    on_stores("keys", 2, READONLY, Reach::Port, keys, "Returns all keys that match a pattern.").in_categories(DANGEROUS),
    on_stores("randomkey", 1, READONLY, Reach::Port, randomkey, "Returns a random key."),
    on_stores("scan", -2, READONLY, Reach::One(store_of_cursor), scan, "Iterates over the keys of the selected database."),
    on_stores("scan-slots", -2, READONLY | INTERNAL, Reach::Node, scan_slots, ""),
]};

/// A page of SCAN ends early once its keys have this many bytes.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Parses a cursor. As in Redis 7.4, white space and a plus sign may precede it.
pub fn parse_cursor(text: &[u8]) -> Result<u64> {
    let cursor = str::from_utf8(text.trim_ascii_start()).ok().and_then(|digits| digits.parse().ok());
    cursor.ok_or(Error::new("ERR invalid cursor"))
}

#[derive(Debug)]
pub(super) struct ScanOptions<'r> {
    /// The approximate number of elements to look at.
    pub(super) count: usize,
    pattern: Option<&'r [u8]>,
    type_name: Option<&'r [u8]>,
    pub(super) without_values: bool,
}

impl Default for ScanOptions<'_> {
    fn default() -> Self {
        Self { count: 10, pattern: None, type_name: None, without_values: false }
    }
}

impl<'r> ScanOptions<'r> {
    /// Parses the words from `index` on.
    pub(super) fn parse(args: &Args<'r>, mut index: usize) -> Result<Self> {
        let mut options = Self::default();
        while index < args.len() {
            if let Some((option, command)) = [("NOVALUES", "HSCAN"), ("NOSCORES", "ZSCAN")]
                .iter()
                .find(|(option, _)| args.is(index, option))
            {
                if !args.is(0, command) {
                    return Err(format!("ERR {option} option can only be used in {command}").into());
                }
                options.without_values = true;
                index += 1;
                continue;
            }
            let argument = args.get(index + 1).ok_or(Error::SYNTAX)?;
            if args.is(index, "COUNT") {
                options.count = usize::try_from(args.integer(index + 1)?)
                    .ok()
                    .filter(|count| *count > 0)
                    .ok_or(Error::SYNTAX)?;
            } else if args.is(index, "MATCH") {
                options.pattern = Some(argument);
            } else if args.is(index, "TYPE") && args.is(0, "SCAN") {
                options.type_name = Some(argument);
            } else {
                return Err(Error::SYNTAX);
            }
            index += 2;
        }
        Ok(options)
    }

    pub(super) fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob_pattern::matches(pattern, name))
    }

    /// Writes the start of a scan reply, including the cursor. The caller must then write an array of the elements.
    pub(super) fn write_cursor(cursor: u64, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.bulk(cursor.format_into(&mut NumBuffer::new()).as_bytes());
    }
}

pub(super) fn write_all(elements: &[impl AsRef<[u8]>], reply: &mut Reply<'_>) {
    reply.array(elements.len());
    elements.iter().for_each(|element| reply.bulk(element.as_ref()));
}

/// The keys for an array whose length is not known in advance.
#[derive(Default)]
struct KeyList {
    encoded: Vec<u8>,
    count: usize,
    /// The total length of the keys.
    bytes: usize,
}

impl KeyList {
    fn push(&mut self, key: &[u8]) {
        Writer::new(&mut self.encoded, Version::Two).bulk(key);
        self.count += 1;
        self.bytes += key.len();
    }

    fn write(&self, reply: &mut Reply<'_>) {
        reply.array(self.count);
        reply.bytes_mut().extend_from_slice(&self.encoded);
    }
}

/// The first call of a scan gets all stores, because clients expect it to complete the scan of a small database. Later calls stop only the
/// core of their cursor.
fn store_of_cursor(args: &Args<'_>) -> Option<StoreOf> {
    let cursor = parse_cursor(args.at(1)).ok()?;
    Some(if cursor == 0 { StoreOf::All } else { StoreOf::Scan(Cursor::from(cursor).store) })
}

fn scan(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    scan_with(args, reply, |cursor, visit| keyspace.scan(cursor.into(), visit).map(u64::from))
}

/// The form of SCAN for a client that scans the keys of all shards through one connection.
fn scan_slots(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    scan_with(args, reply, |cursor, visit| keyspace.scan_slots(cursor.into(), visit).map(u64::from))
}

/// Writes one page. `walk` takes a cursor, visits the keys from that position until the visitor returns false, and returns the next cursor.
fn scan_with(
    args: &Args<'_>,
    reply: &mut Reply<'_>,
    walk: impl FnOnce(u64, &mut dyn FnMut(&Entry<'_>) -> bool) -> Option<u64>,
) -> Result {
    let cursor = parse_cursor(args.at(1))?;
    let options = ScanOptions::parse(args, 2)?;
    let mut keys = KeyList::default();
    let mut seen = 0;
    let next = walk(cursor, &mut |entry| {
        let has_type =
            options.type_name.is_none_or(|name| name.eq_ignore_ascii_case(Type::of(entry).name().as_bytes()));
        if has_type && options.matches(entry.key) {
            keys.push(entry.key);
        }
        seen += 1;
        seen < options.count && keys.bytes <= PAGE_BYTES_MAX
    });
    ScanOptions::write_cursor(next.unwrap_or(0), reply);
    keys.write(reply);
    Ok(())
}

fn keys(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut keys = KeyList::default();
    keyspace.select(args.at(1), |entry| {
        keys.push(entry.key);
        keys.bytes <= args.limits.reply_max
    });
    if keys.bytes > args.limits.reply_max {
        return Err(Error::REPLY_TOO_LONG);
    }
    keys.write(reply);
    Ok(())
}

fn dbsize(_: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.count_keys());
    Ok(())
}

fn randomkey(_: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.optional(keyspace.random_key().as_deref());
    Ok(())
}
