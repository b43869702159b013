//! Converts the plain keys of an export into the compact forms that Redis writes to its files.
//!
//! This is a second pass over the encoded keys, so that it can run on a pool thread and costs the cores nothing. Strings get LZF or a
//! binary form. Lists, and small hashes, sets and sorted sets, are packed into blocks that are compressed as a whole. Only the forms of
//! Redis 7.0 are used, which has no block for a set of strings or for fields that expire.
//!
//! The input may be divided anywhere, and no large value is ever held as a whole. The format puts the compressed length of a string, and
//! the number of a list's nodes, before the data. Such a number is left as a *gap* of zeros, which a [`Patch`] fills in later.

mod blocks;
mod layout;
mod output;
#[cfg(test)]
mod tests;

pub use output::{Compressed, Patch};

use super::listpack::{AMBIGUOUS_LENGTH, Listpack};
use crate::rdb::format::{PACKED_NODE, PLAIN_NODE, opcode, value_type};
use crate::rdb::read::input::{Input, ReadError, Result};
use layout::Part;
use output::{Gap, Output};

/// A longer string is converted in blocks of this size. It stays uncompressed unless its first block shrinks.
const BLOCK_BYTES: usize = 256 * 1024;
/// A node of a list has at most this many bytes, unless it has only one element. This is the default of Redis.
const NODE_BYTES: usize = 8 * 1024;

/// The state of converting the keys of one file.
#[derive(Debug)]
pub struct Compressor {
    /// The input that has not been converted yet, which is less than a block between two calls.
    rest: Vec<u8>,
    output: Output,
    /// The unfinished sequences of the current key, with the innermost last.
    sequences: Vec<Sequence>,
    long_string: Option<LongString>,
    list: Option<List>,
}

/// Parts that occur `rounds` more times, including the current round.
#[derive(Debug)]
struct Sequence {
    parts: &'static [Part],
    next: usize,
    rounds: u64,
}

#[derive(Debug)]
struct LongString {
    bytes_left: usize,
    /// If the string is compressed, the gap for its length, and the position of its first token.
    tokens: Option<(Gap, u64)>,
}

#[derive(Debug)]
struct List {
    node_count_gap: Gap,
    node_count: u64,
    node: Listpack,
}

impl Default for Compressor {
    fn default() -> Self {
        Self { rest: Vec::new(), output: Output::new(), sequences: Vec::new(), long_string: None, list: None }
    }
}

impl Compressor {
    /// Converts the next bytes of the keys. If they end with a whole key, nothing is held back. With `is_hurried`, as much as possible is
    /// only copied.
    ///
    /// # Panics
    /// Panics unless the bytes come from [`write_entry`](super::write_entry) or a [`LargeKeyWriter`](super::LargeKeyWriter).
    pub fn add(&mut self, keys: &[u8], is_hurried: bool) -> Compressed {
        self.output.begin(keys.len(), is_hurried);
        let mut rest = core::mem::take(&mut self.rest);
        let is_joined = !rest.is_empty();
        if is_joined {
            rest.extend_from_slice(keys);
        }
        let mut input = Input::new(if is_joined { &rest } else { keys });
        let unread = loop {
            let unread = input.bytes.len();
            match self.step(&mut input) {
                Ok(()) => {}
                Err(ReadError::Truncated(_)) => break unread,
                Err(ReadError::Invalid(reason)) => unreachable!("an export is valid: {reason}"),
            }
        };
        if is_joined {
            rest.drain(..rest.len() - unread);
        } else {
            rest.extend_from_slice(&keys[keys.len() - unread..]);
        }
        self.rest = rest;
        self.output.take()
    }

