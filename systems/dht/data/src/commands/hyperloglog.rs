//! The commands on HyperLogLogs, which estimate the number of distinct elements.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::config::keyspace_events::Class;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Result, shown};
use crate::protocol::reply::Reply;
use crate::values::hyperloglog::sparse::Run;
use crate::values::hyperloglog::{CACHE_AT, EMPTY, HyperLogLog, HyperLogLogRef, Union, Update};

const MERGE_KEYS: &[KeySpec] =
    &[key(1, "RW access insert"), KeySpec { begin: 2, find: Find::Rest { step: 1 }, usage: "RO access" }];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "hyperloglog", categories: &["hyperloglog"], commands: &[
    on_keys("pfadd", -2, WRITE | DENYOOM | FAST, INSERTS, pfadd, "Adds elements to a HyperLogLog."),
    on_keys("pfcount", -2, READONLY | UPDATES_CACHE | MAY_REPLICATE, &[every(1, "RW access")], pfcount, "Estimates the number of distinct elements in HyperLogLogs."),
    on_keys("pfdebug", 3, WRITE | DENYOOM | ADMIN, &[key(2, "RW access")], pfdebug, "Inspects or converts the encoding of a HyperLogLog."),
    on_keys("pfmerge", -2, WRITE | DENYOOM, MERGE_KEYS, pfmerge, "Adds the elements of HyperLogLogs to another one."),
    on_keys("pfselftest", 1, ADMIN, &[], pfselftest, "Checks the accuracy of both HyperLogLog encodings."),
]};

/// Returns a HyperLogLog that the command is about to change.
fn for_update<'a>(key: Key<'_>, keyspace: &'a mut Keyspace<'_>) -> Result<Option<HyperLogLogRef<'a>>> {
    keyspace.touch_string(key)?.map(HyperLogLogRef::parse).transpose()
}

fn pfadd(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let sparse_max = keyspace.sparse_max();
    let mut updates = args.from(2).map(Update::of);
    let mut has_changed = false;
    // A dense HyperLogLog is patched in place. The key must be looked up again after each patch. These lookups cost little in total,
    // because most elements change no register and so need no patch.
    let stored = loop {
        let stored = for_update(key, keyspace)?;
        let Some(dense) = stored.filter(|stored| stored.is_dense()) else { break stored };
        let Some((offset, bytes)) = updates.find_map(|update| dense.dense_patch(update)) else {
            if has_changed && let Some((offset, bytes)) = dense.stale_patch() {
                keyspace.patch_string(key, offset, &bytes);
            }
            if has_changed {
                keyspace.notify(Class::STRING, "pfadd", key);
            }
            reply.integer(has_changed);
            return Ok(());
        };
        keyspace.patch_string(key, offset, &bytes);
        has_changed = true;
    };
    has_changed = stored.is_none();
    let mut copy = HyperLogLog::from(stored.unwrap_or(EMPTY));
    for update in updates {
        has_changed |= copy.apply(update, sparse_max)?;
    }
    if has_changed {
        copy.mark_stale();
        keyspace.rewrite_string(key, copy.as_bytes());
        keyspace.notify(Class::STRING, "pfadd", key);
    }
    reply.integer(has_changed);
    Ok(())
}

fn pfcount(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let count = match args.len() {
        2 => count_and_cache(args.key(1, keyspace), keyspace)?,
        _ => {
            let mut union = Union::default();
            for_each_stored(args, 1, keyspace, |stored| union.add(stored))?;
            union.count()
        }
    };
    reply.integer(count);
    Ok(())
}

fn count_and_cache(key: Key<'_>, keyspace: &mut Keyspace<'_>) -> Result<i64> {
    let Some(value) = keyspace.string(key)? else { return Ok(0) };
    let stored = HyperLogLogRef::parse(value.as_bytes())?;
    if let Some(count) = stored.cached_count() {
        return Ok(count);
    }
    let count = stored.count()?;
    keyspace.patch_string(key, CACHE_AT, &count.to_le_bytes());
    Ok(count)
}

/// Calls `visit` with the value of each existing key, from the argument `first` on.
fn for_each_stored(
    args: &Args<'_>,
    first: usize,
    keyspace: &mut Keyspace<'_>,
    mut visit: impl FnMut(HyperLogLogRef<'_>) -> Result,
) -> Result {
    for index in first..args.len() {
        if let Some(value) = keyspace.string(args.key(index, keyspace))? {
            visit(HyperLogLogRef::parse(value.as_bytes())?)?;
        }
    }
    Ok(())
}

fn pfmerge(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let mut copy = match keyspace.string(key)? {
        Some(value) => HyperLogLog::from(HyperLogLogRef::parse(value.as_bytes())?),
        None => HyperLogLog::from(EMPTY),
    };
    if copy.as_ref().is_dense() {
        for_each_stored(args, 2, keyspace, |source| copy.merge_into_dense(source))?;
    } else {
        let mut union = Union::default();
        union.add(copy.as_ref())?;
        for_each_stored(args, 2, keyspace, |source| union.add(source))?;
        copy.raise_to(&union, keyspace.sparse_max())?;
    }
    copy.mark_stale();
    keyspace.rewrite_string(key, copy.as_bytes());
    keyspace.notify(Class::STRING, "pfadd", key);
    reply.ok();
    Ok(())
}

fn pfdebug(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(2, keyspace);
    let stored = for_update(key, keyspace)?.ok_or("ERR The specified key does not exist")?;
    let is_dense = stored.is_dense();
    if args.is(1, "ENCODING") {
        reply.resp().simple(if is_dense { "dense" } else { "sparse" });
    } else if args.is(1, "DECODE") {
        if is_dense {
            return Err("ERR HLL encoding is not sparse".into());
        }
        let mut text = String::new();
        text.extend(stored.runs().map(|run| match run {
            Run { rank: 0, length, bytes: 1 } => format!("z:{length} "),
            Run { rank: 0, length, .. } => format!("Z:{length} "),
            Run { rank, length, .. } => format!("v:{rank},{length} "),
        }));
        reply.bulk(text.trim_end().as_bytes());
    } else if args.is(1, "TODENSE") || args.is(1, "GETREG") {
        let mut copy = HyperLogLog::from(stored);
        if !is_dense {
            copy.make_dense()?;
            keyspace.rewrite_string(key, copy.as_bytes());
        }
        if args.is(1, "TODENSE") {
            reply.integer(!is_dense);
        } else {
            let mut union = Union::default();
            union.add(copy.as_ref())?;
            reply.array(union.registers().len());
            union.registers().iter().for_each(|rank| reply.integer(*rank));
        }
    } else {
        return Err(format!("ERR Unknown PFDEBUG subcommand '{}'", shown(args.at(1))).into());
    }
    Ok(())
}

/// Adds the same elements to a sparse and a dense HyperLogLog. The estimates must agree, and must be within 5 % of the true count. That
/// tolerance is six standard errors.
fn pfselftest(_: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let [mut sparse, mut dense] = [EMPTY; 2].map(HyperLogLog::from);
    dense.make_dense()?;
    for count in 1..=1_i64 << 14 {
        let update = Update::of(&count.to_le_bytes());
        sparse.apply(update, keyspace.sparse_max())?;
        dense.apply(update, 0)?;
        if count.count_ones() == 1 {
            let estimates = [sparse.as_ref().count()?, dense.as_ref().count()?];
            if estimates[0] != estimates[1] || (estimates[0] - count).abs() > 1 + count / 20 {
                return Err(
                    format!("ERR TESTFAILED the estimates for {count} elements are {estimates:?}").into()
                );
            }
        }
    }
    reply.ok();
    Ok(())
}
