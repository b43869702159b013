//! The *feed* passes the node's committed effects to readers that keep a copy of the data outside the log. It is on core 0.
//!
//! A copy begins with an [export](super::exports). The export's *point* appears among the records of the feed, and the export contains
//! exactly the records before its point. The records are the batches of the cores in the order of the log, and on a follower the entries
//! that it applies. The feed therefore continues when the node's role changes.
//!
//! An event is held back until everything before it is *committed*, which means that a write could be acknowledged. The feed finds that
//! out as a reply does: it waits for the next batch of core 0. It holds no more than the log accepts before it becomes congested.

use bytes::Bytes;
use dht_data::keyspace::export::ExportId;
use dht_data::keyspace::journal::Journal;
use std::collections::VecDeque;

/// A reader that leaves more than this many bytes of records in its queue at the end of a turn loses them.
const QUEUE_MAX: usize = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Replicas,
    AppendOnly,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// This export of the reader contains all earlier records, and no later one.
    Point(ExportId),
    /// Encoded effects, which must be applied atomically.
    Record(Bytes),
    /// Records are missing, so the reader must abandon its exports. It gets no records until the point of a new export.
    Lost,
}

impl Event {
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + if let Self::Record(effects) = self { effects.len() } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Feed {
    queues: Vec<Queue>,
    uncommitted: VecDeque<Event>,
    /// The number of events that have been committed.
    committed: u64,
    /// Once a batch of core 0 is durable, the number of committed events rises to the value beside it.
    marks: VecDeque<(u64, u64)>,
}

/// The committed events of one reader.
#[derive(Debug)]
struct Queue {
    reader: Reader,
    /// The exports whose points have yet to be committed.
    exports: Vec<ExportId>,
    has_point: bool,
    events: VecDeque<Event>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, event: &Event) {
        match event {
            Event::Point(id) if self.exports.contains(id) => {
                self.exports.retain(|other| other != id);
                self.has_point = true;
            }
            Event::Record(_) if self.has_point => {}
            Event::Point(_) | Event::Record(_) => return,
            Event::Lost => *self = Self::new(self.reader),
        }
        self.bytes += event.bytes();
        self.events.push_back(event.clone());
    }

    fn new(reader: Reader) -> Self {
        Self { reader, exports: Vec::new(), has_point: false, events: VecDeque::new(), bytes: 0 }
    }
}

