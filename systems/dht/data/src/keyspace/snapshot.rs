//! A point-in-time copy of a core's tables. The copy is made in steps, while commands continue to change the tables.
//!
//! A scan copies the keys in the order of database, slot and hash. If a key is about to change before the scan has reached it, the key is
//! copied early. The snapshot remembers only the database, slot and hash of such a key, so it cannot distinguish keys with the same hash.
//! It therefore copies all keys with that hash together, and the scan later skips them all. A large collection is first duplicated, and the
//! duplicate is then written in steps. Duplicating is cheap, because the duplicate shares the chunks of the original. When a database is
//! flushed, the snapshot takes over the database's old table. The snapshot likewise takes over the keys of slots that leave the shard, and
//! it skips slots that arrive.
//!
//! The [`Output`] decides the format: [`Effects`] for the server's own snapshots, an [export](super::export), or a
//! [checksum](super::checksum).

use crate::config::DATABASES;
use crate::keyspace::databases::{BEFORE_ANY_EXPIRY, Databases};
use crate::keyspace::effect::{self, Effect};
use crate::sharding::slot_ranges::SlotRanges;
use crate::values::hash::Hash;
use crate::values::list::{End, List, ListRef};
use crate::values::{Type, ValueRef, downcast_mut};
use machine::{Blob, WallTime};
use state::table::{EntryLocation, Object};
use state::{Entry, Slot, Table, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A value of at least this many bytes is written in steps.
const LARGE_MIN: usize = 64 * 1024;
/// [`Snapshot::catch_up`] leaves this many large values to the steps, and stops at this many bytes of output.
const WAITING_MAX: usize = 2;
const CATCH_UP_BYTES: usize = 4 << 20;

/// A copy of a large value, which shares the memory of the stored value.
#[derive(Debug)]
pub(super) enum SharedValue {
    String(Blob),
    Collection(Type, Box<dyn Object>),
}

impl SharedValue {
    /// Returns `None` for a value that is small enough to be encoded at once.
    pub(super) fn of(entry: &Entry<'_>) -> Option<Self> {
        match (Type::of(entry), entry.object(), entry.value) {
            (Type::String, _, View::Blob(blob)) if blob.len() >= LARGE_MIN => {
                Some(Self::String(blob.clone()))
            }
            (kind, Some(object), _) if object.bytes() >= LARGE_MIN => {
                Some(Self::Collection(kind, object.duplicate()))
            }
            _ => None,
        }
    }

    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Self::String(blob) => ValueRef::String(View::Blob(blob)),
            Self::Collection(kind, object) => ValueRef::of_object(*kind, &**object),
        }
    }

    /// Whether the value is a collection that takes too long to encode in one turn.
    fn needs_steps(&self) -> bool {
        matches!(self, Self::Collection(_, object) if object.bytes() > CATCH_UP_BYTES / 4)
    }

    pub(super) fn into_object(self) -> Option<Box<dyn Object>> {
        if let Self::Collection(_, object) = self { Some(object) } else { None }
    }
}

/// Receives the keys of a snapshot.
pub trait Output {
    /// Copies a key. This call must be fast, so for a large value it must keep a `SharedValue` and leave the encoding for later.
    fn add(&mut self, database: u8, slot: Slot, entry: &Entry<'_>);

    /// The number of encoded bytes that the caller has not taken yet.
    fn bytes(&self) -> usize;

    /// Whether the scan should pause until large values have been written.
    fn is_behind(&self) -> bool {
        false
    }

    /// Returns the copies of large collections that have not been written yet.
    fn into_objects(self) -> impl Iterator<Item = Box<dyn Object>>;
}

#[derive(Debug)]
pub struct Snapshot<O> {
    /// For each database, where to find the table that it had when the snapshot began.
    sources: [Source; DATABASES as usize],
    /// The [position](position_of) at which the scan continues.
    next: u64,
    /// The positions that were copied early, before the scan reached them.
    ahead: BTreeSet<u64>,
    /// For each slot, a bit mask in which bit `n` means that the slot is ignored in `sources[n]`. The vector is empty if no slot is
    /// ignored.
    skipped: Vec<u16>,
    /// For each slot that has left the shard, the table that holds the slot's keys. The map is indexed by the position at which the slot
    /// starts.
    departed: BTreeMap<u64, Arc<Table>>,
    pub output: O,
    pub keys_ahead: u64,
}

#[derive(Debug)]
enum Source {
    /// The table is still in use, and now has this database number.
    Live(u8),
    /// The table was flushed. All snapshots that still need it share it.
    Flushed(Arc<Table>),
}

/// The keys that a snapshot has copied, encoded as effects, until the caller takes them.
#[derive(Debug, Default)]
pub struct Effects {
    pub effects: Vec<u8>,
    large: Vec<LargeValue>,
    pub keys: u64,
}

#[derive(Debug)]
struct LargeValue {
    /// The encoded [`Effect::Key`].
    key: Vec<u8>,
    value: SharedValue,
    expiry: Option<WallTime>,
    /// The position of the next element. Its meaning depends on the type.
    cursor: u64,
    needs_steps: bool,
}

impl<O: Output> Snapshot<O> {
    /// Begins a snapshot of the tables as they are now.
    pub fn new(output: O) -> Self {
        let sources = core::array::from_fn(|database| Source::Live(database as u8));
        Self {
            sources,
            next: 0,
            ahead: BTreeSet::new(),
            skipped: Vec::new(),
            departed: BTreeMap::new(),
            output,
            keys_ahead: 0,
        }
    }

