//! Draws random entries, singly or in batches.
//!
//! Scoring a random entry takes two dependent cache misses, for its segment and its record. The key of a large entry takes three more. A
//! batch therefore runs in stages, as [prefetching](super::prefetch) does, and identifies an entry by its position instead of its key.

use super::Table;
use super::entry::Entry;
use super::evict::Policy;
use super::segment::{LARGE_LEVELS, Segment, bits};
use super::segment_index::{Scope, SegmentId};
use crate::slot::Slot;
use machine::{Rng, WallTime};

/// Sampling picks a random position in a random segment. If that position holds no entry, sampling retries up to this many times. After
/// the last retry, it returns an existing entry from the segment that it picked last. More than a quarter of the positions that can be
/// picked hold an entry, so fewer than one sample in a million reaches this limit.
const REDRAWS_MAX: usize = 48;

/// The position of a random entry. After the table has changed, the position may be empty or hold another entry.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    segment: SegmentId,
    at: u8,
}

/// An attempt to sample the `nth` entry of a segment, which may have fewer entries.
#[derive(Clone, Copy)]
struct Draw {
    segment: SegmentId,
    nth: usize,
}

impl Table {
    /// Draws a uniformly random entry that the policy may evict from each of the tables, and returns it with the table's label.
    pub fn sample_each<'t, L: Copy>(
        mut tables: Vec<(L, &'t Self)>,
        policy: Policy,
        rng: &mut Rng,
    ) -> Vec<(L, &'t Self, Sample)> {
        let Some(scope) = policy.scope() else { return Vec::new() };
        let mut samples = Vec::with_capacity(tables.len());
        let mut draws = Vec::with_capacity(tables.len());
        let mut redraws = 0;
        while !tables.is_empty() {
            for (label, table) in tables.drain(..) {
                if let Some(draw) = table.begin_draw(scope, rng) {
                    draws.push((label, table, draw));
                }
            }
            for (label, table, draw) in draws.drain(..) {
                match table.finish_draw(scope, draw, redraws) {
                    Some(sample) => samples.push((label, table, sample)),
                    None => tables.push((label, table)),
                }
            }
            redraws += 1;
        }
        samples
    }

    /// Returns the [score](Policy::score) of the entry that is now at a sample's position.
    #[inline]
    #[must_use]
    pub fn score_sample(&self, sample: Sample, policy: Policy, now: WallTime) -> Option<u64> {
        let record = self.segment_with(sample)?.record(sample.at.into());
        policy.score_of(record.used(), self.track, record.expiry(), now)
    }

    /// Returns the entry that is now at a sample's position.
    #[must_use]
    pub fn sampled_entry(&self, sample: Sample) -> Option<(Slot, Entry<'_>)> {
        self.segment_with(sample).map(|_| self.entry(sample.segment, sample.at.into()))
    }

    /// Prefetches the memory that is needed to remove these entries.
    pub fn prefetch_samples<'t>(samples: impl Iterator<Item = (&'t Self, Sample)>) {
        let entries: Vec<_> = samples
            .filter_map(|(table, sample)| Some((table.segment_with(sample)?, usize::from(sample.at))))
            .collect();
        for (segment, at) in &entries {
            segment.prefetch();
            segment.prefetch_slot(*at);
        }
        for level in 0..LARGE_LEVELS {
            for (segment, at) in &entries {
                segment.prefetch_large(*at, level);
            }
        }
    }

    pub(super) fn draw(&self, scope: Scope, rng: &mut Rng) -> Option<(Slot, Entry<'_>)> {
        let mut draws = core::iter::from_fn(|| self.begin_draw(scope, rng)).enumerate();
        let sample = draws.find_map(|(redraws, draw)| self.finish_draw(scope, draw, redraws))?;
        Some(self.entry(sample.segment, sample.at.into()))
    }

    #[inline]
    fn begin_draw(&self, scope: Scope, rng: &mut Rng) -> Option<Draw> {
        let (segment, nth) = self.indexes[scope as usize].draw(rng)?;
        self.segments[segment].prefetch_position(nth);
        Some(Draw { segment, nth })
    }

    /// Returns `None` if the draw must be repeated.
    #[inline]
    fn finish_draw(&self, scope: Scope, draw: Draw, redraws: usize) -> Option<Sample> {
        let segment = &self.segments[draw.segment];
        let count = segment.count(scope);
        (draw.nth < count || redraws == REDRAWS_MAX).then(|| {
            let at = place(scope, segment, draw.nth.min(count - 1));
            segment.prefetch_header(at);
            Sample { segment: draw.segment, at: at as u8 }
        })
    }

    #[inline]
    fn segment_with(&self, sample: Sample) -> Option<&Segment> {
        self.segments.get(sample.segment).filter(|segment| usize::from(sample.at) < segment.len())
    }
}

/// Returns the position of a segment's `nth` entry of this scope.
#[inline]
fn place(scope: Scope, segment: &Segment, nth: usize) -> usize {
    match scope {
        Scope::All => nth,
        Scope::Expiring => {
            bits(segment.expiring).nth(nth).expect("the segment has that many expiring entries")
        }
    }
}
