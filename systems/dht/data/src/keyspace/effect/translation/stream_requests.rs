//! The requests that rebuild a stream with its counters and consumer groups.
//!
//! The pending entries of a group are recreated with XCLAIM. An ID can still be pending after its entry was deleted or trimmed, but XCLAIM
//! ignores an ID without an entry. So a placeholder entry with that ID is added, and is removed again after the XCLAIM requests. No command
//! can set the times at which a consumer was last seen, so after an import these times equal the time of the import.

use crate::config::message_window::MessageWindow;
use std::collections::BTreeSet;

/// The time and the sequence number of an entry.
type Id = (u64, u64);
type Visit<'a> = dyn FnMut(&[&[u8]]) -> bool + 'a;

/// Produces the requests for one stream, whose key must not exist.
///
/// First call `add_group` and `add_pending`, then `write_entry` in the order of the IDs, and then `finish`. The methods that take `visit`
/// call it with the words of each request. They stop and return false as soon as `visit` returns false.
#[derive(Debug)]
pub struct StreamRequests {
    key: Vec<u8>,
    last_id: Id,
    max_deleted_id: Id,
    entries_added: u64,
    window: MessageWindow,
    groups: Vec<Group>,
    /// The pending IDs that are greater than the ID of the last written entry.
    unwritten: BTreeSet<Id>,
    length: u64,
    /// The number of placeholders that were written before the first real entry. `finish` removes these placeholders with one XTRIM.
    trimmed: u64,
    /// The IDs of the placeholders that were written after the first real entry. `finish` removes each of them with XDEL.
    deleted: Vec<Id>,
}

#[derive(Debug)]
struct Group {
    name: Vec<u8>,
    last_id: Id,
    entries_read: Option<u64>,
    consumers: Vec<Vec<u8>>,
    pending: Vec<Pending>,
}

#[derive(Debug)]
struct Pending {
    id: Id,
    consumer: Vec<u8>,
    time_ms: u64,
    deliveries: u64,
}

impl StreamRequests {
    /// Begins a stream with these counters.
    #[must_use]
    pub fn new(key: &[u8], last_id: (u64, u64), max_deleted_id: (u64, u64), entries_added: u64) -> Self {
        let (groups, unwritten, deleted) = Default::default();
        let key = key.to_vec();
        Self {
            key,
            last_id,
            max_deleted_id,
            entries_added,
            window: MessageWindow::STANDARD,
            groups,
            unwritten,
            length: 0,
            trimmed: 0,
            deleted,
        }
    }

    /// Sets the limits for idempotent producers. The standard limits need no request, so servers without XCFGSET accept such a stream.
    pub fn set_window(&mut self, window: MessageWindow) {
        self.window = window;
    }

    /// Adds a group with the names of its consumers. Returns the group's index.
    pub fn add_group(
        &mut self,
        name: &[u8],
        last_id: (u64, u64),
        entries_read: Option<u64>,
        consumers: Vec<Vec<u8>>,
    ) -> usize {
        self.groups.push(Group {
            name: name.to_vec(),
            last_id,
            entries_read,
            consumers,
            pending: Vec::new(),
        });
        self.groups.len() - 1
    }

    /// Adds a pending entry to the group with this index. `time_ms` is the Unix time of its last delivery. An ID above the stream's last
    /// ID is ignored, because no request can create it.
    ///
    /// # Panics
    /// If there is no such group.
    pub fn add_pending(
        &mut self,
        group: usize,
        id: (u64, u64),
        consumer: &[u8],
        time_ms: u64,
        deliveries: u64,
    ) {
        if id <= self.last_id {
            self.unwritten.insert(id);
            self.groups[group].pending.push(Pending { id, consumer: consumer.to_vec(), time_ms, deliveries });
        }
    }

    /// Writes an entry, whose `fields` are alternating names and values.
    pub fn write_entry(
        &mut self,
        id: (u64, u64),
        fields: &[&[u8]],
        visit: &mut dyn FnMut(&[&[u8]]) -> bool,
    ) -> bool {
        self.unwritten.remove(&id);
        let is_written = self.write_placeholders(id, visit);
        self.length += 1;
        is_written && visit(&[&[b"XADD", &*self.key, &text(id)], fields].concat())
    }

    /// Writes the counters and the groups.
    pub fn finish(mut self, visit: &mut dyn FnMut(&[&[u8]]) -> bool) -> bool {
        if !self.write_placeholders(self.last_id, visit) {
            return false;
        }
        let key = &*self.key;
        let written = self.length + self.trimmed + self.deleted.len() as u64;
        let added = argument(self.entries_added.max(written));
        let max_deleted = text(self.max_deleted_id.min(self.last_id));
        (written > 0 || visit(&[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"", b""]))
            && visit(&[b"XSETID", key, &text(self.last_id), b"ENTRIESADDED", added.as_bytes(), b"MAXDELETEDID", &max_deleted])
            && (self.window == MessageWindow::STANDARD || write_window(key, self.window, visit))
            && self.groups.iter().all(|group| group.write(key, visit))
            && self.deleted.iter().all(|id| visit(&[b"XDEL", key, &text(*id)]))
            // Unlike XDEL, trimming does not change the greatest deleted ID.
            && (self.trimmed == 0 || visit(&[b"XTRIM", key, b"MAXLEN", self.length.to_string().as_bytes()]))
    }

    /// Writes the placeholders up to the ID `last`.
    fn write_placeholders(&mut self, last: Id, visit: &mut Visit<'_>) -> bool {
        while let Some(id) = self.unwritten.first().copied().filter(|id| *id <= last) {
            self.unwritten.pop_first();
            if self.length == 0 {
                self.trimmed += 1
            } else {
                self.deleted.push(id)
            }
            if !visit(&[b"XADD", &self.key, &text(id), b"", b""]) {
                return false;
            }
        }
        true
    }
}

pub(super) fn write_window(key: &[u8], window: MessageWindow, visit: &mut Visit<'_>) -> bool {
    let [duration, size] = [window.duration_s, window.size_max].map(|limit| limit.to_string().into_bytes());
    visit(&[b"XCFGSET", key, b"IDMP-DURATION", &duration, b"IDMP-MAXSIZE", &size])
}

/// Formats a counter. Commands accept only signed 64-bit numbers.
pub(super) fn argument(counter: u64) -> String {
    counter.min(i64::MAX.cast_unsigned()).to_string()
}

impl Group {
    fn write(&self, key: &[u8], visit: &mut Visit<'_>) -> bool {
        let name = &*self.name;
        let read = self.entries_read.map_or_else(|| "-1".to_owned(), argument);
        visit(&[b"XGROUP", b"CREATE", key, name, &text(self.last_id), b"ENTRIESREAD", read.as_bytes()])
            && self
                .consumers
                .iter()
                .all(|consumer| visit(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer]))
            && self.pending.iter().all(|Pending { id, consumer, time_ms, deliveries }| {
                let [time, count] = [time_ms, deliveries].map(|number| argument(*number).into_bytes());
                let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
                visit(&[[b"XCLAIM", key, name, consumer, b"0", &text(*id)], options].concat())
            })
    }
}

fn text((ms, sequence): Id) -> Vec<u8> {
    format!("{ms}-{sequence}").into_bytes()
}