    /// Like [`new`](Self::new), but only for some slots.
    pub(super) fn of_slots(output: O, slots: &SlotRanges) -> Self {
        let mut skipped = vec![u16::MAX; Slot::COUNT];
        slots.slots().for_each(|slot| skipped[slot.index()] = 0);
        Self { skipped, ..Self::new(output) }
    }

    fn is_skipped(&self, origin: u8, slot: Slot) -> bool {
        self.skipped.get(slot.index()).is_some_and(|origins| origins >> origin & 1 == 1)
    }

    /// Ignores these slots in the tables that are still in use.
    pub(super) fn skip(&mut self, slots: &SlotRanges) {
        let live = (0..DATABASES)
            .filter_map(|database| self.origin_of(database))
            .fold(0, |bits, origin| bits | 1 << origin);
        self.skipped.resize(Slot::COUNT, 0);
        slots.slots().for_each(|slot| self.skipped[slot.index()] |= live);
    }

    /// `table` holds slots that were removed from `database`. Keeps a reference to `table` if the snapshot has yet to copy any of them. The
    /// caller must then [skip](Self::skip) those slots.
    pub(super) fn adopt_slots(&mut self, database: u8, table: &Arc<Table>) {
        let Some(origin) = self.origin_of(database) else { return };
        let next = |slot: &Slot| table.occupied_from(Slot::new(slot.number() + 1)?);
        for slot in core::iter::successors(table.occupied_from(Slot::default()), next) {
            if position_of(origin, slot, u32::MAX) >= self.next && !self.is_skipped(origin, slot) {
                self.departed.insert(position_of(origin, slot, 0), Arc::clone(table));
            }
        }
    }

    pub fn has_scanned_all(&self) -> bool {
        self.next >= position_of(DATABASES, Slot::default(), 0)
    }

    /// The memory that the snapshot uses, in bytes. The chunks of duplicated values are not counted, even if the stored value has since
    /// released them.
    pub fn memory(&self) -> usize {
        self.output.bytes() + self.ahead.len() * size_of::<u64>() * 3 / 2
    }

    /// Takes the current database number of a table, and returns the number that the table had when the snapshot began. The two numbers
    /// differ after SWAPDB.
    fn origin_of(&self, database: u8) -> Option<u8> {
        let is_it = |source: &Source| matches!(source, Source::Live(live) if *live == database);
        self.sources.iter().position(is_it).map(|origin| origin as u8)
    }

    /// Copies the keys at a location of `table`, unless they have already been copied. `database` is the table's current number.
    pub(super) fn preserve(&mut self, database: u8, table: &Table, location: EntryLocation) {
        let Some(origin) = self.origin_of(database) else { return };
        let position = position_of(origin, location.slot(), location.hash());
        if position >= self.next && !self.is_skipped(origin, location.slot()) && self.ahead.insert(position) {
            table.twins(location, BEFORE_ANY_EXPIRY, |entry| {
                self.output.add(origin, location.slot(), &entry);
                self.keys_ahead += 1;
            });
        }
    }

    /// Keeps a table that was flushed, if the snapshot needs it.
    pub(super) fn adopt(&mut self, database: u8, table: &Arc<Table>) {
        if let Some(origin) = self.origin_of(database) {
            self.sources[usize::from(origin)] = Source::Flushed(Arc::clone(table));
        }
    }