    /// Converts one part. Nothing but `input` changes if that is truncated.
    fn step(&mut self, input: &mut Input<'_>) -> Result {
        if self.long_string.is_some() {
            return self.continue_long_string(input);
        }
        let Some(&Sequence { parts, next, .. }) = self.sequences.last() else { return self.begin_key(input) };
        let mut inner = None;
        match parts[next] {
            Part::Bytes(count) => self.output.raw(input.take(count)?),
            Part::Number => self.output.number(input.length()?),
            Part::String => {
                let (start, length) = read_start(input)?;
                self.string(start, length);
            }
            Part::Each(parts) => {
                let count = input.length()?;
                self.output.number(count);
                inner = Some((parts, count));
            }
            Part::ListStart => {
                inner = Some((&[Part::ListElement], input.length()?));
                self.list =
                    Some(List { node_count_gap: self.output.gap(), node_count: 0, node: Listpack::new() });
            }
            Part::ListElement => {
                let (start, length) = read_start(input)?;
                self.list_element(start, length);
            }
            Part::ListEnd => {
                let mut list = self.list.take().expect("a list has begun");
                list.end_node(&mut self.output);
                self.output.fill(list.node_count_gap, list.node_count);
            }
        }
        self.advance();
        if let Some((parts, rounds @ 1..)) = inner {
            self.sequences.push(Sequence { parts, next: 0, rounds });
        }
        Ok(())
    }

    fn advance(&mut self) {
        self.sequences.pop_if(|sequence| {
            sequence.next += 1;
            if sequence.next == sequence.parts.len() {
                sequence.next = 0;
                sequence.rounds -= 1;
            }
            sequence.rounds == 0
        });
    }

    fn begin_key(&mut self, input: &mut Input<'_>) -> Result {
        let mut kind = input.byte()?;
        if !self.output.is_hurried() {
            // A small key is never divided, so it is complete in the input.
            let mut ahead = *input;
            if let Some(block) = blocks::pack(kind, &mut ahead) {
                self.output.raw(&[block.kind]);
                self.output.string(block.name);
                self.output.string(&block.bytes);
                *input = ahead;
                return Ok(());
            } else if kind == value_type::LIST {
                kind = value_type::LIST_QUICKLIST_2;
            }
        }
        self.output.raw(&[kind]);
        let parts = if kind == opcode::EXPIRY_MS { &[Part::Bytes(8)] } else { layout::of_key(kind) };
        self.sequences.push(Sequence { parts, next: 0, rounds: 1 });
        Ok(())
    }

    /// Writes a string of `length` bytes as far as `start` has it.
    fn string(&mut self, start: &[u8], length: usize) {
        if start.len() == length {
            self.output.string(start);
        } else {
            let tokens = self.output.begin_long_string(start, length);
            self.long_string = Some(LongString { bytes_left: length - start.len(), tokens });
        }
    }

    fn continue_long_string(&mut self, input: &mut Input<'_>) -> Result {
        let string = self.long_string.as_mut().expect("a long string has begun");
        // Only the search for repetitions gains from waiting for a whole block.
        let is_searched = string.tokens.is_some() && !self.output.is_hurried();
        let wanted = if is_searched { BLOCK_BYTES } else { input.bytes.len().max(1) };
        let block = input.take(string.bytes_left.min(wanted) as u64)?;
        string.bytes_left -= block.len();
        if string.tokens.is_some() {
            self.output.tokens(block)
        } else {
            self.output.raw(block)
        }
        if let Some((gap, start)) =
            self.long_string.take_if(|string| string.bytes_left == 0).and_then(|string| string.tokens)
        {
            self.output.fill(gap, self.output.position() - start);
        }
        Ok(())
    }

    fn list_element(&mut self, start: &[u8], length: usize) {
        let list = self.list.as_mut().expect("a list has begun");
        if list.node.size() + length > NODE_BYTES {
            list.end_node(&mut self.output);
        }
        if start.len() == length && length != AMBIGUOUS_LENGTH {
            list.node.add(start);
        } else {
            list.node_count += 1;
            self.output.number(PLAIN_NODE);
            self.string(start, length);
        }
    }
}

impl List {
    fn end_node(&mut self, output: &mut Output) {
        if self.node.len() > 0 {
            self.node_count += 1;
            output.number(PACKED_NODE);
            output.string(&core::mem::replace(&mut self.node, Listpack::new()).finish());
        }
    }
}

/// Reads at most one block of a string. Returns it with the length of the whole string.
fn read_start<'a>(input: &mut Input<'a>) -> Result<(&'a [u8], usize)> {
    let length = input.length()? as usize;
    Ok((input.take(length.min(BLOCK_BYTES) as u64)?, length))
}
