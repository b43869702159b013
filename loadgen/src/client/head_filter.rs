//! Reads response heads that the strict parser of `wire` rejects, although curl and browsers accept them. Such a head exceeds
//! the parser's size limits, has lines that end with LF alone, or has folded headers.
//!
//! The filter copies the few lines that loadgen needs into a small, well-formed head, which the strict parser then reads. The filter runs
//! only after the strict parser has failed, so it does not slow down ordinary responses.

use super::request::Malformed;
use wire::Outcome;
use wire::http::ParseError;

/// The maximum size of a response head. This is more than curl (300 KiB) and Chromium (256 KiB) accept.
const HEAD_BYTES_MAX: usize = 1 << 20;

const NEEDED_HEADERS: [&[u8]; 4] = [b"content-length", b"transfer-encoding", b"connection", b"location"];

#[derive(Debug, Default)]
pub(super) struct HeadFilter {
    /// The lines kept so far. The last line has no line terminator.
    kept: Vec<u8>,
    /// The offset of the first line that has not been filtered.
    line_start: usize,
    /// The number of bytes that have been searched for a line end.
    searched: usize,
    /// Whether the previous header was kept. If so, its continuation lines are kept too.
    keeps_header: bool,
}

impl HeadFilter {
    /// Returns whether filtering can repair a head that failed with this error.
    pub(super) fn can_repair(error: ParseError) -> bool {
        use ParseError::{BareLineFeed, Folded, HeadTooLong, TooManyFields};
        matches!(error, HeadTooLong | TooManyFields | BareLineFeed | Folded)
    }

    /// Returns the filtered head once it is complete. In every call, `bytes` must begin at the first byte of the head.
    #[cold]
    pub(super) fn next(&mut self, bytes: &[u8]) -> Outcome<Vec<u8>, Malformed> {
        let bytes = &bytes[..bytes.len().min(HEAD_BYTES_MAX)];
        while let Some(offset) = bytes[self.searched..].iter().position(|byte| *byte == b'\n') {
            let line = &bytes[self.line_start..self.searched + offset];
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            self.searched += offset + 1;
            self.line_start = self.searched;
            if line.is_empty() {
                return Outcome::Done { value: [&self.kept[..], b"\r\n\r\n"].concat(), used: self.searched };
            }
            if let Err(malformed) = self.add_line(line) {
                return Outcome::Fault(malformed);
            }
        }
        self.searched = bytes.len();
        match bytes.len() {
            HEAD_BYTES_MAX => Outcome::Fault(Malformed),
            length => Outcome::Partial { need: length + 1 },
        }
    }

    fn add_line(&mut self, line: &[u8]) -> Result<(), Malformed> {
        let is_status_line = self.kept.is_empty();
        let is_continuation = matches!(line, [b' ' | b'\t', ..]);
        if !is_status_line && !is_continuation {
            let name = &line[..line.iter().position(|byte| *byte == b':').ok_or(Malformed)?];
            self.keeps_header = NEEDED_HEADERS.iter().any(|needed| name.eq_ignore_ascii_case(needed));
            if self.keeps_header {
                self.kept.extend_from_slice(b"\r\n");
            }
        }
        if is_status_line || self.keeps_header {
            self.kept.extend_from_slice(line);
        }
        Ok(())
    }
}
