//! Converts the arguments of `redis.call` into the words of a command.

use crate::errors::raise;
use mlua::{BorrowedBytes, MultiValue, Result, Value};
use smallvec::SmallVec;
use std::ops::Range;
use wire::resp::{Version, Writer};

/// Commands with at most this many words need no list on the heap.
const WORDS_INLINE: usize = 12;

enum Word {
    String(BorrowedBytes),
    /// A range of the buffer that holds the texts of all numbers.
    Number(Range<usize>),
}

/// Calls `body` with the words for `arguments`. Fails if there are no arguments, or if an argument is neither a string nor a number.
pub(crate) fn with_words<R>(arguments: &MultiValue, body: impl FnOnce(&[&[u8]]) -> Result<R>) -> Result<R> {
    if arguments.is_empty() {
        return raise("Please specify at least one argument for this redis lib call");
    }
    let mut numbers = Vec::new();
    let mut words = SmallVec::<[Word; WORDS_INLINE]>::with_capacity(arguments.len());
    for argument in arguments {
        words.push(match argument {
            Value::String(text) => Word::String(text.as_bytes()),
            Value::Integer(number) => Word::Number(append_number(&mut numbers, *number as f64)),
            Value::Number(number) => Word::Number(append_number(&mut numbers, *number)),
            _ => return raise("Lua redis lib command arguments must be strings or integers"),
        });
    }
    let slices = words.iter().map(|word| match word {
        Word::String(bytes) => &bytes[..],
        Word::Number(range) => &numbers[range.clone()],
    });
    body(&slices.collect::<SmallVec<[&[u8]; WORDS_INLINE]>>())
}

/// Appends a number as text, and returns the range of that text in `buffer`. All digits are kept, whereas Lua's own conversion keeps only
/// 14.
fn append_number(buffer: &mut Vec<u8>, number: f64) -> Range<usize> {
    const TEXT_MAX: usize = 32;
    let start = buffer.len();
    buffer.reserve(TEXT_MAX);
    // Format the number like a RESP3 double, except that zero has no sign.
    Writer::new(buffer, Version::Three).double(number + 0.0);
    start + ",".len()..buffer.len() - "\r\n".len()
}
