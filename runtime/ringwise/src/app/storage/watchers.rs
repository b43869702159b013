//! The callers that wait for a change of keys. Each is woken once, so any number of changes costs one message for each watcher.

use super::{Caller, Outcome};
use machine::CoreId;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

#[derive(Default)]
pub(super) struct Watchers {
    by_prefix: BTreeMap<Vec<u8>, BTreeMap<(CoreId, u64), Caller>>,
    woken: VecDeque<Caller>,
}

impl Watchers {
    pub(super) fn add(&mut self, prefix: Vec<u8>, id: u64, caller: Caller) {
        self.by_prefix.entry(prefix).or_default().insert((caller.core, id), caller);
    }

    /// Completes a watch early. `caller` has asked for this, and is completed too.
    pub(super) fn cancel(&mut self, prefix: &[u8], id: u64, caller: Caller) {
        if let Some(callers) = self.by_prefix.get_mut(prefix) {
            self.woken.extend(callers.remove(&(caller.core, id)));
            if callers.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
        self.woken.push_back(caller);
    }

    /// Wakes the watchers of every prefix of `key`.
    pub(super) fn on_change(&mut self, mut key: &[u8]) {
        // Of all watched prefixes up to the key, take the greatest. No prefix of the key is longer than their common part.
        while let Some((nearest, _)) =
            self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
        {
            key = &key[..nearest.iter().zip(key).take_while(|(left, right)| left == right).count()];
            self.woken.extend(self.by_prefix.remove(key).into_iter().flat_map(BTreeMap::into_values));
        }
    }

    pub(super) fn next_woken(&mut self) -> Option<(Caller, Outcome)> {
        self.woken.pop_front().map(|caller| (caller, Outcome::Ok(Box::new(()))))
    }

    #[cfg(feature = "raft")]
    pub(super) fn wake_all(&mut self) {
        self.woken.extend(std::mem::take(&mut self.by_prefix).into_values().flat_map(BTreeMap::into_values));
    }
}
