//! Expiry hints, which record when each segment (a group of up to 64 entries) must next be checked for expired entries.
//!
//! There is one hint per segment with expiring entries, not one per entry, so ten million expiring entries need only a
//! few hundred thousand hints. Nearly all new deadlines are later than their segment's hint, so the hint rarely needs
//! an update.

use super::record::NEVER;
use super::segment::Segment;
use super::segment_index::SegmentName;
use machine::WallTime;
use std::collections::BTreeSet;

/// Segments ordered by the time of their next expiry check.
#[derive(Debug, Default)]
pub(super) struct Hints {
    by_time: BTreeSet<(u64, SegmentName)>,
}

impl Hints {
    /// Ensures that the segment is checked no later than `deadline`.
    pub(super) fn not_after(&mut self, name: SegmentName, segment: &mut Segment, deadline: u64) {
        if deadline < segment.walk_at {
            self.set(name, segment, deadline);
        }
    }

    /// Schedules the segment's check for exactly `deadline`.
    pub(super) fn set(&mut self, name: SegmentName, segment: &mut Segment, deadline: u64) {
        if segment.walk_at == deadline {
            return;
        }
        if segment.walk_at != NEVER {
            self.by_time.remove(&(segment.walk_at, name));
        }
        if deadline != NEVER {
            self.by_time.insert((deadline, name));
        }
        segment.walk_at = deadline;
    }

    /// Returns the segment with the earliest hint, if the time of that hint is at or before `now`.
    pub(super) fn due(&self, now: WallTime) -> Option<SegmentName> {
        let (at, name) = self.by_time.first()?;
        (*at <= now.micros()).then_some(*name)
    }

    /// Returns the segment with the earliest hint, whether or not it is due.
    pub(super) fn first(&self) -> Option<SegmentName> {
        self.by_time.first().map(|(_, name)| *name)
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
