//! Refuses an empty table while the other kind of table with that name has entries, unless the program is known to have both kinds.
//!
//! A transaction cannot ask other cores, and a program may exit as soon as it has missed an entry. The cores of a node therefore share
//! counters of how many of them have entries of each table. A cluster needs no counters, because core 0 has all entries.

use super::error::HttpError;
use super::storage::Draft;
use crate::durable_map::PINNED;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// One core's knowledge of the tables, by name. Each pair has the sharded table first, and the transactional table second.
#[derive(Default)]
pub(super) struct Census {
    /// A core takes this lock only once for each name.
    node: Arc<Mutex<BTreeMap<Vec<u8>, SharedPair>>>,
    core: BTreeMap<Vec<u8>, Pair>,
}

type SharedPair = Arc<[Status; 2]>;

#[derive(Default)]
struct Status {
    cores_with_entries: AtomicU16,
    /// Whether the table may be used while it is empty: the program has used its namesake, or has seen entries in the table itself.
    is_admitted: AtomicBool,
}

struct Pair {
    shared: SharedPair,
    has_entries_here: [bool; 2],
}

impl Census {
    /// Returns a census for another core of the same node.
    pub(super) fn for_other_core(&self) -> Self {
        Self { node: self.node.clone(), core: BTreeMap::new() }
    }

    /// Counts the tables that this core has recovered, with one lookup for each.
    pub(super) fn count_stored(&mut self, draft: &Draft<'_>) {
        let mut low = Vec::new();
        while let Some((name, is_transactional)) =
            draft.range(&low, &[PINNED; 2], false).next().and_then(|(key, _)| table_of(key))
        {
            self.count(name, is_transactional, true);
            low = bounds(name, is_transactional).1;
        }
    }

    /// Updates the counters after a successful transaction on a single node.
    pub(super) fn count_changes(&mut self, draft: &Draft<'_>) {
        for (key, is_present) in draft.changed_keys() {
            if let Some((name, is_transactional)) = table_of(key) {
                self.count(name, is_transactional, is_present || has_entries(draft, name, is_transactional));
            }
        }
    }

    pub(super) fn admit_both(&mut self, name: &str) {
        self.with_pair(name.as_bytes(), |pair| pair.shared.iter().for_each(Status::admit));
    }

    /// Fails if this table is empty only because its kind seems to have changed.
    pub(super) fn check(
        &mut self,
        draft: &Draft<'_>,
        name: &str,
        is_transactional: bool,
        is_replicated: bool,
    ) -> Result<(), HttpError> {
        self.with_pair(name.as_bytes(), |pair| {
            let status = |is_transactional| &pair.shared[usize::from(is_transactional)];
            let is_filled = |is_transactional| match is_replicated {
                true => has_entries(draft, name.as_bytes(), is_transactional),
                false => status(is_transactional).cores_with_entries.load(Relaxed) > 0,
            };
            let (own, other) = (status(is_transactional), status(!is_transactional));
            if !own.is_admitted.load(Relaxed) {
                if is_filled(is_transactional) {
                    own.admit();
                } else if is_filled(!is_transactional) {
                    return Err(changed_kind(name, is_transactional));
                }
            }
            other.admit();
            Ok(())
        })
    }

    fn count(&mut self, name: &[u8], is_transactional: bool, has_entries: bool) {
        let kind = usize::from(is_transactional);
        self.with_pair(name, |pair| {
            let cores = &pair.shared[kind].cores_with_entries;
            match (std::mem::replace(&mut pair.has_entries_here[kind], has_entries), has_entries) {
                (false, true) => _ = cores.fetch_add(1, Relaxed),
                (true, false) => _ = cores.fetch_sub(1, Relaxed),
                (false, false) | (true, true) => {}
            }
        });
    }

    fn with_pair<R>(&mut self, name: &[u8], access: impl FnOnce(&mut Pair) -> R) -> R {
        if let Some(pair) = self.core.get_mut(name) {
            return access(pair);
        }
        let shared =
            self.node.lock().unwrap_or_else(PoisonError::into_inner).entry(name.into()).or_default().clone();
        access(self.core.entry(name.into()).or_insert(Pair { shared, has_entries_here: [false; 2] }))
    }
}

impl Status {
    fn admit(&self) {
        // A write at each access would move the cache line between the cores.
        if !self.is_admitted.load(Relaxed) {
            self.is_admitted.store(true, Relaxed);
        }
    }
}

fn changed_kind(name: &str, is_transactional: bool) -> HttpError {
    let (used, other) = if is_transactional { ("transactional", "new") } else { ("new", "transactional") };
    HttpError::from(format!(
        "the table `{name}` is empty as `Table::{used}`, but has entries as `Table::{other}`: change its kind back, \
         or declare both kinds with `beside_other_kind` and move the entries"
    ))
}

fn has_entries(draft: &Draft<'_>, name: &[u8], is_transactional: bool) -> bool {
    let (low, high) = bounds(name, is_transactional);
    draft.range(&low, &high, false).next().is_some()
}

/// Returns the bytes that precede a table's name in its stored keys.
pub(super) fn pin(is_transactional: bool) -> &'static [u8] {
    if is_transactional { &[PINNED] } else { &[] }
}

/// Returns the range of a table's stored keys.
fn bounds(name: &[u8], is_transactional: bool) -> (Vec<u8>, Vec<u8>) {
    let pin = pin(is_transactional);
    ([pin, name, &[0]].concat(), [pin, name, &[1]].concat())
}

/// Returns the name of a stored key's table and whether it is transactional, or `None` for the library's own keys.
fn table_of(key: &[u8]) -> Option<(&[u8], bool)> {
    let (rest, is_transactional) = match key {
        [PINNED, PINNED, ..] => return None,
        [PINNED, rest @ ..] => (rest, true),
        rest => (rest, false),
    };
    Some((rest.split(|byte| *byte == 0).next()?, is_transactional))
}
