//! Locates the keys of requests, so that their memory can be fetched before the requests are executed.

use crate::execution::engine::Engine;
use dht_data::commands::row::Command;
use smallvec::SmallVec;
use state::table::{EntryLocation, PREFETCH_MAX, Warming};
use state::{Slot, Table};
use wire::resp::{self, split_short};

/// The minimum number of keys for which prefetching is worthwhile.
pub(super) const PREFETCH_MIN: usize = 4;
/// The maximum number of words in a request that is prefetched alone.
pub(super) const REQUEST_WORDS: usize = 8;

/// For a command on one key, returns the key's slot and, if this core owns the key, its table in `database` and its location there.
#[inline]
pub(super) fn locate<'e>(
    command: Option<&Command>,
    words: &[&[u8]],
    database: u8,
    engine: &'e Engine,
) -> (Slot, Option<(&'e Table, EntryLocation)>) {
    let (Some(Command { has_one_key: true, .. }), Some(key)) = (command, words.get(1)) else {
        return Default::default();
    };
    let slot = Slot::of(key);
    if !engine.cluster.is_own(slot) {
        engine.cluster.prefetch_owner(slot);
        return (slot, None);
    }
    (slot, engine.data.stores.locate(database, slot, key))
}

/// Prefetches the keys of several connections that have each sent one request. The keys of a pipeline are prefetched when its batch is
/// read instead.
pub(super) fn prefetch_single_requests(coming: &[&[u8]], engine: &Engine) {
    if coming.len() < PREFETCH_MIN || engine.data.stores.is_empty() {
        return;
    }
    let mut keys: SmallVec<(&Table, EntryLocation), PREFETCH_MAX> = SmallVec::new();
    let mut warming = Warming::default();
    let mut words = [&[][..]; REQUEST_WORDS];
    for bytes in coming.iter().take(PREFETCH_MAX) {
        // This assumes database 0. For a client that has selected another database, the prefetch is useless but harmless.
        if let Some((count, used)) = split_short(bytes, &resp::Limits::default(), &mut words)
            && used == bytes.len()
            && let (_, Some(key)) = locate(engine.names.find(words[0]), &words[..count], 0, engine)
        {
            keys.push(key);
            warming.advance(&keys);
        }
    }
    warming.finish(&keys);
}
