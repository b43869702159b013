//! A bounded log of human-readable lines. Lines are numbered, so that a reader who follows the log receives each line exactly once.

use std::collections::{BTreeMap, VecDeque};

/// The maximum number of stored lines. The oldest are dropped.
const LINES_MAX: usize = 2000;

/// The maximum length of a line, in bytes.
const LINE_BYTES_MAX: usize = 1000;

#[derive(Clone, Debug, Default)]
pub(crate) struct EventLog {
    lines: VecDeque<String>,
    /// The number of the first line that is stored.
    first: u64,
}

impl EventLog {
    /// Adds a line and returns it as stored. Control characters are replaced with spaces, so that they cannot split the
    /// line.
    pub(crate) fn add(&mut self, line: &str) -> &str {
        if self.lines.len() >= LINES_MAX {
            self.lines.pop_front();
            self.first += 1;
        }
        let mut line: String = line.chars().map(|each| if each.is_control() { ' ' } else { each }).collect();
        line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
        self.lines.push_back(line);
        self.lines.back().expect("it was just added")
    }

    /// Returns the number of the first stored line at or after `number`, and up to `count` lines from there.
    pub(crate) fn lines_from(&self, number: u64, count: usize) -> (u64, Vec<String>) {
        let first = number.max(self.first);
        let skipped = (first - self.first) as usize;
        (first, self.lines.iter().skip(skipped).take(count).cloned().collect())
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.first + self.lines.len() as u64
    }
}

/// Tracks how much of each node's log has been received. For each node, it stores the boot ID, which changes when the node restarts, and
/// the number of the next expected line.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedLines {
    next: BTreeMap<u16, (u64, u64)>,
}

impl ReceivedLines {
    /// Records `count` lines starting at number `first`, and returns how many of them are duplicates.
    pub(crate) fn receive(&mut self, node: u16, boot_id: u64, first: u64, count: usize) -> usize {
        let next = self.next.entry(node).or_insert((boot_id, 0));
        if next.0 != boot_id {
            *next = (boot_id, 0);
        }
        let known = usize::try_from(next.1.saturating_sub(first)).unwrap_or(usize::MAX).min(count);
        next.1 = next.1.max(first + count as u64);
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_numbers_and_the_oldest_are_dropped() {
        let mut log = EventLog::default();
        for number in 0..LINES_MAX + 10 {
            log.add(&format!("line {number}"));
        }
        assert_eq!(log.next_number(), LINES_MAX as u64 + 10);
        assert_eq!(log.lines_from(0, 1), (10, vec!["line 10".to_owned()]));
        assert_eq!(log.lines_from(log.next_number() - 1, 9).1, [format!("line {}", LINES_MAX + 9)]);
        assert_eq!(log.add("two\nlines"), "two lines");
    }

    #[test]
    fn detects_duplicate_lines_until_the_node_restarts() {
        let mut received = ReceivedLines::default();
        assert_eq!(received.receive(1, 7, 0, 3), 0);
        assert_eq!(received.receive(1, 7, 1, 4), 2);
        assert_eq!(received.receive(1, 7, 0, 5), 5);
        assert_eq!(received.receive(1, 8, 0, 2), 0);
        assert_eq!(received.receive(2, 7, 9, 2), 0);
    }
}
