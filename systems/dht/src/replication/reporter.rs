//! Logs events and warnings for the operator.

use std::collections::BTreeSet;

/// The interval, in ticks, at which warnings may be repeated.
const WARNING_TICKS: u64 = 600;
const WARNINGS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Reporter {
    inform: Option<fn(&str)>,
    warn: Option<fn(&str)>,
    /// The warnings that were logged recently.
    warnings: BTreeSet<String>,
}

impl Reporter {
    pub(super) fn new(inform: Option<fn(&str)>, warn: Option<fn(&str)>) -> Self {
        Self { inform, warn, warnings: BTreeSet::new() }
    }

    pub(super) fn inform(&self, sentence: &str) {
        self.inform.inspect(|inform| inform(sentence));
    }

    pub(super) fn warn(&self, sentence: &str) {
        self.warn.inspect(|warn| warn(sentence));
    }

    pub(super) fn warn_once(&mut self, sentence: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&sentence) {
            self.warn(&sentence);
            self.warnings.insert(sentence);
        }
    }

    pub(super) fn tick(&mut self, ticks: u64) {
        if ticks.is_multiple_of(WARNING_TICKS) {
            self.warnings.clear();
        }
    }
}
