//! A bounded buffer for a program's output. It keeps the beginning and the end, and counts the bytes omitted in
//! between.

use crate::job::output::{OutputPart, gap_line, to_text};
use std::collections::VecDeque;

/// The number of bytes kept from the beginning, and also from the end.
pub(super) const PART_BYTES: usize = 64 * 1024;

/// The captured output of one stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Output {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    left_out: u64,
}

impl Output {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        let room = PART_BYTES - self.head.len();
        let (first, rest) = bytes.split_at(bytes.len().min(room));
        self.head.extend_from_slice(first);
        let (lost, last) = rest.split_at(rest.len().saturating_sub(PART_BYTES));
        self.left_out += lost.len() as u64;
        let over = (self.tail.len() + last.len()).saturating_sub(PART_BYTES);
        self.tail.drain(..over);
        self.left_out += over as u64;
        self.tail.extend(last);
    }

    /// Returns the output as text for a result, and the number of omitted bytes. The text has a marker line in place of
    /// any omitted bytes.
    pub(super) fn to_text(&self) -> (String, u64) {
        let tail: Vec<u8> = self.tail.iter().copied().collect();
        if self.left_out == 0 {
            return (to_text(&[&self.head[..], &tail].concat()), 0);
        }
        // Also omit any character that the gap cuts in two.
        let (head, tail) = (without_cut_end(&self.head), without_cut_start(&tail));
        let left_out = self.left_out + (2 * PART_BYTES - head.len() - tail.len()) as u64;
        ([to_text(head), gap_line(left_out), to_text(tail)].concat(), left_out)
    }

    /// Returns the output from `position` on, with a marker line for any gap.
    pub(super) fn since(&self, position: u64) -> OutputPart {
        let (head, tail) = (self.head.len() as u64, self.tail.len() as u64);
        let after_gap = head + self.left_out;
        let in_head = position.min(head) as usize;
        let in_tail = position.saturating_sub(after_gap).min(tail) as usize;
        let missed = after_gap.saturating_sub(position.max(head));
        let gap = if missed > 0 { gap_line(missed) } else { String::new() };
        let bytes = self.head[in_head..].iter().chain(gap.as_bytes()).chain(self.tail.iter().skip(in_tail));
        OutputPart { bytes: bytes.copied().collect(), next: after_gap + tail, left_out: missed }
    }
}

/// Strips an incomplete character from the end of UTF-8 text. Binary data is left unchanged.
fn without_cut_end(bytes: &[u8]) -> &[u8] {
    match core::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
        Ok(_) | Err(_) => bytes,
    }
}

/// Strips an incomplete character from the start of UTF-8 text. Binary data is left unchanged.
fn without_cut_start(bytes: &[u8]) -> &[u8] {
    let rest = bytes.iter().take(3).take_while(|byte| **byte & 0xC0 == 0x80).count();
    let text = &bytes[rest..];
    if core::str::from_utf8(text).is_ok() { text } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_output_is_kept_whole_for_any_chunk_size() {
        for piece in [1, 7, 4096, PART_BYTES, 2 * PART_BYTES] {
            let bytes: Vec<u8> = (0..2 * PART_BYTES).map(|at| b'a' + (at % 26) as u8).collect();
            let mut output = Output::default();
            bytes.chunks(piece).for_each(|piece| output.add(piece));
            assert_eq!(output.to_text(), (String::from_utf8(bytes).expect("the output should be UTF-8"), 0));
        }
    }

    #[test]
    fn the_middle_is_left_out_and_counted() {
        for piece in [999, PART_BYTES - 1, 5 * PART_BYTES] {
            let bytes: Vec<u8> = (0..5 * PART_BYTES + 3).map(|at| b'a' + (at % 26) as u8).collect();
            let mut output = Output::default();
            bytes.chunks(piece).for_each(|piece| output.add(piece));
            let (text, left_out) = output.to_text();
            assert_eq!(left_out, 3 * PART_BYTES as u64 + 3);
            assert!(text.as_bytes().starts_with(&bytes[..PART_BYTES]));
            assert!(text.as_bytes().ends_with(&bytes[4 * PART_BYTES + 3..]));
            assert!(text.contains("[196611 bytes left out]"));
        }
    }

    #[test]
    fn character_split_by_the_gap_is_omitted() {
        let mut output = Output::default();
        output.add(&"€".repeat(PART_BYTES).into_bytes());
        let (text, left_out) = output.to_text();
        let shown = text.matches('€').count();
        assert_eq!((3 * shown) as u64 + left_out, 3 * PART_BYTES as u64);
        assert_eq!(text.replace('€', ""), format!("\n[{left_out} bytes left out]\n"));
    }

    #[test]
    fn output_can_be_read_from_any_position() {
        let mut output = Output::default();
        output.add(b"abc");
        let whole = |bytes: &[u8], next| OutputPart { bytes: bytes.to_vec(), next, left_out: 0 };
        assert_eq!(output.since(0), whole(b"abc", 3));
        assert_eq!(output.since(2), whole(b"c", 3));
        output.add(&vec![b'x'; 3 * PART_BYTES]);
        let OutputPart { bytes, next, left_out } = output.since(3);
        assert_eq!(left_out, PART_BYTES as u64 + 3);
        let without_x =
            |bytes: Vec<u8>| String::from_utf8(bytes).expect("the output should be UTF-8").replace('x', "");
        assert_eq!(bytes.iter().filter(|byte| **byte == b'x').count(), 2 * PART_BYTES - 3);
        assert_eq!((without_x(bytes), next), (gap_line(PART_BYTES as u64 + 3), 3 * PART_BYTES as u64 + 3));
        assert_eq!(without_x(output.since(2 * PART_BYTES as u64).bytes), "\n[3 bytes left out]\n");
        assert_eq!(output.since(next - 1), whole(b"x", next));
        assert_eq!(output.since(next + 9), whole(b"", next));
    }
}
