//! Converts the arguments of `redis.call` into the words of a command.

use crate::errors::raise;
use crate::stack::{Item, Stack};
use core::fmt::NumBuffer;
use mlua::Result;
use smallvec::SmallVec;
use std::ops::Range;
use wire::resp::{Version, Writer};

/// For a command with at most this many words, the list of words needs no heap allocation.
const WORDS_INLINE: usize = 16;

/// The text of the numbers in a command.
type Digits = SmallVec<u8, 64>;

/// Calls `body` with the native function's arguments, converted to the words of a command. Fails if there are no arguments, or if an
/// argument is neither a string nor a number.
#[inline]
pub(crate) fn with_words<R>(stack: &Stack<'_>, body: impl FnOnce(&[&[u8]]) -> Result<R>) -> Result<R> {
    let mut digits = Digits::new();
    // For each number, the index of its word and the range of its text in `digits`.
    let mut numbers = SmallVec::<(usize, Range<usize>), WORDS_INLINE>::new();
    let mut words = SmallVec::<&[u8], WORDS_INLINE>::new();
    for argument in stack.arguments() {
        match argument {
            Item::String(text) => words.push(text),
            Item::Number(number) => {
                numbers.push((words.len(), append_number(&mut digits, number)));
                words.push(&[]);
            }
            _ => return raise("Lua redis lib command arguments must be strings or integers"),
        }
    }
    if words.is_empty() {
        return raise("Please specify at least one argument for this redis lib call");
    }
    for (index, range) in &numbers {
        words[*index] = &digits[range.clone()];
    }
    body(&words)
}

/// Appends a number as text, and returns the range of that text in `buffer`. All digits are kept, whereas Lua's own conversion keeps only
/// 14.
fn append_number(buffer: &mut Digits, number: f64) -> Range<usize> {
    const TEXT_MAX: usize = 32;
    /// An integer whose magnitude is below this bound is exactly representable as an `f64`, and is written without an exponent.
    const PLAIN_MAX: f64 = 1e15;
    let start = buffer.len();
    if number.abs() < PLAIN_MAX && number as i64 as f64 == number {
        buffer.extend_from_slice_copy((number as i64).format_into(&mut NumBuffer::new()).as_bytes());
    } else {
        let mut reply = Vec::with_capacity(TEXT_MAX);
        Writer::new(&mut reply, Version::Three).double(number);
        buffer.extend_from_slice_copy(&reply[",".len()..reply.len() - "\r\n".len()]);
    }
    start..buffer.len()
}
