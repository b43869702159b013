//! XNACK, which releases pending entries so that any consumer can claim them at once.
//!
//! A released entry belongs to the [consumer that stands for nobody](NOBODY), and has the delivery time 0.

use super::parse::{self, is_option};
use super::replies::{no_key_or_group, quoted};
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use crate::values::stream::{Activity, Delivery, Id, NOBODY};

/// The arguments of XNACK.
struct Release {
    /// Returns the new number of deliveries, given the old one.
    recount: fn(u64) -> u64,
    retry_count: Option<u64>,
    /// FORCE: an entry is released even if it is not pending.
    is_forced: bool,
    ids: Vec<Id>,
}

impl Release {
    fn parse(args: &Args<'_>) -> Result<Self> {
        let modes: [(&str, fn(u64) -> u64); 3] = [
            ("SILENT", |count| count.saturating_sub(1)),
            ("FAIL", |count| count),
            ("FATAL", |_| i64::MAX as u64),
        ];
        let recount = args.choice(3, &modes).ok_or("ERR mode must be SILENT, FAIL, or FATAL")?;
        let mut release = Self { recount, retry_count: None, is_forced: false, ids: Vec::new() };
        let mut index = 4;
        while index < args.len() {
            if is_option(args, index, "IDS") {
                let count = args.count(index + 1, 1, "ERR numids must be a positive integer")?;
                let words =
                    args.words[index + 2..].get(..count).ok_or("ERR number of IDs doesn't match numids")?;
                release.ids = words.iter().map(|word| parse::id(word)).collect::<Result<_>>()?;
                index += 1 + count;
            } else if is_option(args, index, "RETRYCOUNT") {
                index += 1;
                let count = parse::natural(args, index, "ERR Invalid RETRYCOUNT value, must be >= 0")?;
                release.retry_count = Some(count as u64);
            } else if args.is(index, "FORCE") {
                release.is_forced = true;
            } else {
                return Err(format!("ERR Unrecognized XNACK option {}", quoted(args.at(index))).into());
            }
            index += 1;
        }
        if release.ids.is_empty() {
            Err("ERR syntax error, expected IDS keyword".into())
        } else {
            Ok(release)
        }
    }
}

pub(super) fn xnack(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let name = args.at(2);
    keyspace.edit_stream(args.key(1, keyspace), |editor| {
        editor.stream().group(name).ok_or_else(|| no_key_or_group(args.at(1), name, ""))?;
        let Release { recount, retry_count, is_forced, ids } = Release::parse(args)?;
        let mut released = 0;
        for id in ids {
            let group = editor.stream().group(name).expect("the group was found");
            let count = match group.pending(id) {
                Some(pending) => pending.delivery.count,
                None if is_forced && editor.stream().entries().get(id).is_some() => 0,
                None => continue,
            };
            if group.consumer(NOBODY).is_none() {
                editor.set_consumer(name, NOBODY, Activity::default());
            }
            editor.assign(
                name,
                NOBODY,
                &[Delivery { id, time_ms: 0, count: retry_count.unwrap_or(recount(count)) }],
            );
            released += 1;
        }
        reply.count(released);
        Ok(())
    })?
}
