//! Counts the events delivered and the faults injected in a run. A test can pass without reaching the case that it was
//! written for, so tests assert that the relevant counts are not zero.

use core::{fmt, ptr};

/// Event and fault counts, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Sorted by name.
    by_name: Vec<(&'static str, u64)>,
}

impl Counts {
    /// Creates an empty set of counts.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the count for `name`, or 0 if it never occurred.
    #[must_use]
    pub fn of(&self, name: &str) -> u64 {
        self.by_name.iter().find(|(known, _)| *known == name).map_or(0, |(_, count)| *count)
    }

    /// Adds another run's counts.
    pub fn add(&mut self, other: &Counts) {
        for (name, count) in &other.by_name {
            *self.entry(name) += count;
        }
    }

    /// Asserts that each of `names` occurred at least once. The check is skipped when `RINGWISE_SEED` selects a single
    /// seed, which need not exercise everything.
    ///
    /// # Panics
    /// If any of the counts is zero. The message lists the missing names and all counts.
    #[track_caller]
    pub fn assert_all(&self, names: &[&str]) {
        if crate::seeds::is_single_seed() {
            return;
        }
        let never: Vec<_> = names.iter().filter(|name| self.of(name) == 0).collect();
        assert!(never.is_empty(), "never exercised: {never:?}\nexercised:\n{self}");
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        self.count_many(name, 1);
    }

    pub(crate) fn count_many(&mut self, name: &'static str, count: usize) {
        *self.entry(name) += count as u64;
    }

    /// Every step is counted, so this first compares the addresses of the names, which is much faster than comparing their text.
    fn entry(&mut self, name: &'static str) -> &mut u64 {
        let index = self.by_name.iter().position(|(known, _)| ptr::eq(*known, name)).unwrap_or_else(|| {
            let found = self.by_name.binary_search_by_key(&name, |(known, _)| known);
            found.inspect_err(|index| self.by_name.insert(*index, (name, 0))).unwrap_or_else(|index| index)
        });
        &mut self.by_name[index].1
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.by_name {
            writeln!(f, "{count:>10} {name}")?;
        }
        Ok(())
    }
}
