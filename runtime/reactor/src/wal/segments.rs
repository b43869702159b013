//! The files of a log: earlier segments, the current segment, and spares. A *spare* is a file that is kept ready to become the next
//! segment.

use super::current_segment::CurrentSegment;
use super::directory::{LogDirectory, LogFile, Segment};
use std::collections::VecDeque;
use std::io;

/// A segment that a snapshot has made obsolete is kept as a spare, unless there are this many spares already. In that case it is removed.
const SPARES_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Segments {
    /// The segments before the current one, in order.
    pub(super) earlier: VecDeque<Segment>,
    pub(super) current: CurrentSegment,
    pub(super) spares: Vec<LogFile>,
}

impl Segments {
    pub(super) fn has_spare(&self) -> bool {
        !self.spares.is_empty()
    }

    /// Makes a spare the current segment. If the old segment was abandoned after a failed write or sync (`is_given_up`), the new one starts
    /// at the first record that the failure may have damaged.
    ///
    /// # Panics
    /// Panics if there is no spare.
    pub(super) fn change(&mut self, is_given_up: bool) {
        let spare = self.spares.pop().expect("the caller has checked that there is a spare");
        let base = if is_given_up { self.current.endangered_from() } else { self.current.end() };
        assert!(base >= self.current.base, "a segment must not start before its predecessor");
        let new = CurrentSegment::new(spare, base, self.current.number + 1);
        let old = std::mem::replace(&mut self.current, new);
        if old.length > 0 {
            self.earlier.push_back(Segment { base: old.base, name: old.file.name, is_given_up });
        }
    }

    /// Removes the previous segment if it was abandoned and the current one contains all its records.
    pub(super) fn remove_replaced(&mut self, directory: &LogDirectory) -> io::Result<()> {
        let base = self.current.base;
        let replaced = self.earlier.pop_back_if(|last| last.is_given_up && last.base == base);
        replaced.map_or(Ok(()), |replaced| directory.remove(&replaced.name))
    }

    /// Removes the spares that were made when the disk had much more room, so that a snapshot can use their space.
    pub(super) fn remove_large_spares(&mut self, directory: &LogDirectory) {
        let bytes_max = 2 * directory.spare_bytes();
        for spare in self.spares.extract_if(.., |spare| spare.prewritten > bytes_max) {
            drop(directory.remove(&spare.name));
        }
    }

    /// Releases the segments that end at or before `upto`, which a snapshot now covers. They become spares or are
    /// removed.
    pub(super) fn release(&mut self, upto: u64, directory: &LogDirectory) {
        while let Some(first) = self.earlier.front() {
            let end = self.earlier.get(1).map_or(self.current.base, |next| next.base);
            // Until its replacement is durable, an abandoned segment has the only copy of some records after `end`.
            let is_being_replaced = first.is_given_up && self.earlier.len() == 1 && self.current.length == 0;
            if end > upto || is_being_replaced {
                return;
            }
            let is_wanted = self.spares.len() < SPARES_MAX && !first.is_given_up;
            match is_wanted.then(|| directory.reuse_file(&first.name)).flatten() {
                Some(file) => self.spares.push(file),
                // If the removal fails, the file is treated as a spare at the next startup.
                None => drop(directory.remove(&first.name)),
            }
            self.earlier.pop_front();
        }
    }
}
