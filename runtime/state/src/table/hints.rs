//! Hints: which segment is to be walked for expired entries, and when. One hint for a segment with expiring
//! entries instead of one for each entry: a core with ten million of them keeps some hundred thousand hints, and
//! a deadline later than its segment's earliest, which is nearly every one, costs nothing here.

use super::record::NEVER;
use super::segment::Segment;
use super::segment_index::SegmentName;
use machine::WallTime;
use std::collections::BTreeSet;

/// Segments by when they are to be walked.
#[derive(Debug, Default)]
pub(super) struct Hints {
    by_time: BTreeSet<(u64, SegmentName)>,
}

impl Hints {
    /// Sees to it that the segment is walked at `deadline` or before.
    pub(super) fn not_after(&mut self, name: SegmentName, segment: &mut Segment, deadline: u64) {
        if deadline < segment.walk_at {
            self.set(name, segment, deadline);
        }
    }

    /// Has the segment walked at exactly `deadline`.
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

    /// The segment that is due first.
    pub(super) fn due(&self, now: WallTime) -> Option<SegmentName> {
        let (at, name) = self.by_time.first()?;
        (*at <= now.micros()).then_some(*name)
    }

    /// The segment with the earliest hint, whether or not it is due.
    pub(super) fn first(&self) -> Option<SegmentName> {
        self.by_time.first().map(|(_, name)| *name)
    }

    /// How many there are.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_time.len()
    }

    /// When the first segment is due.
    pub(super) fn earliest(&self) -> Option<WallTime> {
        self.by_time.first().map(|(at, _)| WallTime::from_micros(*at))
    }
}
