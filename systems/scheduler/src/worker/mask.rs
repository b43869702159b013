//! Replaces the values of secrets in a program's output. A value may be split between reads, so output that could be
//! the beginning of a value is held back until the next bytes show whether it matches.

use core::fmt;
use std::borrow::Cow;

const REPLACEMENT: &[u8] = b"***";

/// If a secret has several lines, each line of at least this many bytes is also masked when it appears alone. Shorter lines, such
/// as the braces of a JSON file, would match unrelated output.
const LINE_BYTES_MIN: usize = 8;

/// The filter of one output stream.
#[derive(Clone, Default)]
pub struct Mask {
    /// The texts to replace, in sorted order. None is empty.
    texts: Vec<Vec<u8>>,
    /// The bytes that are held back because they may begin a secret. They are always shorter than the longest of
    /// `texts`.
    held: Vec<u8>,
    /// The number of bytes at the start of `held` that the last `***` has already replaced. They are still examined, because
    /// another secret may overlap the replaced one.
    covered: usize,
}

impl Mask {
    /// Creates a filter for the values of these secrets.
    pub fn new<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let parts = values.flat_map(|value| {
            value.lines().map(str::trim).filter(|line| line.len() >= LINE_BYTES_MIN).chain([value.trim()])
        });
        let mut texts: Vec<Vec<u8>> = parts.filter(|text| !text.is_empty()).map(Into::into).collect();
        texts.sort_unstable();
        texts.dedup();
        Self { texts, ..Self::default() }
    }

    /// Takes the next bytes of the stream, and returns the bytes that may be shown. `is_last` marks the end of the stream, at
    /// which nothing is held back.
    pub fn filter<'a>(&mut self, bytes: &'a [u8], is_last: bool) -> Cow<'a, [u8]> {
        if self.texts.is_empty() {
            return Cow::Borrowed(bytes);
        }
        self.held.extend_from_slice(bytes);
        let mut shown = Vec::with_capacity(self.held.len());
        let mut at = 0;
        while let Some(length) = self.match_length(&self.held[at..], is_last) {
            match (self.covered, length) {
                (0, 0) => shown.push(self.held[at]),
                (0, _) => shown.extend_from_slice(REPLACEMENT),
                _ => {}
            }
            self.covered = self.covered.max(length).saturating_sub(1);
            at += 1;
        }
        self.held.drain(..at);
        Cow::Owned(shown)
    }

    /// Returns the length of the longest of `texts` that `rest` begins with, or 0 if none matches. Returns `None` if more bytes
    /// are needed.
    fn match_length(&self, rest: &[u8], is_last: bool) -> Option<usize> {
        let first = *rest.first()?;
        let candidates = &self.texts[self.texts.partition_point(|text| text[0] < first)..];
        let mut longest = 0;
        for text in candidates.iter().take_while(|text| text[0] == first) {
            if rest.starts_with(text) {
                longest = text.len();
            } else if !is_last && text.starts_with(rest) {
                return None;
            }
        }
        Some(longest)
    }
}

impl fmt::Debug for Mask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mask").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(values: &[&str], output: &str, expected: &str) {
        for size in 1..=output.len() {
            let mut mask = Mask::new(values.iter().copied());
            let reads = output.as_bytes().chunks(size);
            let mut shown: Vec<u8> = reads.flat_map(|read| mask.filter(read, false).into_owned()).collect();
            shown.extend_from_slice(&mask.filter(&[], true));
            assert_eq!(String::from_utf8_lossy(&shown), expected, "in reads of {size} bytes");
        }
    }

    #[test]
    fn values_are_masked_for_every_read_size() {
        check(&["hünter2"], "a hünhünter2hünter2 hün", "a hün****** hün");
        check(&["abc", "abcdef"], "abcdef abcde", "*** ***de");
        check(&["abcd", "cdef"], "-abcdef-", "-***-");
        check(&["{\n  long line\n}\n"], "{\n  long line\n}, { long line }", "***, { *** }");
        check(&[" "], "a b", "a b");
    }

    #[test]
    fn unrelated_output_is_not_delayed() {
        assert_eq!(&*Mask::new(["secret"].into_iter()).filter(b"step 1\nsec", false), b"step 1\n");
    }
}
