//! Decodes a stream with its consumer groups, and checks the invariants on which the stream commands rely.
//!
//! RDB has several type codes for streams, each of which extends the previous one. So a test such as `value_type >= STREAM_2` decides
//! whether a field is present.

use super::input::{Input, Result, ensure, invalid};
use super::packed::{Element, Packing};
use super::value::{Consumer, Decoded, DecodedStream, Group, StreamEntry, Strings, has_duplicates};
use crate::config::message_window::MessageWindow;
use crate::rdb::format::value_type::{STREAM_2, STREAM_3, STREAM_4, STREAM_5};
use crate::rdb::format::{ENTRY_DELETED, ENTRY_SAME_FIELDS};
use crate::values::stream::{Activity, Counters, Delivery, Id, Position, Totals};
use core::ops::Range;
use std::collections::BTreeMap;

/// A stream is stored in blocks called nodes, and the entries of a node can share one list of field names. A node is refused if these
/// names, counted once for each entry, exceed this many times the node's size. Redis puts at most 100 entries in a node by default, so
/// ordinary nodes stay below the limit. Without a limit, a short payload could describe terabytes.
const REPETITION_MAX: usize = 256;

pub(super) fn read_stream(input: &mut Input<'_>, value_type: u8) -> Result<Decoded<'static>> {
    let mut stream = Box::<DecodedStream>::default();
    input.each(|input| {
        let base = input.string()?;
        ensure(base.len() == size_of::<Id>(), "a node of a stream has no ID")?;
        let base = read_raw_id(&mut Input::new(&base))?;
        let block = input.string()?;
        let elements = Packing::Listpack.unpack(&block)?;
        let repeated = Node(&elements).read(base, block.len(), &mut stream);
        repeated.map_or_else(|| invalid("a node of a stream is damaged"), |bytes| input.expand(bytes))
    })?;
    let length = input.length()?;
    let mut counters = Counters { last_id: read_id(input)?, max_deleted_id: Id::MIN, entries_added: length };
    if value_type >= STREAM_2 {
        // The stored first ID is skipped, because it can be derived from the entries.
        read_id(input)?;
        counters.max_deleted_id = read_id(input)?;
        counters.entries_added = input.length()?;
    }
    let ids = || stream.entries.iter().map(|entry| entry.id);
    ensure(length == ids().len() as u64, "the length of a stream does not match its entries")?;
    ensure(
        [Id::MIN].into_iter().chain(ids()).is_sorted_by(|a, b| a < b),
        "the IDs of a stream do not ascend",
    )?;
    ensure(
        ids().next_back().is_none_or(|id| id <= counters.last_id),
        "a stream has an entry after its last ID",
    )?;
    // XSETID can leave these counters inconsistent, and that must not make a whole file unreadable.
    counters.max_deleted_id = counters.max_deleted_id.min(counters.last_id);
    counters.entries_added = counters.entries_added.max(length);
    stream.counters = counters;
    input.each(|input| read_group(input, value_type, &stream).map(|group| stream.groups.push(group)))?;
    ensure(
        !has_duplicates(stream.groups.iter().map(|group| &*group.name)),
        "a stream has the same group twice",
    )?;
    if value_type >= STREAM_4 {
        read_producers(input, &mut stream)?;
    }
    Ok(Decoded::Stream(stream))
}

fn read_id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id { ms: input.length()?, seq: input.length()? })
}

fn read_raw_id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id { ms: u64::from_be_bytes(input.array()?), seq: u64::from_be_bytes(input.array()?) })
}

/// The unread elements of a node. Each method returns `None` if the node is damaged.
struct Node<'e, 'a>(&'e [Element<'a>]);

impl Node<'_, '_> {
    /// Reads a node, which consists of the counts of its live and deleted entries, the fields of its first entry, a zero, and then the
    /// entries. Returns the size in bytes of the shared field names, multiplied by the number of live entries.
    fn read(mut self, base: Id, bytes: usize, stream: &mut DecodedStream) -> Option<usize> {
        let live = self.count()?;
        let deleted = self.count()?;
        let shared_count = self.count()?;
        let shared = self.strings(shared_count, &mut stream.names)?;
        let shared_bytes: usize = shared.clone().map(|index| stream.names.get(index).len()).sum();
        (self.integer()? == 0 && live.checked_mul(shared_bytes)? <= bytes * REPETITION_MAX).then_some(())?;
        let entries_before = stream.entries.len();
        for _ in 0..live + deleted {
            let unread = self.0.len();
            let flags = self.integer()?;
            let id = Id {
                ms: base.ms.wrapping_add_signed(self.integer()?),
                seq: base.seq.wrapping_add_signed(self.integer()?),
            };
            let first_value = stream.values.len();
            let names = if flags & ENTRY_SAME_FIELDS != 0 {
                self.strings(shared_count, &mut stream.values)?;
                shared.clone()
            } else {
                let first_name = stream.names.len();
                for _ in 0..self.count()? {
                    self.strings(1, &mut stream.names)?;
                    self.strings(1, &mut stream.values)?;
                }
                first_name..stream.names.len()
            };
            // An entry ends with the number of its elements.
            (unread - self.0.len() == self.count()? && !names.is_empty()).then_some(())?;
            if flags & ENTRY_DELETED == 0 {
                stream.entries.push(StreamEntry { id, names, first_value });
            }
        }
        (self.0.is_empty() && stream.entries.len() - entries_before == live).then_some(live * shared_bytes)
    }

