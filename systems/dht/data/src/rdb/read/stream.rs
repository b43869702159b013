//! Decodes a stream with its consumer groups, and checks the invariants on which the stream commands rely.
//!
//! RDB has several type codes for streams, each of which extends the previous one. So a test such as `value_type >= STREAM_2` decides
//! whether a field is present.

use super::groups::GroupReader;
use super::input::{Input, Result, ensure, invalid};
use super::packed::{Element, Packing};
use super::pieces::{Piece, PieceLimit};
use super::value::{Decoded, DecodedStream, StreamEntry, Strings};
use crate::config::message_window::MessageWindow;
use crate::rdb::format::value_type::{STREAM_2, STREAM_4};
use crate::rdb::format::{ENTRY_DELETED, ENTRY_SAME_FIELDS};
use crate::values::stream::{Counters, Id, Position, Totals};
use core::ops::Range;
use std::collections::BTreeSet;

/// A stream is stored in blocks called nodes, and the entries of a node can share one list of field names. A node is refused if these
/// names, counted once for each entry, exceed this many times the node's size. Redis puts at most 100 entries in a node by default, so
/// ordinary nodes stay below the limit. Without a limit, a short payload could describe terabytes.
const REPETITION_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct StreamReader {
    value_type: u8,
    stage: Stage,
    /// The number of entries so far, and the IDs of the first and the latest.
    length: u64,
    first_id: Option<Id>,
    latest_id: Id,
    counters: Counters,
    group_names: BTreeSet<Vec<u8>>,
    /// The group that is being read.
    group: Option<GroupReader>,
}

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Start,
    Nodes {
        left: u64,
    },
    Groups {
        left: u64,
    },
}

impl StreamReader {
    pub(super) fn new(value_type: u8) -> Self {
        Self { value_type, ..Self::default() }
    }

    pub(super) fn read(
        &mut self,
        input: &mut Input<'_>,
        limit: PieceLimit,
    ) -> Result<(Decoded<'static>, Piece)> {
        let mut stream = Box::<DecodedStream>::default();
        stream.groups.extend(self.group.as_ref().map(GroupReader::begin_piece));
        let piece = limit.fill(input, |input| self.step(input, &mut stream))?;
        Ok((Decoded::Stream(stream), piece))
    }

    fn step(&mut self, input: &mut Input<'_>, stream: &mut DecodedStream) -> Result<bool> {
        if let Some(reader) = &mut self.group {
            if reader.step(input, stream.groups.last_mut().expect("a piece has the current group"))? {
                self.group = None;
            }
            return Ok(false);
        }
        self.stage = match self.stage {
            Stage::Start => Stage::Nodes { left: input.length()? },
            Stage::Nodes { left: 0 } => {
                let counters = self.read_counters(input)?;
                let left = input.length()?;
                self.counters = counters;
                stream.counters = Some(counters);
                Stage::Groups { left }
            }
            Stage::Nodes { left } => {
                self.read_node(input, stream)?;
                Stage::Nodes { left: left - 1 }
            }
            Stage::Groups { left: 0 } => {
                if self.value_type >= STREAM_4 {
                    read_producers(input, stream)?;
                }
                return Ok(true);
            }
            Stage::Groups { left } => {
                let reader = self.begin_group(input)?;
                stream.groups.push(reader.begin_piece());
                self.group = Some(reader);
                Stage::Groups { left: left - 1 }
            }
        };
        Ok(false)
    }

    fn read_node(&mut self, input: &mut Input<'_>, stream: &mut DecodedStream) -> Result {
        let base = input.string()?;
        ensure(base.len() == size_of::<Id>(), "a node of a stream has no ID")?;
        let base = Input::new(&base).raw_id()?;
        let block = input.string()?;
        let elements = Packing::Listpack.unpack(&block)?;
        let entries_before = stream.entries.len();
        let repeated = Node(&elements).read(base, block.len(), stream);
        repeated.map_or_else(|| invalid("a node of a stream is damaged"), |bytes| input.expand(bytes))?;
        for entry in &stream.entries[entries_before..] {
            ensure(self.latest_id < entry.id, "the IDs of a stream do not ascend")?;
            self.first_id.get_or_insert(entry.id);
            self.latest_id = entry.id;
            self.length += 1;
        }
        Ok(())
    }

    fn read_counters(&self, input: &mut Input<'_>) -> Result<Counters> {
        let length = input.length()?;
        let mut counters =
            Counters { last_id: read_id(input)?, max_deleted_id: Id::MIN, entries_added: length };
        if self.value_type >= STREAM_2 {
            // The stored first ID is skipped, because it can be derived from the entries.
            read_id(input)?;
            // XSETID can leave these counters inconsistent, and that must not make a whole file unreadable.
            counters.max_deleted_id = read_id(input)?.min(counters.last_id);
            counters.entries_added = input.length()?.max(length);
        }
        ensure(length == self.length, "the length of a stream does not match its entries")?;
        ensure(self.latest_id <= counters.last_id, "a stream has an entry after its last ID")?;
        Ok(counters)
    }

    fn begin_group(&mut self, input: &mut Input<'_>) -> Result<GroupReader> {
        let name = input.string()?.into_owned();
        let last_id = read_id(input)?;
        let entries_read = match self.value_type {
            STREAM_2.. => Some(input.length()?).filter(|count| i64::try_from(*count).is_ok()),
            _ => self.estimate_entries_read(last_id),
        };
        let pending_count = input.length()?;
        ensure(self.group_names.insert(name.clone()), "a stream has the same group twice")?;
        Ok(GroupReader::new(self.value_type, name, Position { last_id, entries_read }, pending_count))
    }

    /// Estimates how many entries a group has read. Redis 6 did not store this count. The count can be derived only if the group is at
    /// the start or the end of the stream.
    fn estimate_entries_read(&self, last_delivered: Id) -> Option<u64> {
        match self.first_id {
            None => Some(0),
            Some(_) if last_delivered == self.counters.last_id => Some(self.counters.entries_added),
            Some(first) => (last_delivered <= first).then_some((last_delivered == first).into()),
        }
    }
}

fn read_id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id { ms: input.length()?, seq: input.length()? })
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

/// Reads the state of idempotent producers: the window, each producer with its recent messages, and the totals.
fn read_producers(input: &mut Input<'_>, stream: &mut DecodedStream) -> Result {
    let Some(window) = MessageWindow::new(input.length()?, input.length()?) else {
        return invalid("a stream's limits for idempotent producers are out of range");
    };
    let mut messages = Strings::default();
    let mut message_ids = Vec::new();
    input.each(|input| {
        let producer = input.string()?;
        input.each(|input| {
            let name = input.string()?;
            ensure(!producer.is_empty() && !name.is_empty(), "a producer or its message has no name")?;
            // The log repeats the producer's name for each message.
            input.expand(producer.len())?;
            messages.push(&producer);
            messages.push(&name);
            read_id(input).map(|id| message_ids.push(id))
        })
    })?;
    stream.totals = Totals { added: input.length()?, duplicates: input.length()? };
    stream.window = window;
    stream.messages = messages;
    stream.message_ids = message_ids;
    Ok(())
}