impl Feed {
    #[inline]
    pub(crate) fn has_readers(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Makes the feed report the point of an export to `reader`, and all records after it.
    pub(super) fn join(&mut self, reader: Reader, export: ExportId) {
        match self.queue(reader) {
            Some(queue) => queue.exports.push(export),
            None => self.queues.push(Queue { exports: vec![export], ..Queue::new(reader) }),
        }
    }

    pub(super) fn leave(&mut self, reader: Reader) {
        self.queues.retain(|queue| queue.reader != reader);
        if self.queues.is_empty() {
            *self = Self { committed: self.received(), ..Self::default() };
        }
    }

    /// Stops waiting for the point of an export that has been refused or abandoned.
    pub(crate) fn forget(&mut self, export: ExportId) {
        self.queues.iter_mut().for_each(|queue| queue.exports.retain(|other| *other != export));
    }

    fn queue(&mut self, reader: Reader) -> Option<&mut Queue> {
        self.queues.iter_mut().find(|queue| queue.reader == reader)
    }

    /// Takes a reader's next event. New events appear at the end of the engine's turn.
    pub(crate) fn next(&mut self, reader: Reader) -> Option<Event> {
        let queue = self.queue(reader)?;
        queue.events.pop_front().inspect(|event| queue.bytes -= event.bytes())
    }

    /// Must be called after the readers have had the chance to take their events.
    pub(crate) fn limit_queues(&mut self) {
        self.queues
            .iter_mut()
            .filter(|queue| queue.bytes > QUEUE_MAX)
            .for_each(|queue| queue.push(&Event::Lost));
    }

    /// The number of events that have arrived. They have all reached their readers' queues once `committed` has the same value.
    pub(crate) fn received(&self) -> u64 {
        self.committed + self.uncommitted.len() as u64
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    pub(super) fn has_uncommitted_records(&self) -> bool {
        self.uncommitted.iter().any(|event| matches!(event, Event::Record(_)))
    }

    /// Adds the effects of a core's batch.
    #[inline]
    pub(super) fn on_batch(&mut self, buffers: &[Vec<u8>]) {
        if self.has_readers() && !buffers.is_empty() {
            self.uncommitted.push_back(Event::Record(buffers.concat().into()));
        }
    }

    /// Must be called when the first part of an export arrives, which follows the effects that the export contains.
    pub(crate) fn on_export_began(&mut self, export: ExportId) {
        if self.queues.iter().any(|queue| queue.exports.contains(&export)) {
            self.uncommitted.push_back(Event::Point(export));
        }
    }

    /// Adds an event of a follower, which applies only committed entries.
    pub(super) fn on_applied(&mut self, event: Event) {
        if self.has_readers() {
            let is_next = self.uncommitted.is_empty();
            self.uncommitted.push_back(event);
            self.commit(self.committed + u64::from(is_next));
        }
    }

    /// Whether an event has arrived for which no batch of core 0 has been sent yet.
    #[inline]
    pub(super) fn needs_batch(&self) -> bool {
        self.received() > self.marks.back().map_or(self.committed, |(_, events)| *events)
    }

    /// Passes on the events that are committed. The last batch of `journal` must follow all events in the log.
    pub(super) fn advance(&mut self, journal: &Journal) {
        if self.needs_batch() {
            self.marks.push_back((journal.last_batch(), self.received()));
        }
        while let Some((_, events)) =
            self.marks.pop_front_if(|(batch, _)| !journal.holds_replies() || journal.is_durable(*batch))
        {
            self.commit(events);
        }
    }

    fn commit(&mut self, events: u64) {
        for event in self.uncommitted.drain(..(events - self.committed) as usize) {
            self.queues.iter_mut().for_each(|queue| queue.push(&event));
        }
        self.committed = events;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dht_data::config::Durability;
    use machine::CoreId;

    const EXPORT: ExportId = ExportId { home: CoreId(0), number: 1 };

    fn events(feed: &mut Feed, reader: Reader) -> Vec<Event> {
        core::iter::from_fn(|| feed.next(reader)).collect()
    }

    #[test]
    fn records_follow_the_point_once_they_are_durable() {
        let mut feed = Feed::default();
        let mut journal = Journal::new(Durability::Sync);
        feed.join(Reader::Replicas, EXPORT);
        feed.on_batch(&[b"before".into()]);
        feed.on_export_began(EXPORT);
        feed.on_batch(&[b"af".into(), b"ter".into()]);
        let (batch, _) = journal.take_batch();
        feed.advance(&journal);
        assert_eq!(events(&mut feed, Reader::Replicas), []);
        journal.set_durable(batch);
        feed.advance(&journal);
        assert_eq!(
            events(&mut feed, Reader::Replicas),
            [Event::Point(EXPORT), Event::Record("after".into())]
        );
    }

    #[test]
    fn a_reader_that_falls_behind_loses_its_records() {
        let mut feed = Feed::default();
        feed.join(Reader::AppendOnly, EXPORT);
        feed.on_export_began(EXPORT);
        feed.advance(&Journal::new(Durability::Memory));
        let record = Bytes::from(vec![0; QUEUE_MAX / 2]);
        for _ in 0..4 {
            feed.on_applied(Event::Record(record.clone()));
            feed.limit_queues();
        }
        assert_eq!(events(&mut feed, Reader::AppendOnly), [Event::Lost]);
    }
}
