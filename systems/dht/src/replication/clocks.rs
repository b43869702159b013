//! Finds the members whose wall clocks are far off. Keys would expire too early or too late under such a leader.
//!
//! Each status carries its sender's time. No node knows the true time, so the median of the members' clocks counts as right.

use machine::WallTime;

/// A smaller error is not reported, because a status can be delayed for two seconds before its link times out.
const ERROR_SECONDS_MIN: i64 = 5;

/// The seconds by which another node's clock was ahead of this node's in its last two statuses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockOffset([i64; 2]);

impl ClockOffset {
    pub(super) fn record(&mut self, theirs: WallTime, ours: WallTime) {
        let seconds = (theirs.micros() as f64 - ours.micros() as f64) / 1e6;
        self.0 = [seconds.round() as i64, self.0[0]];
    }

    /// Returns the smaller offset, so that one delayed status is not mistaken for a wrong clock.
    pub(super) fn seconds(self) -> i64 {
        core::cmp::min_by_key(self.0[0], self.0[1], |seconds| seconds.abs())
    }
}

/// Takes the members' offsets from this node's clock, where known. Returns the error of each clock that is far off, in seconds.
pub(super) fn errors(offsets: Vec<Option<i64>>) -> impl Iterator<Item = Option<i64>> {
    let mut known: Vec<i64> = offsets.iter().copied().flatten().collect();
    known.sort_unstable();
    offsets.into_iter().map(move |offset| {
        let offset = offset?;
        // If two medians disagree, either side may be wrong, so both are reported.
        let medians = [known[(known.len() - 1) / 2], known[known.len() / 2]];
        let error = medians.into_iter().map(|median| offset - median).max_by_key(|error| error.abs())?;
        (error.abs() >= ERROR_SECONDS_MIN).then_some(error)
    })
}
