//! Expiry hints, which record when each segment (a group of up to 64 entries) must next be checked for expired entries.
//!
//! There is one hint per segment with expiring entries, not one per entry, so ten million expiring entries need only a
//! few hundred thousand hints. Nearly all new deadlines are later than their segment's hint, so the hint rarely needs
//! an update.

use super::record::NEVER;
use super::segment::Segment;
use super::segment_index::SegmentId;
use machine::WallTime;
use std::collections::BTreeSet;

/// Segments ordered by the time of their next expiry check.
#[derive(Debug, Default)]
pub(super) struct Hints {
    by_time: BTreeSet<(u64, SegmentId)>,
}

impl Hints {
    /// Ensures that the segment is checked no later than `deadline`.
    #[inline]
    pub(super) fn not_after(&mut self, id: SegmentId, segment: &mut Segment, deadline: u64) {
        if deadline < segment.walk_at {
            self.set(id, segment, deadline);
        }
    }

    /// Schedules the segment's check for exactly `deadline`.
    pub(super) fn set(&mut self, id: SegmentId, segment: &mut Segment, deadline: u64) {
        if segment.walk_at != deadline {
            self.remove(id, segment);
            segment.walk_at = deadline;
            self.insert(id, segment);
        }
    }

    pub(super) fn insert(&mut self, id: SegmentId, segment: &Segment) {
        if segment.walk_at != NEVER {
            self.by_time.insert((segment.walk_at, id));
        }
    }

    pub(super) fn remove(&mut self, id: SegmentId, segment: &Segment) {
        if segment.walk_at != NEVER {
            self.by_time.remove(&(segment.walk_at, id));
        }
    }

    /// Returns the segment with the earliest hint, if the time of that hint is at or before `now`.
    pub(super) fn due(&self, now: WallTime) -> Option<SegmentId> {
        let (at, id) = self.by_time.first()?;
        (*at <= now.micros()).then_some(*id)
    }

    /// Returns the segment with the earliest hint, whether or not it is due.
    pub(super) fn first(&self) -> Option<SegmentId> {
        self.by_time.first().map(|(_, id)| *id)
    }

    /// Returns the number of hints.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_time.len()
    }

    /// Returns the time of the earliest hint.
    pub(super) fn earliest(&self) -> Option<WallTime> {
        self.by_time.first().map(|(at, _)| WallTime::from_micros(*at))
    }
}
