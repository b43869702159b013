//! Compaction keeps resident memory close to the size of the data.
//!
//! The allocator can reuse a page for another block size, or return the page to the operating system, only when all
//! blocks in the page are free. After random removals, nearly every page still holds a few live blocks and therefore
//! stays resident. The compactor tracks the peak memory use of each [size class](super::size_classes). When the classes
//! together have fallen far enough below their peaks, the compactor makes a pass over all entries and
//! [relocates](super::relocation) them. In a cache whose value sizes do not change, new values fill the freed blocks,
//! so no pass is ever started.

use super::Table;
use super::relocation::Relocator;
use super::segment::SegmentCursor;
use super::segment_index::SegmentId;
use super::size_classes::CLASSES;

/// A pass starts when the wasted memory exceeds this many bytes plus the size of the data divided by [`WASTE_SHARE`].
const WASTE_MIN: usize = 2 << 20;

/// In addition to [`WASTE_MIN`], the compactor tolerates waste up to the size of the data divided by this number.
const WASTE_SHARE: usize = 16;

/// The compactor recomputes the memory of each size class (a *survey*) whenever the tables have grown or shrunk by this
/// many bytes.
const SURVEY_TURNOVER: usize = 128 << 10;

/// The minimum work budget of one step of a pass. A step gets a larger budget only while the waste exceeds the threshold for starting a
/// pass. One unit of work corresponds to visiting one block or copying about one KiB.
const STEP_WORK_MIN: usize = 1024;

/// The work budget of a step once the waste is twice its threshold. The budget grows linearly up to this value, so that compaction keeps up
/// with fast writers.
const STEP_WORK_MAX: usize = 32 * STEP_WORK_MIN;

type ByClass = [usize; CLASSES];

/// Compacts the memory of one thread's tables in bounded steps. The tables share allocator pages, so one compactor
/// serves all of them.
#[derive(Debug)]
pub struct Compactor {
    /// The tables' turnover (the sum of their growth and shrinkage, in bytes) at the last survey.
    turnover: usize,
    /// The peak size of each size class, in bytes, since the last complete pass began.
    peaks: ByClass,
    /// The number of free bytes in partly used pages, as estimated by the last survey.
    waste: usize,
    /// The part of `waste` that arose before this compactor was created.
    inherited: usize,
    threshold: usize,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    relocator: Relocator,
    /// The peak size of each size class, in bytes, since this pass began.
    peaks: ByClass,
    table: usize,
    cursor: Cursor,
}

/// The position of a pass in a table. If the table changes between steps, the pass may skip or repeat entries, which is
/// harmless.
#[derive(Debug, Default)]
struct Cursor {
    segment: SegmentId,
    within: SegmentCursor,
}

impl Default for Compactor {
    fn default() -> Self {
        Self { turnover: 0, peaks: [0; CLASSES], waste: 0, inherited: 0, threshold: WASTE_MIN, pass: None }
    }
}

impl Compactor {
    /// Takes over tables from other compactors, which estimated their [`waste`](Self::waste).
    #[must_use]
    pub fn inherit<'a>(tables: impl Iterator<Item = &'a Table>, waste: usize) -> Self {
        let mut compactor = Self { inherited: waste, ..Self::default() };
        compactor.survey(tables);
        compactor
    }

    /// Estimates the free bytes in partly used pages. The estimate ignores the work of a pass until the pass has ended.
    #[must_use]
    pub const fn waste(&self) -> usize {
        self.waste
    }

    /// Returns the index of the table that needs the next [`step`](Self::step), or `None` if there is nothing to do.
    ///
    /// Call this method after each batch of changes, so that the compactor observes the peaks in memory use. A call is
    /// cheap, because it usually reads only one counter from each table.
    pub fn next_table<'a>(
        &mut self,
        tables: impl ExactSizeIterator<Item = &'a Table> + Clone,
    ) -> Option<usize> {
        let finished = self.pass.take_if(|pass| pass.table >= tables.len());
        if let Some(pass) = &finished {
            self.peaks = pass.peaks;
            self.inherited = 0;
        }
        let turnover = tables.clone().fold(0, |sum: usize, table| sum.wrapping_add(table.turnover()));
        if finished.is_some() || turnover.abs_diff(self.turnover) >= SURVEY_TURNOVER {
            self.turnover = turnover;
            self.survey(tables);
        }
        self.pass.as_ref().map(|pass| pass.table)
    }

    /// Compacts a bounded part of the table that [`next_table`](Self::next_table) selected.
    ///
    /// No entry changes, and every [`Place`](super::Place) stays valid.
    pub fn step(&mut self, table: &mut Table) {
        let Some(pass) = &mut self.pass else { return };
        let excess = self.waste.saturating_sub(self.threshold).min(self.threshold);
        pass.relocator.begin_step(STEP_WORK_MIN + (STEP_WORK_MAX - STEP_WORK_MIN) * excess / self.threshold);
        if table.relocate(&mut pass.cursor, &mut pass.relocator) {
            pass.table += 1;
            pass.cursor = Cursor::default();
        }
    }

    /// Updates the peaks and the waste, and starts a pass if the waste is too large.
    fn survey<'a>(&mut self, tables: impl Iterator<Item = &'a Table>) {
        let mut live = [0; CLASSES];
        for table in tables.filter(|table| !table.is_empty() || !table.pending_free.is_empty()) {
            let classes = table.sizes.with_structure(table.bytes);
            live.iter_mut().zip(classes).for_each(|(sum, bytes)| *sum += bytes);
        }
        for peaks in core::iter::once(&mut self.peaks).chain(self.pass.as_mut().map(|pass| &mut pass.peaks)) {
            peaks.iter_mut().zip(live).for_each(|(peak, bytes)| *peak = bytes.max(*peak));
        }
        let total: usize = live.iter().sum();
        self.waste = self.inherited + self.peaks.iter().sum::<usize>() - total;
        self.threshold = WASTE_MIN + total / WASTE_SHARE;
        if self.pass.is_none() && self.waste > self.threshold {
            let relocator = Relocator::new();
            self.pass = Some(Pass { relocator, peaks: live, table: 0, cursor: Cursor::default() });
        }
    }
}

impl Table {
    /// The sum of all growth and shrinkage of the table, in bytes. It wraps around.
    #[inline]
    #[must_use]
    pub const fn turnover(&self) -> usize {
        self.sizes.turnover()
    }

    /// Relocates entries from `cursor` on until the step's work budget is used up. Returns true at the end of the table.
    fn relocate(&mut self, cursor: &mut Cursor, relocator: &mut Relocator) -> bool {
        while cursor.segment.index() < self.segments.len() {
            if relocator.is_exhausted() {
                return false;
            }
            if cursor.within.is_at_start() {
                self.segments.relocate_page(cursor.segment, relocator);
            }
            if !self.segments[cursor.segment].relocate(&mut cursor.within, relocator) {
                return false;
            }
            *cursor = Cursor { segment: SegmentId(cursor.segment.0 + 1), within: SegmentCursor::default() };
        }
        true
    }
}

#[cfg(test)]
#[path = "compaction_tests.rs"]
mod tests;
