//! The indexes of a job array, in the notation of Slurm: `1-100`, `0-90:10`, `1,4,7-9`, and `1-100%4` for at most four
//! jobs at a time.

use serde::{Deserialize, Serialize};

/// The maximum number of jobs in an array.
const COUNT_MAX: u64 = 200_000;

/// The maximum number of comma-separated ranges.
const RANGES_MAX: usize = 256;

/// A non-empty, ascending sequence of indexes.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Indexes {
    text: String,
    ranges: Vec<Range>,
    /// The maximum number of jobs that may run at the same time.
    pub(crate) parallel: Option<u32>,
}

/// The indexes from `first` to `last` inclusive, in increments of `step`. `last - first` is always a multiple of `step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Range {
    first: u32,
    last: u32,
    step: u32,
}

impl Range {
    fn parse(text: &str) -> Option<Self> {
        let (bounds, step) = text.split_once(':').unwrap_or((text, "1"));
        let (first, last) = bounds.split_once('-').unwrap_or((bounds, bounds));
        let (first, last, step) = (number(first)?, number(last)?, number(step)?);
        let excess = last.checked_sub(first)?.checked_rem(step)?;
        Some(Self { first, last: last - excess, step })
    }

    fn count(&self) -> u64 {
        u64::from((self.last - self.first) / self.step) + 1
    }
}

fn number(text: &str) -> Option<u32> {
    text.trim().parse().ok()
}

impl Indexes {
    pub(crate) fn count(&self) -> usize {
        self.ranges.iter().map(Range::count).sum::<u64>() as usize
    }

    /// Returns the lowest index that is at least `from`.
    pub(crate) fn next_from(&self, from: u64) -> Option<u32> {
        let from = u32::try_from(from).ok()?;
        let range = self.ranges.get(self.ranges.partition_point(|range| range.last < from))?;
        Some(range.first + from.saturating_sub(range.first).next_multiple_of(range.step))
    }

    /// Returns the indexes that are at least `from`, in ascending order.
    pub(crate) fn iter_from(&self, from: u64) -> impl Iterator<Item = u32> {
        core::iter::successors(self.next_from(from), |index| self.next_from(u64::from(*index) + 1))
    }
}

impl TryFrom<String> for Indexes {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid = || format!("the array {text:?} is not of the form 1-100, 0-90:10, 1,4,7-9 or 1-100%4");
        let (list, parallel) = match text.split_once('%') {
            Some((list, limit)) => {
                (list, Some(number(limit).filter(|limit| *limit > 0).ok_or_else(invalid)?))
            }
            None => (text.as_str(), None),
        };
        let mut ranges: Vec<Range> =
            list.split(',').map(Range::parse).collect::<Option<_>>().ok_or_else(invalid)?;
        if ranges.len() > RANGES_MAX {
            return Err(format!("an array can list at most {RANGES_MAX} indexes or ranges"));
        }
        ranges.sort_unstable();
        if !ranges.is_sorted_by(|one, next| one.last < next.first) {
            return Err(format!("the ranges of the array {text:?} overlap"));
        }
        let count: u64 = ranges.iter().map(Range::count).sum();
        if count > COUNT_MAX {
            return Err(format!("the array has {count} jobs; at most {COUNT_MAX} are allowed"));
        }
        Ok(Self { text: text.split_whitespace().collect(), ranges, parallel })
    }
}

impl From<Indexes> for String {
    fn from(indexes: Indexes) -> Self {
        indexes.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_steps_and_lists_are_expanded() {
        #[track_caller]
        fn check(text: &str, expected: &[u32]) {
            let indexes = Indexes::try_from(text.to_owned()).expect("the array should be valid");
            assert_eq!(indexes.iter_from(0).collect::<Vec<_>>(), expected);
            assert_eq!(indexes.count(), expected.len());
        }
        check("0-2", &[0, 1, 2]);
        check("1-10:4%2", &[1, 5, 9]);
        check("7-8, 3", &[3, 7, 8]);
        check("0-4294967295:4294967295", &[0, u32::MAX]);
    }

    #[test]
    fn invalid_arrays_are_refused() {
        for text in ["", "a", "5-1", "-1", "1-", "1-5:0", "1-5%0", "1-5%", "1,1", "1-5,3", "0-4294967295"] {
            assert!(Indexes::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
