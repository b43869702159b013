//! How many entries of a stream a consumer group has read, and how many it has yet to read.
//!
//! Both numbers are computed from the counters of the stream, without counting entries. A number is unknown if XDEL may have left a gap in
//! the part of the stream that the number covers. The rules are those of Redis, so the results match Redis even if a client has set the
//! counters to inconsistent values.

use crate::values::stream::{Counters, Id, Position, Stream};

/// The facts about a stream that determine the progress of its groups.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    counters: Counters,
    len: u64,
    /// The ID of the first entry, or 0-0 if there is none.
    pub(super) first_id: Id,
}

impl Extent {
    pub(super) fn of(stream: &Stream) -> Self {
        let first_id = stream.entries().first().map_or(Id::MIN, |entry| entry.id);
        Self { counters: stream.counters(), len: stream.len() as u64, first_id }
    }

    /// Returns the new position of a group that was at `position` and has read the next entry. `id` is the ID of that entry.
    pub(super) fn advance(&self, position: Position, id: Id) -> Position {
        // If the group's position is before the first entry, unread entries may have been trimmed. The group's own count is then not used.
        let entries_read = match self.reliable_count(position).filter(|_| position.last_id >= self.first_id) {
            Some(count) => Some(count.wrapping_add(1)),
            None if self.counters.entries_added == 0 => position.entries_read,
            None => self.added_up_to(id),
        };
        Position { last_id: id, entries_read }
    }

    /// The number of entries that a group has yet to read.
    pub(super) fn lag(&self, position: Position) -> Option<u64> {
        let Counters { entries_added, max_deleted_id, .. } = self.counters;
        if entries_added == 0 || self.len == 0 {
            return Some(0);
        }
        if position.last_id.max(max_deleted_id) < self.first_id {
            return Some(self.len);
        }
        let entries_read = self.reliable_count(position).or_else(|| self.added_up_to(position.last_id))?;
        Some(entries_added.wrapping_sub(entries_read))
    }

    /// Returns the group's own count of read entries, or `None` if XDEL has deleted an entry at or after the group's position.
    fn reliable_count(&self, position: Position) -> Option<u64> {
        let deleted = self.counters.max_deleted_id;
        position.entries_read.filter(|_| deleted == Id::MIN || deleted < position.last_id)
    }

    /// Returns how many entries with an ID of at most `id` were ever added, or `None` if that is unknown. The stream must not be empty.
    fn added_up_to(&self, id: Id) -> Option<u64> {
        let Counters { last_id, max_deleted_id, entries_added } = self.counters;
        if id != Id::MIN && id < max_deleted_id {
            return None;
        }
        if id == last_id {
            return Some(entries_added);
        }
        let is_known = id <= self.first_id && max_deleted_id < self.first_id;
        is_known.then(|| entries_added.wrapping_sub(self.len).wrapping_add(u64::from(id == self.first_id)))
    }
}
