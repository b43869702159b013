//! Divides the decoding of a value into pieces of bounded size.

use super::input::{Input, ReadError, Result};

/// The place of a piece within its value. Only collections are divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub is_first: bool,
    pub is_last: bool,
}

impl Piece {
    pub const WHOLE: Self = Self { is_first: true, is_last: true };
}

/// Decides where a piece ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceLimit {
    /// The piece ends once this many bytes have been read or decompressed.
    pub(super) bytes: usize,
    /// If the input ends within the first piece, the value is read again from its start, so that a small value is never divided. A later
    /// piece just ends early.
    pub(super) is_first: bool,
}

impl PieceLimit {
    pub(super) const NONE: Self = Self { bytes: usize::MAX, is_first: true };

    /// Calls `step` until the piece ends. `step` returns whether the value is complete, and must change nothing but `input` if that is
    /// truncated.
    pub(super) fn fill<'a>(
        self,
        input: &mut Input<'a>,
        mut step: impl FnMut(&mut Input<'a>) -> Result<bool>,
    ) -> Result<Piece> {
        let start = *input;
        let mut may_end_early = false;
        let is_last = loop {
            let before = *input;
            match step(input) {
                Ok(true) => break true,
                Ok(false) => may_end_early = !self.is_first,
                Err(ReadError::Truncated(_)) if may_end_early => {
                    *input = before;
                    break false;
                }
                Err(error) => return Err(error),
            }
            if (start.bytes.len() - input.bytes.len()) + (start.expansion_max - input.expansion_max)
                >= self.bytes
            {
                break false;
            }
        };
        Ok(Piece { is_first: self.is_first, is_last })
    }
}
