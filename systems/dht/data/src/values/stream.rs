//! Streams: a log of entries with increasing IDs, and the consumer groups that read it.
//!
//! Even a small stream is stored as a heap object and never packed into one byte string, because every XADD would have to copy that string.
//! Consecutive entries share a buffer, called a [chunk]. Copy-on-write [trees](tree) hold the chunks, the groups, the consumers of each
//! group, the pending entries and the [producers](mod@producers).

mod chunk;
mod entries;
mod group;
mod id;
mod producers;
mod tree;
mod word;

pub(crate) use chunk::Entry;
pub(crate) use entries::{Entries, Threshold};
pub(crate) use group::{Activity, Delivery, Group, NOBODY, Pending, Position};
pub use id::Id;
pub(crate) use producers::{Message, Producers, Totals};
pub use word::Word;

use crate::config::message_window::MessageWindow;
use crate::values::{Collection, PartExpiry, Type};
use state::table::{Object, Relocator};
use tree::Tree;

/// One call of `free_some` frees at most this many items.
const FREE_ITEMS: usize = 1024;

/// The counters that record the history of a stream. They are kept even when entries are removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// An upper bound on the IDs of all existing entries. A new entry must have a greater ID.
    pub last_id: Id,
    /// The greatest ID that XDEL has removed. Trimming does not change it.
    pub max_deleted_id: Id,
    pub entries_added: u64,
}

/// A stream. A method that changes it returns `None`, and changes nothing, if its arguments are not valid for the stream.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    entries: Entries,
    counters: Counters,
    groups: Tree<Group>,
    /// `None` until the stream gets a window or an idempotent producer.
    producers: Option<Box<Producers>>,
}

impl Stream {
    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(&self) -> &'static str {
        "stream"
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    pub(crate) fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Iterates over the groups in the order of their names.
    pub fn groups(&self) -> impl Iterator<Item = &Group> + Clone {
        self.groups.iter()
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.get(name)
    }

    /// Appends an entry whose `words` are alternating field names and values. Its ID must be greater than the last ID.
    /// `chunk_max` is the value of `stream-node-max-entries`.
    #[inline]
    pub(crate) fn add(&mut self, id: Id, words: &[&[u8]], chunk_max: usize) -> Option<()> {
        (id > self.counters.last_id && !words.is_empty() && words.len().is_multiple_of(2)).then(|| {
            self.entries.push(id, words, chunk_max);
            self.counters.last_id = id;
            self.counters.entries_added = self.counters.entries_added.wrapping_add(1);
        })
    }

    /// Removes the `count` oldest entries.
    pub(crate) fn trim(&mut self, count: usize) -> Option<()> {
        (count <= self.len()).then(|| self.entries.trim(count))
    }

    pub(crate) fn delete(&mut self, id: Id) -> Option<()> {
        self.entries.remove(id)?;
        self.counters.max_deleted_id = self.counters.max_deleted_id.max(id);
        Some(())
    }

    /// Replaces the counters. No entry may have an ID above the new last ID.
    pub(crate) fn set_counters(&mut self, counters: Counters) -> Option<()> {
        self.entries.last().is_none_or(|last| last.id <= counters.last_id).then(|| self.counters = counters)
    }

    /// Sets the position of a group, which is created if it does not exist. Returns whether it was created.
    pub(crate) fn set_group(&mut self, name: &[u8], position: Position) -> bool {
        let is_new = self.groups.edit(name, |group| group.position = position).is_none();
        if is_new {
            self.groups.insert(Group::new(name, position));
        }
        is_new
    }

    pub(crate) fn edit_group<R>(&mut self, name: &[u8], edit: impl FnOnce(&mut Group) -> R) -> Option<R> {
        self.groups.edit(name, edit)
    }

    /// Removes a group. The group is returned inside an otherwise empty stream, so that the caller can free it in steps like any
    /// collection.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> Option<Self> {
        let mut removed = Self::default();
        removed.groups.insert(self.groups.remove(name)?);
        Some(removed)
    }

    pub fn producers(&self) -> Option<&Producers> {
        self.producers.as_deref()
    }

    pub(crate) fn producers_mut(&mut self) -> &mut Producers {
        self.producers.get_or_insert_default()
    }

    pub fn window(&self) -> MessageWindow {
        self.producers().map_or(MessageWindow::STANDARD, Producers::window)
    }

    pub(crate) fn totals(&self) -> Totals {
        self.producers().map(|producers| producers.totals).unwrap_or_default()
    }

    /// See [`Producers::entry_of`].
    pub(crate) fn entry_of(&self, message: Message<'_>, now_ms: u64) -> Option<Id> {
        self.producers()?.entry_of(message, now_ms)
    }

    /// Replaces the window, and removes all producers. They are returned in the same way as by [`remove_group`](Self::remove_group).
    pub(crate) fn set_window(&mut self, window: MessageWindow) -> Self {
        let emptied = Box::new(Producers::new(window, self.totals()));
        Self { producers: self.producers.replace(emptied), ..Self::default() }
    }
}

impl Collection for Stream {
    const TYPE: Type = Type::Stream;

    fn unpack(_: &[u8]) -> Self {
        unreachable!("a stream is never packed")
    }

    fn packed(&self) -> Option<&[u8]> {
        None
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn free_some(&mut self) -> bool {
        let mut budget = FREE_ITEMS;
        !(self.entries.free(&mut budget)
            && self.groups.free(&mut budget)
            && self.producers.as_mut().is_none_or(|producers| producers.free(&mut budget)))
    }

    #[inline]
    fn next_expiry(&self) -> Option<u64> {
        self.producers()?.next_expiry()
    }

    #[inline]
    fn part_expiry(&self) -> Option<PartExpiry> {
        self.producers().map(|producers| PartExpiry::Message(producers.next_expiry()))
    }
}

impl Object for Stream {
    #[inline]
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.entries.bytes()
            + self.groups.bytes()
            + self.producers().map_or(0, Producers::bytes)
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        self.entries.block_bytes()
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        self.entries.relocate(from, relocator)
    }
}