    /// Returns the flushed tables and the collections that the snapshot still holds.
    pub(super) fn into_remains(
        self,
    ) -> (impl Iterator<Item = Arc<Table>>, impl Iterator<Item = Box<dyn Object>>) {
        let flushed = |source| if let Source::Flushed(table) = source { Some(table) } else { None };
        (
            self.sources.into_iter().filter_map(flushed).chain(self.departed.into_values()),
            self.output.into_objects(),
        )
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        for (origin, database) in [(self.origin_of(one), other), (self.origin_of(other), one)] {
            if let Some(origin) = origin {
                self.sources[usize::from(origin)] = Source::Live(database);
            }
        }
    }

    /// Continues the copy until it has looked at about `entries_max` entries or has added about `bytes_max` bytes.
    pub fn scan_some(&mut self, databases: &Databases, entries_max: usize, bytes_max: usize) {
        let length_max = self.output.bytes() + bytes_max;
        let mut seen = 0;
        while seen < entries_max
            && self.output.bytes() < length_max
            && !self.output.is_behind()
            && !self.has_scanned_all()
        {
            // Count one extra for each segment of the table, because even a segment with few entries costs a cache miss.
            seen += 1 + self.copy_segment(databases);
        }
    }

    /// Returns the slot at which the scan of a database continues. `table` is the table that the database had when the snapshot began.
    fn next_slot(&self, database: u8, table: &Table) -> Option<Slot> {
        let slot_at =
            |position: u64| Slot::new((position >> SLOT_AT) as u16 % Slot::COUNT as u16).unwrap_or_default();
        let mut from = slot_at(self.next);
        let rest = position_of(database, from, 0)..position_of(database + 1, Slot::default(), 0);
        let departed = self.departed.range(rest).next().map(|(position, _)| slot_at(*position));
        while departed != Some(from)
            && let Some(slot) =
                table.occupied_from(from).filter(|slot| departed.is_none_or(|departed| *slot < departed))
        {
            if !self.is_skipped(database, slot) {
                return Some(slot);
            }
            from = Slot::new(slot.number() + 1)?;
        }
        departed
    }

    /// Copies the next segment, and returns the number of entries that it examined.
    fn copy_segment(&mut self, databases: &Databases) -> usize {
        let database = (self.next >> DATABASE_AT) as u8;
        let table = match &self.sources[usize::from(database)] {
            Source::Live(live) => databases.table(*live),
            Source::Flushed(table) => table,
        };
        let Some(slot) = self.next_slot(database, table) else {
            self.next = position_of(database + 1, Slot::default(), 0);
            return 0;
        };
        let start = position_of(database, slot, 0);
        let table = self.departed.get(&start).map_or(table, |departed| departed);
        let mut seen = 0;
        let cursor = table.scan(slot, self.next.saturating_sub(start), BEFORE_ANY_EXPIRY, |entry| {
            seen += 1;
            let position = || position_of(database, slot, table.aim(slot, entry.key).hash());
            if self.ahead.is_empty() || !self.ahead.contains(&position()) {
                self.output.add(database, slot, &entry);
            }
        });
        self.next = start + if cursor == 0 { 1 << SLOT_AT } else { cursor };
        if cursor == 0 {
            self.ahead = self.ahead.split_off(&self.next);
        }
        seen
    }
}

impl Snapshot<Effects> {
    pub fn is_complete(&self) -> bool {
        self.has_scanned_all() && self.output.large.is_empty()
    }

    /// Writes waiting large values after a turn that has copied keys early. Clients can replace or evict such values faster than the
    /// steps write them, and the snapshot would then keep most of the old data in memory.
    pub fn catch_up(&mut self) {
        let Effects { effects, large, .. } = &mut self.output;
        while self.keys_ahead > 0
            && large.len() > WAITING_MAX
            && effects.len() < CATCH_UP_BYTES
            && large.last().is_some_and(|value| !value.needs_steps)
        {
            large.pop_if(|value| value.write_some(CATCH_UP_BYTES, effects));
        }
    }

