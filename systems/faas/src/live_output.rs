//! The output of running tasks. The service keeps only the most recent part of each task's output, which is called its *window*. Windows
//! are kept only in memory.
//!
//! An *offset* is a position in the output of one attempt, in bytes. Offsets also apply to the output that is stored
//! with a result. If the output is long, the result holds only its beginning and end. A note between the two parts gives the
//! number of omitted bytes, from which the offset of the second part is computed.

use crate::tasks::Attempt;
use crate::uuid::Uuid;
use std::collections::BTreeMap;

/// How much of a task's most recent output is kept.
pub(crate) const WINDOW_BYTES: usize = 256 * 1024;

/// The memory limit for the windows of one core. The windows that were written least recently are evicted.
const TOTAL_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The memory that a window uses in addition to its text.
const WINDOW_OVERHEAD: usize = 256;

/// The text before and after the byte count in the note that replaces skipped output. See `python/output.py`.
const GAP: (&str, &str) = ("\n[... ", " bytes left out ...]\n");

/// The number of bytes that a worker keeps from the beginning of a long output, and also from its end.
pub(crate) const HEAD_BYTES: usize = 8 * 1024;

/// New output of a running attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OutputPiece {
    pub attempt: Attempt,
    pub offset: u64,
    pub text: String,
}

/// The most recent output of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutputWindow {
    pub attempt: u32,
    /// The offset of `text`.
    pub start: u64,
    pub text: String,
}

impl OutputWindow {
    fn append(&mut self, piece: &OutputPiece) {
        if (self.attempt, end_of(self.start, &self.text)) != (piece.attempt.number, piece.offset) {
            *self = Self { attempt: piece.attempt.number, start: piece.offset, text: String::new() };
        }
        self.text.push_str(&piece.text);
        let excess = self.text.ceil_char_boundary(self.text.len().saturating_sub(WINDOW_BYTES));
        self.text.drain(..excess);
        self.start = self.start.saturating_add(excess as u64);
    }

    /// Returns the output for a result that the service writes itself, shortened as a worker would. See also `with_output` in the Lua script.
    pub(crate) fn shortened(&self) -> String {
        let text = &self.text;
        if self.start == 0 && text.len() <= 2 * HEAD_BYTES {
            return text.clone();
        }
        let head = if self.start == 0 { text.floor_char_boundary(HEAD_BYTES) } else { 0 };
        let tail = text.ceil_char_boundary(text.len().saturating_sub(HEAD_BYTES));
        let omitted = self.start.saturating_add((tail - head) as u64);
        [&text[..head], GAP.0, &omitted.to_string(), GAP.1, &text[tail..]].concat()
    }

    fn memory(&self) -> usize {
        self.text.capacity() + WINDOW_OVERHEAD
    }
}

/// The windows of the tasks that a core owns. A window outlasts its task, so that a reader can catch up.
#[derive(Debug, Default)]
pub(crate) struct OutputWindows {
    /// Each window, with its key in `by_age`.
    windows: BTreeMap<Uuid, (u64, OutputWindow)>,
    by_age: BTreeMap<u64, Uuid>,
    /// The tasks that have new output. The API drains this list to wake the clients that wait for output.
    pub changed: Vec<Uuid>,
    writes: u64,
    bytes: usize,
}

impl OutputWindows {
    pub(crate) fn get(&self, task: Uuid) -> Option<&OutputWindow> {
        self.windows.get(&task).map(|(_, window)| window)
    }

    pub(crate) fn append(&mut self, piece: &OutputPiece) {
        let task = piece.attempt.task;
        let mut window = self.remove(task).unwrap_or_default();
        window.append(piece);
        self.changed.push(task);
        self.writes += 1;
        self.bytes += window.memory();
        self.by_age.insert(self.writes, task);
        self.windows.insert(task, (self.writes, window));
        while self.bytes > TOTAL_BYTES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, task: Uuid) -> Option<OutputWindow> {
        let (age, window) = self.windows.remove(&task)?;
        self.by_age.remove(&age);
        self.bytes -= window.memory();
        Some(window)
    }
}

/// Returns the output after `offset`, and the offset of its end. `stored` is the output of the task's result. A note
/// replaces each part that is no longer available.
pub(crate) fn read(mut offset: u64, window: Option<&OutputWindow>, stored: &str) -> (String, u64) {
    let (head, tail) = split_at_gap(stored).unwrap_or((stored, (0, "")));
    let mut parts = [window.map_or((0, ""), |window| (window.start, &*window.text)), (0, head), tail];
    parts.sort_by_key(|(start, _)| *start);
    let mut output = String::new();
    for (start, text) in parts {
        if start > offset {
            output.extend([GAP.0, &(start - offset).to_string(), GAP.1]);
        }
        let seen = offset.saturating_sub(start).min(text.len() as u64) as usize;
        output.push_str(&text[text.ceil_char_boundary(seen)..]);
        offset = offset.max(end_of(start, text));
    }
    (output, offset)
}

fn end_of(start: u64, text: &str) -> u64 {
    start.saturating_add(text.len() as u64)
}

/// Splits a shortened output at its `GAP` note. Returns the text before the note, and the offset and text of the part
/// after it.
fn split_at_gap(stored: &str) -> Option<(&str, (u64, &str))> {
    let at = stored[..stored.floor_char_boundary(HEAD_BYTES + GAP.0.len())].rfind(GAP.0)?;
    let (count, tail) = stored[at + GAP.0.len()..].split_once(GAP.1)?;
    let start = count.replace(',', "").parse::<u64>().ok()?.checked_add(at as u64)?;
    // A short output was never truncated, so any note in it was printed by the task itself.
    (stored.len() > HEAD_BYTES).then_some((&stored[..at], (start, tail)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(task: u128, number: u32, offset: u64, text: &str) -> OutputPiece {
        OutputPiece { attempt: Attempt { task: Uuid(task), number }, offset, text: text.into() }
    }

    #[test]
    fn reading_joins_the_window_and_the_stored_output() {
        let stored = format!("{}\n[... 1,808 bytes left out ...]\nyz", "a".repeat(HEAD_BYTES));
        let window = OutputWindow { attempt: 1, start: 9998, text: "wxy".into() };
        let check =
            |offset, window, text: &str| assert_eq!(read(offset, window, &stored), (text.into(), 10_002));
        check(9999, Some(&window), "xyz");
        check(8191, Some(&window), "a\n[... 1806 bytes left out ...]\nwxyz");
        check(9999, None, "\n[... 1 bytes left out ...]\nyz");
        check(10_002, None, "");
        assert_eq!(read(1, None, "éa"), ("a".into(), 3));
        assert_eq!(read(u64::MAX, None, "a"), (String::new(), u64::MAX));
    }

    #[test]
    fn windows_are_bounded_and_restart_with_each_attempt() {
        let mut windows = OutputWindows::default();
        let text = "€".repeat(WINDOW_BYTES / 3 + 1);
        (0..200).for_each(|task| windows.append(&piece(task, 1, 0, &text)));
        assert_eq!(windows.get(Uuid(0)), None);
        assert_eq!(windows.get(Uuid(199)).map(|window| window.start), Some(3));
        windows.append(&piece(199, 2, 0, "a"));
        windows.append(&piece(199, 2, 1, "b"));
        assert_eq!(read(0, windows.get(Uuid(199)), ""), ("ab".into(), 2));
    }
}
