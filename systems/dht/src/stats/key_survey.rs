//! The status page's view of the keys: their number and memory by type, the largest keys and the most used keys.
//!
//! Keeping these figures up to date would slow down every write. So they are collected only while the page asks for them. A *survey* scans
//! the keys in bounded steps, and takes a random sample of the key accesses during that scan.

use core::cmp::Reverse;
use dht_data::keyspace::stores::Stores;
use dht_data::values::{Type, ValueRef};
use machine::{Rng, WallTime};
use rkyv::{Archive, Deserialize, Serialize};
use state::{Entry, Slot};

/// The page lists at most this many of the largest keys, and this many of the most used keys.
const LISTED_MAX: usize = 10;
/// Longer key names are truncated to this many bytes.
const NAME_MAX: usize = 128;
/// One step of the scan stops after this many entries, which takes about 50 µs.
const STEP_ENTRIES: usize = 1024;
/// The number of key accesses in the sample. A key that gets 1 % of a core's accesses appears in the sample about ten times.
const SAMPLE_MAX: usize = 1024;
/// A key must occur this often in a full sample to be listed. Lower counts are mostly sampling noise.
const OCCURRENCES_MIN: usize = 4;
/// A survey lasts at least this long, so that the sample covers enough requests.
pub(crate) const DURATION_MIN_MS: u64 = 1000;

/// The result of a survey, either for one core or merged from all cores.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyReport {
    /// The number of keys and their bytes, by type tag.
    pub(crate) by_type: [(u64, u64); Type::ALL.len()],
    pub(crate) largest: Vec<LargeKey>,
    pub(crate) hottest: Vec<HotKey>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LargeKey {
    pub database: u8,
    pub name: Vec<u8>,
    pub tag: u8,
    /// The number of elements, or the bytes of a string.
    pub length: u64,
    pub bytes: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    pub database: u8,
    pub name: Vec<u8>,
    pub(crate) uses_per_second: u64,
}

impl KeyReport {
    /// Adds the report of another core.
    pub(crate) fn merge(&mut self, other: Self) {
        for (sum, (keys, bytes)) in self.by_type.iter_mut().zip(other.by_type) {
            *sum = (sum.0 + keys, sum.1 + bytes);
        }
        self.largest.extend(other.largest);
        self.hottest.extend(other.hottest);
        self.keep_top();
    }

    fn keep_top(&mut self) {
        self.largest.sort_by_key(|key| Reverse(key.bytes));
        self.largest.truncate(LISTED_MAX);
        self.hottest.sort_by_key(|key| Reverse(key.uses_per_second));
        self.hottest.truncate(LISTED_MAX);
    }

    fn add(&mut self, database: u8, entry: &Entry<'_>) {
        let bytes = entry.cost() as u64;
        let sum = &mut self.by_type[usize::from(entry.tag())];
        *sum = (sum.0 + 1, sum.1 + bytes);
        if self.largest.get(LISTED_MAX - 1).is_none_or(|last| last.bytes < bytes) {
            let length = ValueRef::of(entry).len() as u64;
            self.largest.push(LargeKey {
                database,
                name: shortened(entry.key),
                tag: entry.tag(),
                length,
                bytes,
            });
            self.keep_top();
        }
    }
}

fn shortened(name: &[u8]) -> Vec<u8> {
    name[..name.len().min(NAME_MAX)].to_vec()
}

/// A survey in progress. Keys may change during it, so its figures are not a consistent snapshot.
#[derive(Debug)]
pub(crate) struct KeySurvey {
    report: KeyReport,
    began_at: WallTime,
    /// The index of the store that is being scanned.
    store: usize,
    database: u8,
    slot: Option<Slot>,
    within_slot: u64,
    /// A uniform sample of the uses of keys, each with its database, its shortened name, and a hash of its whole name.
    sample: Vec<(u8, Vec<u8>, u64)>,
    uses: u64,
    random: Rng,
}

impl KeySurvey {
    pub(crate) fn new(now: WallTime, random: Rng) -> Self {
        let slot = Some(Slot::default());
        Self {
            report: KeyReport::default(),
            began_at: now,
            store: 0,
            database: 0,
            slot,
            within_slot: 0,
            sample: Vec::new(),
            uses: 0,
            random,
        }
    }

    /// Records an access to a key. Reservoir sampling decides whether the access enters the sample.
    pub(crate) fn record_use(&mut self, database: u8, name: &[u8]) {
        let used = || (database, shortened(name), state::hash::hash64(name, 0));
        self.uses += 1;
        if self.sample.len() < SAMPLE_MAX {
            self.sample.push(used());
        } else if let Some(replaced) = self.sample.get_mut(self.random.below(self.uses) as usize) {
            *replaced = used();
        }
    }

    /// Continues the scan. Returns whether it has seen all keys.
    pub(crate) fn scan_some(&mut self, stores: &Stores, now: WallTime) -> bool {
        let mut seen = 0;
        while self.store < stores.len() {
            let databases = &stores[self.store].databases;
            if !databases.numbers().contains(&self.database) {
                (self.store, self.database) = (self.store + 1, 0);
                continue;
            }
            if seen >= STEP_ENTRIES {
                return false;
            }
            let table = databases.table(self.database);
            let Some(slot) = self.slot.and_then(|from| table.occupied_from(from)) else {
                (self.database, self.slot, self.within_slot) = (self.database + 1, Some(Slot::default()), 0);
                continue;
            };
            let cursor = if self.slot == Some(slot) { self.within_slot } else { 0 };
            // Count the table segment itself as an entry, because it costs a cache miss even if all its keys have expired.
            seen += 1;
            self.within_slot = table.scan(slot, cursor, now, |entry| {
                self.report.add(self.database, &entry);
                seen += 1;
            });
            self.slot = if self.within_slot == 0 { Slot::new(slot.number() + 1) } else { Some(slot) };
        }
        true
    }

    pub(crate) fn duration_ms(&self, now: WallTime) -> u64 {
        now.millis() - self.began_at.millis()
    }

    pub(crate) fn finish(mut self, now: WallTime) -> KeyReport {
        let occurrences_min = if self.uses > SAMPLE_MAX as u64 { OCCURRENCES_MIN } else { 1 };
        let divisor = self.sample.len() as u64 * self.duration_ms(now).max(1);
        self.sample.sort_unstable();
        for equal in
            self.sample.chunk_by(|one, other| one == other).filter(|equal| equal.len() >= occurrences_min)
        {
            let (database, name, _) = equal[0].clone();
            let uses_per_second = (equal.len() as u64 * self.uses * 1000).div_ceil(divisor);
            self.report.hottest.push(HotKey { database, name, uses_per_second });
        }
        self.report.keep_top();
        self.report
    }
}
