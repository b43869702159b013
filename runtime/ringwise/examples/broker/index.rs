//! Finds the newest record of each key. It knows only durable records, so readers never see one that a power cut could undo.

use crate::segment::{Segment, Stored};
use std::{collections::BTreeMap, ops::Range, rc::Rc};

#[derive(Default)]
pub(crate) struct Index {
    /// The segment and the bytes of each live record, by its topic and offset.
    places: BTreeMap<(String, u64), (Rc<Segment>, Range<u64>)>,
    /// The offset of each live record, by its topic and key.
    offsets: BTreeMap<(String, String), u64>,
    pub(crate) live_bytes: u64,
    pub(crate) next_offset: u64,
}

impl Index {
    /// Adds records in any order. For each key, the highest offset wins, and the later one of two copies.
    pub(crate) fn insert(&mut self, segment: &Rc<Segment>, records: Vec<Stored>) {
        for (record, bytes) in records {
            self.next_offset = self.next_offset.max(record.offset + 1);
            let newest = self.offsets.entry((record.topic.clone(), record.key)).or_insert(record.offset);
            if record.offset >= *newest {
                let replaced = self.places.remove(&(record.topic.clone(), *newest));
                self.live_bytes -= replaced.map_or(0, |(_, old)| old.end - old.start);
                self.live_bytes += bytes.end - bytes.start;
                self.places.insert((record.topic, record.offset), (segment.clone(), bytes));
                *newest = record.offset;
            }
        }
    }

    /// Returns the place of a topic's first live record at or after an offset.
    pub(crate) fn find(&self, topic: &str, offset: u64) -> Option<(Rc<Segment>, Range<u64>)> {
        let mut places = self.places.range((topic.to_owned(), offset)..=(topic.to_owned(), u64::MAX));
        places.next().map(|(_, place)| place.clone())
    }

    pub(crate) fn is_live(&self, segment: &Rc<Segment>, (record, bytes): &Stored) -> bool {
        let place = self.find(&record.topic, record.offset);
        place.is_some_and(|place| Rc::ptr_eq(&place.0, segment) && place.1 == *bytes)
    }
}
