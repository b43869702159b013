//! Finds the requests of a capture whose order determines the data.
//!
//! A server keeps the order only within a connection. Each writing request is therefore linked to the previous writer of each of its keys.
//! A superfluous link costs only concurrency, so an argument counts as a key when in doubt, and databases are not distinguished.

use super::capture::CapturedRequest;
use super::scripts::is_script_call;
use super::words::{READS, counted_keys, has_keyword, hash_of, is_among, name_of};
use std::collections::BTreeMap;

/// Common commands whose only key is their first argument.
const ONE_KEY: &str = "SET GET SETEX PSETEX SETNX GETSET GETEX APPEND SETRANGE SETBIT BITFIELD INCRBY DECRBY INCRBYFLOAT \
    EXPIRE PEXPIRE EXPIREAT PEXPIREAT LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LREM LTRIM LSET LINSERT LRANGE LINDEX SADD SREM \
    SPOP SISMEMBER ZADD ZINCRBY ZREM ZPOPMIN ZPOPMAX ZREMRANGEBYSCORE ZREMRANGEBYRANK ZSCORE ZCOUNT ZRANGE ZRANGEBYSCORE \
    HSET HMSET HSETNX HDEL HINCRBY HINCRBYFLOAT HGET HMGET HEXISTS XADD XACK XDEL XTRIM PFADD GEOADD RESTORE JSON.SET";

/// The keys that a request writes, or on which its writes depend.
#[derive(Default)]
pub(super) struct Footprint {
    keys: Vec<u64>,
    /// Whether the request may use keys that it does not name.
    is_global: bool,
}

impl Footprint {
    pub(super) fn add_command(&mut self, words: &[Vec<u8>]) {
        let name = name_of(words);
        if !is_among(&name, READS) {
            self.add_call(&name, words);
        }
    }

    /// Adds a command even if it only reads, because a script's reads determine its writes.
    pub(super) fn add_call(&mut self, name: &str, words: &[Vec<u8>]) {
        let has = |keyword| (2..words.len()).any(|index| has_keyword(words, index, keyword));
        self.is_global |= match name {
            "SORT" | "SORT_RO" => has("BY") || has("GET"),
            _ => matches!(name, "KEYS" | "SCAN" | "DBSIZE" | "FLUSHALL" | "FLUSHDB" | "SWAPDB"),
        };
        let keys = match name {
            "BLPOP" | "BRPOP" | "BZPOPMIN" | "BZPOPMAX" => words.get(1..words.len() - 1),
            "LMOVE" | "BLMOVE" | "BRPOPLPUSH" | "SMOVE" => words.get(1..3),
            _ if is_among(name, ONE_KEY) => words.get(1..2),
            _ if is_script_call(name) => Some(counted_keys(words, 2)),
            _ => words.get(1..),
        };
        let step = if matches!(name, "MSET" | "MSETNX") { 2 } else { 1 };
        self.keys.extend(keys.unwrap_or_default().iter().step_by(step).map(hash_of));
    }
}

/// Sets the predecessors of the requests, which must be in their final order. Returns the list to which their ranges refer.
pub(super) fn link<'a>(requests: impl Iterator<Item = (&'a mut CapturedRequest, &'a Footprint)>) -> Vec<u32> {
    let mut predecessors = Vec::new();
    // A writer is a pair of its index and its client. The map has only the writers since the latest global one.
    let mut writers = BTreeMap::new();
    let mut global = None;
    for (index, (request, footprint)) in (0_u32..).zip(requests) {
        let writer = (index, request.client);
        let mut earlier: Vec<(u32, u32)> = match footprint.is_global {
            true => core::mem::take(&mut writers).into_values().chain(global.replace(writer)).collect(),
            false => {
                footprint.keys.iter().filter_map(|key| writers.insert(*key, writer).or(global)).collect()
            }
        };
        // The requests of one client keep their order, so only the latest of each other client matters.
        earlier.retain(|(_, client)| *client != request.client);
        earlier.sort_unstable_by_key(|(index, client)| (*client, core::cmp::Reverse(*index)));
        earlier.dedup_by_key(|(_, client)| *client);
        request.predecessors = predecessors.len()..predecessors.len() + earlier.len();
        predecessors.extend(earlier.iter().map(|(index, _)| *index));
    }
    predecessors
}