    /// If a large value is waiting to be written, writes a part of it. Otherwise continues the [scan](Self::scan_some). If this call
    /// finishes a collection, it returns the snapshot's copy of that collection. The caller must free the copy in steps. If the key has
    /// been deleted, the copy is the only owner of the elements, and freeing them all at once would stall the core.
    pub fn copy_some(
        &mut self,
        databases: &Databases,
        entries_max: usize,
        bytes_max: usize,
    ) -> Option<Box<dyn Object>> {
        if self.output.large.is_empty() {
            self.scan_some(databases, entries_max, bytes_max);
            return None;
        }
        let Effects { effects, large, .. } = &mut self.output;
        large.pop_if(|value| value.write_some(effects.len() + bytes_max, effects))?.value.into_object()
    }
}

impl Output for Effects {
    fn is_behind(&self) -> bool {
        self.large.len() >= WAITING_MAX
    }

    fn bytes(&self) -> usize {
        self.effects.len()
    }

    fn into_objects(self) -> impl Iterator<Item = Box<dyn Object>> {
        self.large.into_iter().filter_map(|large| large.value.into_object())
    }

    fn add(&mut self, database: u8, slot: Slot, entry: &Entry<'_>) {
        self.keys += 1;
        let key_effect = Effect::Key { database, slot, name: entry.key };
        match SharedValue::of(entry) {
            Some(value) => {
                let mut key = Vec::new();
                key_effect.write(&mut key);
                self.large.push(LargeValue {
                    key,
                    needs_steps: value.needs_steps(),
                    value,
                    expiry: entry.expiry,
                    cursor: 0,
                });
            }
            None => {
                key_effect.write(&mut self.effects);
                effect::write_value(ValueRef::of(entry), entry.expiry, &mut self.effects);
            }
        }
    }
}

impl LargeValue {
    /// Writes elements until `into` has about `length_max` bytes. Returns whether the value is complete.
    fn write_some(&mut self, length_max: usize, into: &mut Vec<u8>) -> bool {
        into.extend_from_slice(&self.key);
        // Every part repeats the key. A long key would otherwise use up the step, and be written again for each byte of the value.
        let length_max = length_max.max(into.len() + self.key.len());
        let cursor = &mut self.cursor;
        let is_complete = match &mut self.value {
            SharedValue::String(blob) => write_bytes(blob, cursor, length_max, into),
            SharedValue::Collection(kind, copy) => match kind {
                Type::Hash => write_fields(downcast_mut(&mut **copy), cursor, length_max, into),
                Type::List => write_elements(downcast_mut(&mut **copy), length_max, into),
                Type::Set => effect::sets::write_some(downcast_mut(&mut **copy), cursor, length_max, into),
                Type::SortedSet => {
                    effect::sorted_sets::write_some(downcast_mut(&mut **copy), cursor, length_max, into)
                }
                Type::Stream => {
                    effect::streams::write_some(downcast_mut(&mut **copy), cursor, length_max, into)
                }
                Type::String => unreachable!("a string is not an object"),
            },
        };
        if is_complete && self.expiry.is_some() {
            Effect::Expiry(self.expiry).write(into);
        }
        is_complete
    }
}

/// Writes the next part of a string, working from the string's end to its start. Recovery thus learns the full length from the first part,
/// and allocates the string only once. `written` is the number of bytes written so far.
fn write_bytes(string: &[u8], written: &mut u64, length_max: usize, into: &mut Vec<u8>) -> bool {
    let end = string.len() - *written as usize;
    let start = end.saturating_sub(length_max.saturating_sub(into.len()).max(1));
    Effect::Patch { offset: start as u64, bytes: &string[start..end] }.write(into);
    *written += (end - start) as u64;
    start == 0
}

fn write_fields(hash: &mut Hash, cursor: &mut u64, length_max: usize, into: &mut Vec<u8>) -> bool {
    hash.drain_some(cursor, |field| {
        field.with_text(|field| Effect::SetField(field).write(into));
        into.len() < length_max
    })
}

fn write_elements(list: &mut List, length_max: usize, into: &mut Vec<u8>) -> bool {
    let mut count = 0;
    for element in ListRef::Chunked(list).iter() {
        element.with_bytes(|element| Effect::Push(End::Back, element).write(into));
        count += 1;
        if into.len() >= length_max {
            break;
        }
    }
    // Removing the written elements frees shared chunks early, and lets the next step start at the front instead of searching for its
    // position.
    list.trim(End::Front, count);
    list.len() == 0
}

const SLOT_AT: u32 = 32;
const DATABASE_AT: u32 = SLOT_AT + 14;

/// A position in the order in which keys are copied.
fn position_of(database: u8, slot: Slot, hash: u32) -> u64 {
    u64::from(database) << DATABASE_AT | u64::from(slot.number()) << SLOT_AT | u64::from(hash)
}

#[cfg(test)]
mod tests;