    fn integer(&mut self) -> Option<i64> {
        match self.0.split_off_first()? {
            Element::Integer(number) => Some(*number),
            Element::Bytes(_) => None,
        }
    }

    fn count(&mut self) -> Option<usize> {
        self.integer()?.try_into().ok()
    }

    /// Appends `count` elements to `strings`, and returns their indexes there.
    fn strings(&mut self, count: usize, strings: &mut Strings) -> Option<Range<usize>> {
        self.0.split_off(..count)?.iter().for_each(|element| element.push_to(strings));
        Some(strings.len() - count..strings.len())
    }
}

/// Reads a consumer group. The input first lists the group's pending entries. It then lists the consumers, each with the IDs that it owns.
fn read_group(input: &mut Input<'_>, value_type: u8, stream: &DecodedStream) -> Result<Group> {
    let name = input.string()?.into_owned();
    let last_delivered = read_id(input)?;
    let entries_read = match value_type {
        STREAM_2.. => Some(input.length()?).filter(|count| i64::try_from(*count).is_ok()),
        _ => estimate_entries_read(stream, last_delivered),
    };
    let mut unowned = BTreeMap::new();
    input.each(|input| {
        let id = read_raw_id(input)?;
        let pending = Delivery { id, time_ms: input.time()?.max(0) as u64, count: input.length()? };
        ensure(unowned.insert(id, pending).is_none(), "a group has the same pending entry twice")
    })?;
    let mut read_owned = |input: &mut Input<'_>, consumer: &mut Consumer| {
        input.each(|input| match unowned.remove(&read_raw_id(input)?) {
            Some(pending) => {
                consumer.pending.push(pending);
                Ok(())
            }
            None => invalid("a consumer has an entry that is not pending, or that another consumer has"),
        })
    };
    let mut consumers = Vec::new();
    input.each(|input| {
        let name = input.string()?.into_owned();
        let seen_ms = input.time()?.max(0) as u64;
        let active_ms = if value_type >= STREAM_3 { input.time()?.try_into().ok() } else { Some(seen_ms) };
        let mut consumer = Consumer { name, activity: Activity { seen_ms, active_ms }, pending: Vec::new() };
        read_owned(input, &mut consumer).map(|()| consumers.push(consumer))
    })?;
    ensure(
        !has_duplicates(consumers.iter().map(|consumer| &*consumer.name)),
        "a group has the same consumer twice",
    )?;
    if value_type >= STREAM_5 {
        // Entries that were released with XNACK have no owner. Redis shows them under the empty name, so they are assigned to a consumer
        // with that name.
        let mut released = Consumer::default();
        read_owned(input, &mut released)?;
        match consumers.iter_mut().find(|consumer| consumer.name.is_empty()) {
            Some(consumer) => consumer.pending.append(&mut released.pending),
            None if released.pending.is_empty() => {}
            None => consumers.push(released),
        }
    }
    ensure(unowned.is_empty(), "a group has a pending entry without a consumer")?;
    Ok(Group { name, position: Position { last_id: last_delivered, entries_read }, consumers })
}

/// Estimates how many entries a group has read. Redis 6 did not store this count. The count can be derived only if the group is at the
/// start or the end of the stream.
fn estimate_entries_read(stream: &DecodedStream, last_delivered: Id) -> Option<u64> {
    match stream.entries.first().map(|first| first.id) {
        None => Some(0),
        Some(_) if last_delivered == stream.counters.last_id => Some(stream.counters.entries_added),
        Some(first) => (last_delivered <= first).then_some((last_delivered == first).into()),
    }
}

/// Reads the state of idempotent producers: the window, each producer with its recent messages, and the totals.
fn read_producers(input: &mut Input<'_>, stream: &mut DecodedStream) -> Result {
    let Some(window) = MessageWindow::new(input.length()?, input.length()?) else {
        return invalid("a stream's limits for idempotent producers are out of range");
    };
    stream.window = window;
    input.each(|input| {
        let producer = input.string()?;
        input.each(|input| {
            let name = input.string()?;
            ensure(!producer.is_empty() && !name.is_empty(), "a producer or its message has no name")?;
            // The log repeats the producer's name for each message.
            input.expand(producer.len())?;
            stream.messages.push(&producer);
            stream.messages.push(&name);
            read_id(input).map(|id| stream.message_ids.push(id))
        })
    })?;
    stream.totals = Totals { added: input.length()?, duplicates: input.length()? };
    Ok(())
}
