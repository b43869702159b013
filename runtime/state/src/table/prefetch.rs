//! Prefetching for batches of lookups.
//!
//! A lookup has about three cache misses, and each address depends on the previous load. The misses of one key therefore cannot overlap,
//! but the CPU can keep about a dozen misses for different keys in flight. To exploit that, prefetching runs in three stages across the
//! batch. The stages fetch the directory of each key's slot, then the key's segment, and then the record that holds the
//! entry. Each stage reads only memory that the previous stage prefetched, so the stage itself rarely waits for memory. The stages use
//! prefetch instructions because plain loads fill the CPU's reorder window after about eight keys. In measurements, plain loads removed
//! only half of the stalls.

use super::segment::Segment;
use super::{EntryLocation, Table};

/// The maximum number of keys prefetched in one batch. The data of that many keys fits into a 32 KiB L1 cache.
pub const PREFETCH_MAX: usize = 32;

/// The progress of prefetching a batch: the number of keys that each stage has handled.
#[derive(Clone, Copy, Debug, Default)]
pub struct Warming {
    tables: usize,
    segments: usize,
    records: usize,
}

/// While a batch is being parsed, each stage runs this many keys behind the previous one. Parsing a key takes about ten
/// nanoseconds, so the data that one stage prefetched has arrived by the time the next stage reads it.
const LAG: usize = 4;

/// Returns the number of keys that each stage must have handled while a batch has `count` keys and is still growing.
#[inline]
fn due_along(count: usize) -> [usize; 3] {
    [1, 1 + LAG, 1 + 2 * LAG].map(|lag| count.min(PREFETCH_MAX).saturating_sub(lag))
}

impl Warming {
    /// Like [`Table::warm_along`], for keys in several tables.
    #[inline]
    pub fn advance(&mut self, keys: &[(&Table, EntryLocation)]) {
        self.run_stages(|key| keys[key], due_along(keys.len()));
    }

    /// Like [`Table::warm_rest`], for keys in several tables.
    #[inline]
    pub fn finish(self, keys: &[(&Table, EntryLocation)]) {
        self.run_all(keys.len(), |key| keys[key]);
    }

    /// Like [`finish`](Self::finish), for `count` keys that `key` returns by their index.
    #[inline]
    pub fn run_all<'t>(mut self, count: usize, key: impl Fn(usize) -> (&'t Table, EntryLocation)) {
        self.run_stages(key, [count.min(PREFETCH_MAX); 3]);
    }

    /// Runs the three stages in order, until stage `i` has handled `due[i]` keys.
    #[inline]
    fn run_stages<'t>(&mut self, key: impl Fn(usize) -> (&'t Table, EntryLocation), due: [usize; 3]) {
        while self.tables < due[0] {
            let (table, location) = key(self.tables);
            table.directory.prefetch_divided(location.slot);
            self.tables += 1;
        }
        while self.segments < due[1] {
            let (table, location) = key(self.segments);
            if let Some(segment) = table.segment_of(location) {
                segment.prefetch();
            }
            self.segments += 1;
        }
        while self.records < due[2] {
            let (table, location) = key(self.records);
            if let Some(segment) = table.segment_of(location) {
                segment.prefetch_record(location.hash);
            }
            self.records += 1;
        }
    }
}

impl Table {
    /// Prefetches the memory for lookups of these keys, without changing the table. Prefetching pays off if the batch has at least about
    /// four keys and the table is larger than the CPU caches. Locations after the first [`PREFETCH_MAX`] are ignored.
    #[inline]
    pub fn prefetch(&self, locations: &[EntryLocation]) {
        self.warm_rest(locations, Warming::default());
    }

    /// Advances prefetching while the caller is still adding keys to a batch. `locations` holds all keys of the batch so far. Pass the same
    /// `warming` to every call for the batch, and finish with `warm_rest`.
    #[inline]
    pub fn warm_along(&self, locations: &[EntryLocation], warming: &mut Warming) {
        warming.run_stages(|key| (self, locations[key]), due_along(locations.len()));
    }

    /// Finishes prefetching once the batch is complete.
    #[inline]
    pub fn warm_rest(&self, locations: &[EntryLocation], mut warming: Warming) {
        warming.run_stages(|key| (self, locations[key]), [locations.len().min(PREFETCH_MAX); 3]);
    }

    #[inline]
    fn segment_of(&self, location: EntryLocation) -> Option<&Segment> {
        Some(&self.segments[self.directory.find(location.slot, location.hash)?])
    }
}
