//! The methods for commands that look at all keys: SCAN, KEYS, DBSIZE, RANDOMKEY and the commands that count or list the keys of a slot.

use super::Keyspace;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::protocol::glob_pattern;
use state::{Entry, Slot};

/// The maximum number of keys that RANDOMKEY draws. If all of them have expired, it scans for a key that has not.
const DRAWS_MAX: usize = 1024;

/// One command that lists keys removes at most this many expired keys, and leaves the rest to active expiry.
const REMOVALS_MAX: usize = 4096;

/// A position in the keys of a node.
///
/// The client receives the cursor as one number, so no core has to remember a scan. The low 32 bits are the position within the slot, the
/// next 14 bits are the slot, and the remaining bits are the store. With up to 128 cores the number stays below 2^53, so clients that store
/// it as a double represent it exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) store: u64,
    pub(crate) slot: Slot,
    pub(crate) within_slot: u64,
}

const SLOT_AT: u32 = 32;
const STORE_AT: u32 = SLOT_AT + 14;

impl From<u64> for Cursor {
    fn from(number: u64) -> Self {
        let slot = Slot::new((number >> SLOT_AT) as u16 % Slot::COUNT as u16).unwrap_or_default();
        Self { store: number >> STORE_AT, slot, within_slot: number & u64::from(u32::MAX) }
    }
}

impl From<Cursor> for u64 {
    fn from(cursor: Cursor) -> Self {
        cursor.store << STORE_AT | u64::from(cursor.slot.number()) << SLOT_AT | cursor.within_slot
    }
}

impl Keyspace<'_> {
    /// Calls `visit` with each key, starting at `cursor`. After `visit` has returned false, it may still be called for a few more keys.
    /// Returns the next cursor, or `None` at the end. A key that exists from the start to the end of a scan is visited exactly once.
    pub(crate) fn scan(&mut self, cursor: Cursor, visit: impl FnMut(&Entry<'_>) -> bool) -> Option<Cursor> {
        self.visit_live(visit, |keyspace, visit| keyspace.scan_stored(cursor, visit))
    }

    /// Calls `visit` with each key that matches a glob pattern, until `visit` returns false.
    pub(crate) fn select(&mut self, pattern: &[u8], visit: impl FnMut(&Entry<'_>) -> bool) {
        self.visit_live(visit, |keyspace, visit| {
            let mut tables = keyspace.visible_stores().map(|store| store.databases.table(keyspace.database));
            tables.all(|table| table.select(|key| glob_pattern::matches(pattern, key), &mut *visit))
        });
    }

    /// Passes the live keys that `walk` finds to `visit`. The expired keys are removed, so that they cannot return if the clock is set back.
    pub(super) fn visit_live<R>(
        &mut self,
        mut visit: impl FnMut(&Entry<'_>) -> bool,
        walk: impl FnOnce(&Self, &mut dyn FnMut(&Entry<'_>) -> bool) -> R,
    ) -> R {
        let mut expired = Vec::new();
        let result = walk(self, &mut |entry| {
            let is_expired = entry.expiry.is_some_and(|expiry| expiry <= self.now);
            if is_expired && expired.len() < REMOVALS_MAX {
                expired.push(entry.key.to_vec());
            }
            is_expired || visit(entry)
        });
        for name in expired {
            self.find_for_read(self.key(&name));
        }
        result
    }

    fn scan_stored(&self, cursor: Cursor, mut visit: impl FnMut(&Entry<'_>) -> bool) -> Option<Cursor> {
        let mut goes_on = true;
        for store in self.visible_stores().filter(|store| u64::from(store.id.0) >= cursor.store) {
            let id = u64::from(store.id.0);
            let table = store.databases.table(self.database);
            let mut next =
                if id == cursor.store { cursor } else { Cursor { store: id, ..Cursor::default() } };
            while let Some(slot) = table.occupied_from(next.slot) {
                next = if slot == next.slot { next } else { Cursor { store: id, slot, within_slot: 0 } };
                if !goes_on {
                    return Some(next);
                }
                next.within_slot =
                    table.scan(slot, next.within_slot, BEFORE_ANY_EXPIRY, |entry| goes_on &= visit(&entry));
                if next.within_slot == 0 {
                    let Some(slot) = Slot::new(slot.number() + 1) else { break };
                    next.slot = slot;
                }
            }
        }
        let id = self.visible_stores().last().map_or(0, |store| u64::from(store.id.0)).max(cursor.store) + 1;
        (id < self.scan_end.into()).then_some(Cursor { store: id, ..Cursor::default() })
    }

    /// The number of keys in the selected database. Expired keys are removed first, but that work is bounded, so the result may include
    /// some expired keys.
    pub(crate) fn count_keys(&mut self) -> usize {
        self.expire_keys(self.database);
        self.visible_stores().map(|store| store.databases.table(self.database).len()).sum()
    }

    pub(crate) fn random_key(&mut self) -> Option<Vec<u8>> {
        let mut random = self.random();
        for _ in 0..DRAWS_MAX {
            let tables = || self.visible_stores().map(|store| store.databases.table(self.database));
            let mut index =
                random.below(tables().map(|table| table.len() as u64).sum::<u64>().max(1)) as usize;
            let table =
                tables().find(|table| index.checked_sub(table.len()).map(|rest| index = rest).is_none())?;
            let (_, entry) = table.sample(&mut random)?;
            let name = entry.key.to_vec();
            if entry.expiry.is_none_or(|expiry| expiry > self.now)
                || self.peek_for_read(self.key(&name)).is_some()
            {
                self.journal.observe(&name);
                return Some(name);
            }
        }
        let mut name = None;
        self.scan(Cursor::default(), |entry| {
            name = Some(entry.key.to_vec());
            false
        });
        name
    }

    /// The number of keys of a slot. A cluster has only database 0.
    pub(crate) fn count_slot_keys(&self, slot: Slot) -> usize {
        self.visible_stores().map(|store| store.databases.table(0).slot_len(slot)).sum()
    }

    /// Returns at most `count` keys of a slot.
    pub(crate) fn slot_keys(&self, slot: Slot, count: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        for table in self.visible_stores().map(|store| store.databases.table(0)) {
            let mut cursor = 0;
            while keys.len() < count {
                cursor = table.scan(slot, cursor, self.now, |entry| keys.push(entry.key.to_vec()));
                if cursor == 0 {
                    break;
                }
            }
        }
        keys.truncate(count);
        keys
    }
}
