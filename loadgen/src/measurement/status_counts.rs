//! Counts HTTP responses by status.

use serde::{Deserialize, Serialize};

const STATUS_MIN: u16 = 100;
const STATUS_MAX: u16 = 999;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StatusCounts {
    /// Indexed by the status minus `STATUS_MIN`. Empty until the first response.
    counts: Vec<u64>,
}

impl StatusCounts {
    /// Counts a response. Statuses outside 100 to 999 are ignored.
    #[inline]
    pub(crate) fn record(&mut self, status: u16) {
        if self.counts.is_empty() {
            self.counts = vec![0; usize::from(STATUS_MAX - STATUS_MIN) + 1];
        }
        if let Some(count) = self.counts.get_mut(usize::from(status.wrapping_sub(STATUS_MIN))) {
            *count += 1;
        }
    }

    /// Returns each status that occurred, with its count.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u16, u64)> + '_ {
        (STATUS_MIN..=STATUS_MAX).zip(self.counts.iter().copied()).filter(|(_, count)| *count > 0)
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        for (sum, more) in self.counts.iter_mut().zip(&other.counts) {
            *sum += more;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_of_all_cores_add_up() {
        let mut sum = StatusCounts::default();
        let mut one = StatusCounts::default();
        [100, 204, 204, 999, 99, 1_000].into_iter().for_each(|status| one.record(status));
        sum.merge(&StatusCounts::default());
        assert_eq!(sum.all().count(), 0);
        sum.merge(&one);
        one.merge(&sum);
        assert_eq!(one.all().collect::<Vec<_>>(), [(100, 2), (204, 4), (999, 2)]);
    }
}
