//! Decodes the bytes that a running task prints. Reads may overlap, skip bytes, or end within a character.

/// The position in the output of one attempt.
#[derive(Debug, Default)]
pub(super) struct OutputStream {
    /// The position in the slot's file up to which bytes have been received.
    pub received: u64,
    /// The offset of `pending` in the decoded text. That text is longer than the file if the file has invalid UTF-8.
    offset: u64,
    pending: Vec<u8>,
    /// Whether the worker has asked the zygote (the process that forks the slots) for more output and has not received the whole answer
    /// yet.
    pub is_requested: bool,
}

impl OutputStream {
    /// Adds `bytes`, which were read at `position` in the slot's output file.
    pub(super) fn add(&mut self, position: u64, bytes: &[u8]) {
        let end = position.saturating_add(bytes.len() as u64);
        let mut skipped = self.received.saturating_sub(position).min(bytes.len() as u64) as usize;
        if position > self.received {
            skipped = bytes.iter().take(3).take_while(|byte| **byte & 0xc0 == 0x80).count();
            let dropped = (self.pending.len() + skipped) as u64;
            self.offset = self.offset.saturating_add(position - self.received).saturating_add(dropped);
            self.pending.clear();
        }
        self.pending.extend_from_slice(&bytes[skipped..]);
        self.received = self.received.max(end);
    }

    /// Removes the complete characters, and returns them with their offset.
    pub(super) fn take(&mut self) -> (u64, String) {
        let incomplete = self.pending.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        let rest = self.pending.split_off(self.pending.len() - incomplete);
        let text = String::from_utf8_lossy(&self.pending).into_owned();
        self.pending = rest;
        let offset = self.offset;
        self.offset = offset.saturating_add(text.len() as u64);
        (offset, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_split_overlapping_and_skipping_reads() {
        let mut stream = OutputStream::default();
        let mut check = |position, bytes: &[u8], offset, text: &str| {
            stream.add(position, bytes);
            assert_eq!(stream.take(), (offset, text.to_owned()));
        };
        check(0, b"a\xe2\x82", 0, "a");
        check(3, b"\xac", 1, "€");
        check(0, "a€b".as_bytes(), 4, "b");
        check(100, b"\x82\xacc", 102, "c");
        check(103, b"\xffd", 103, "\u{fffd}d");
        check(105, b"e", 107, "e");
    }
}
