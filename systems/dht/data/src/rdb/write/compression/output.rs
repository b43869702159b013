//! Writes strings in their shortest form, and numbers that are known only after the data which follow them.

use crate::rdb::format::COMPRESSED;
use crate::rdb::lzf::{Lzf, write_literals};
use crate::rdb::write::encoder::{LONG_NUMBER, write_number};

/// As in Redis, shorter strings are not worth an attempt.
const COMPRESSED_LENGTH_MIN: usize = 21;
/// A compressed string has a mark and a second length, which its tokens must make up for.
const SAVED_BYTES_MIN: usize = 4;
const GAP: [u8; 9] = [LONG_NUMBER, 0, 0, 0, 0, 0, 0, 0, 0];

/// The result of one call of the [`Compressor`](super::Compressor). The patches must be applied before the bytes are appended.
#[derive(Debug, Default)]
pub struct Compressed {
    pub patches: Vec<Patch>,
    pub bytes: Vec<u8>,
}

/// Bytes that replace zeros in the earlier output. They begin `distance` bytes before its end.
#[derive(Debug)]
pub struct Patch {
    pub distance: u64,
    pub bytes: [u8; 8],
}

/// The position of a number that has yet to be filled in.
#[derive(Debug)]
pub(super) struct Gap(u64);

#[derive(Debug)]
pub(super) struct Output {
    current: Compressed,
    /// The number of bytes that precede `current`.
    taken: u64,
    is_hurried: bool,
    lzf: Lzf,
    /// The tokens of the latest attempt at compression.
    tokens: Vec<u8>,
}

impl Output {
    pub(super) fn new() -> Self {
        Self {
            current: Compressed::default(),
            taken: 0,
            is_hurried: false,
            lzf: Lzf::new(),
            tokens: Vec::new(),
        }
    }

    /// Prepares for the conversion of `input_bytes` bytes.
    pub(super) fn begin(&mut self, input_bytes: usize, is_hurried: bool) {
        self.current.bytes.reserve(input_bytes + input_bytes / 16);
        self.is_hurried = is_hurried;
    }

    pub(super) fn take(&mut self) -> Compressed {
        self.taken = self.position();
        core::mem::take(&mut self.current)
    }

    pub(super) fn is_hurried(&self) -> bool {
        self.is_hurried
    }

    pub(super) fn position(&self) -> u64 {
        self.taken + self.current.bytes.len() as u64
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.current.bytes.extend_from_slice(bytes);
    }

    pub(super) fn number(&mut self, number: u64) {
        write_number(number, &mut self.current.bytes);
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        if let Some(number) = wire::resp::integer(string).and_then(|number| i32::try_from(number).ok()) {
            let (mark, width) = match number {
                -0x80..0x80 => (0xc0, 1),
                -0x8000..0x8000 => (0xc1, 2),
                _ => (0xc2, 4),
            };
            self.raw(&[mark]);
            self.raw(&number.to_le_bytes()[..width]);
        } else if self.try_compress(string) {
            self.raw(&[COMPRESSED]);
            self.number(self.tokens.len() as u64);
            self.number(string.len() as u64);
            self.current.bytes.extend_from_slice(&self.tokens);
        } else {
            self.number(string.len() as u64);
            self.raw(string);
        }
    }

    /// Writes the first block of a string of `length` bytes. If the string is compressed, returns the gap for the length of its tokens,
    /// and the position of the first token.
    pub(super) fn begin_long_string(&mut self, block: &[u8], length: usize) -> Option<(Gap, u64)> {
        if !self.try_compress(block) {
            self.number(length as u64);
            self.raw(block);
            return None;
        }
        self.raw(&[COMPRESSED]);
        let gap = self.gap();
        self.number(length as u64);
        let start = self.position();
        self.current.bytes.extend_from_slice(&self.tokens);
        Some((gap, start))
    }

    /// Writes a further block of a compressed string.
    pub(super) fn tokens(&mut self, block: &[u8]) {
        if self.is_hurried {
            write_literals(block, &mut self.current.bytes);
        } else {
            self.lzf.compress(block, &mut self.current.bytes);
        }
    }

    /// Returns whether `self.tokens` now has a shorter form of `bytes`.
    fn try_compress(&mut self, bytes: &[u8]) -> bool {
        if self.is_hurried || bytes.len() < COMPRESSED_LENGTH_MIN {
            return false;
        }
        self.tokens.clear();
        self.lzf.compress(bytes, &mut self.tokens);
        self.tokens.len() + SAVED_BYTES_MIN <= bytes.len()
    }

    pub(super) fn gap(&mut self) -> Gap {
        let gap = Gap(self.position());
        self.raw(&GAP);
        gap
    }

    /// Fills in the last open gap. If it has not been taken yet, the number gets its shortest form, which moves the later bytes.
    pub(super) fn fill(&mut self, Gap(position): Gap, number: u64) {
        let Compressed { patches, bytes } = &mut self.current;
        let Some(start) = position.checked_sub(self.taken).map(|start| start as usize) else {
            return patches
                .push(Patch { distance: self.taken - (position + 1), bytes: number.to_be_bytes() });
        };
        let mut shortest = Vec::new();
        write_number(number, &mut shortest);
        bytes.splice(start..start + GAP.len(), shortest);
    }
}
