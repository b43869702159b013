//! Iterates once over the share of the keys that is assigned to one core. The scan is used to write the keys before the run, and to read
//! them back after the run.

use std::iter::StepBy;
use std::ops::Range;

#[derive(Debug)]
pub(super) struct KeyScan {
    keys: StepBy<Range<u64>>,
    retry: Vec<u64>,
    retry_later: Vec<u64>,
}

impl KeyScan {
    /// Creates a scan of every `cores`th key, starting at key `core`.
    pub(super) fn new(keys: u64, core: u16, cores: u16) -> Self {
        let keys = (u64::from(core)..keys).step_by(usize::from(cores));
        Self { keys, retry: Vec::new(), retry_later: Vec::new() }
    }

    pub(super) fn next(&mut self) -> Option<u64> {
        self.retry.pop().or_else(|| self.keys.next())
    }

    /// Schedules the key to be returned again after the next call to [`allow_retries`](Self::allow_retries).
    pub(super) fn retry_later(&mut self, key: u64) {
        self.retry_later.push(key);
    }

    pub(super) fn allow_retries(&mut self) {
        self.retry.append(&mut self.retry_later);
    }

    /// Returns whether no keys are left, including retries.
    pub(super) fn is_finished(&self) -> bool {
        self.keys.size_hint().0 == 0 && self.retry.is_empty() && self.retry_later.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_key_is_retried_later() {
        let mut scan = KeyScan::new(7, 1, 3);
        assert_eq!((scan.next(), scan.next(), scan.next()), (Some(1), Some(4), None));
        scan.retry_later(1);
        assert_eq!((scan.next(), scan.is_finished()), (None, false));
        scan.allow_retries();
        assert_eq!((scan.next(), scan.is_finished()), (Some(1), true));
    }
}
