//! Parses inline commands, as typed into `telnet` or `nc`, with the quoting rules of Redis.
//!
//! A line without quotes is split in place. A line with quotes is copied, because unescaped arguments are not slices of
//! the input.

use super::{Span, Spans};
use crate::resp::ParseError;
use std::borrow::Cow;

/// Splits a line, without its line ending, into arguments. The spans are offsets into the returned text.
pub(super) fn split(line: &[u8]) -> Result<(Cow<'_, [u8]>, Spans), ParseError> {
    if memchr::memchr2(b'"', b'\'', line).is_none() {
        return Ok((Cow::Borrowed(line), split_plain(line)));
    }
    let mut text = Vec::with_capacity(line.len());
    let mut spans = Spans::new();
    let mut rest = skip_space(line);
    while !rest.is_empty() {
        let start = text.len();
        rest = skip_space(argument(rest, &mut text)?);
        spans.push(Span::new(start, text.len()));
    }
    Ok((Cow::Owned(text), spans))
}

fn split_plain(line: &[u8]) -> Spans {
    let mut spans = Spans::new();
    let mut at = line.len() - skip_space(line).len();
    while at < line.len() {
        let length = line[at..].iter().position(|&byte| ends_word(byte)).unwrap_or(line.len() - at);
        spans.push(Span::new(at, at + length));
        let rest = skip_space(&line[at + length..]);
        at = line.len() - rest.len();
    }
    spans
}

/// Appends the first argument of `rest` to `text` and returns the remaining input.
fn argument<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ParseError> {
    loop {
        match rest {
            [] => return Ok(rest),
            [byte, ..] if ends_word(*byte) => return Ok(rest),
            [quote @ (b'"' | b'\''), tail @ ..] => return quoted(*quote, tail, text),
            [byte, tail @ ..] => {
                text.push(*byte);
                rest = tail;
            }
        }
    }
}

/// Unescapes a quoted string into `text` and returns the remaining input. The closing quote ends the argument, so it
/// must be followed by whitespace or the end of the line.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ParseError> {
    loop {
        let (byte, tail) = match (quote, rest) {
            (_, [byte, tail @ ..]) if *byte == quote => {
                let is_closed = tail.first().is_none_or(|byte| is_space(*byte));
                return if is_closed { Ok(tail) } else { Err(ParseError::UnbalancedQuotes) };
            }
            (b'\'', [b'\\', b'\'', tail @ ..]) => (b'\'', tail),
            (b'"', [b'\\', b'x', high, low, tail @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex(*high) << 4 | hex(*low), tail)
            }
            (b'"', [b'\\', escaped, tail @ ..]) => (unescaped(*escaped), tail),
            (_, [byte, tail @ ..]) => (*byte, tail),
            (_, []) => return Err(ParseError::UnbalancedQuotes),
        };
        text.push(byte);
        rest = tail;
    }
}

fn unescaped(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

fn skip_space(text: &[u8]) -> &[u8] {
    let spaces = text.iter().position(|&byte| !is_space(byte)).unwrap_or(text.len());
    &text[spaces..]
}

/// Matches `isspace` in C.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | 0x0b | 0x0c | b'\r')
}

/// Returns whether a byte ends an unquoted word. As in Redis, vertical tab and form feed are skipped between words but
/// do not end a word.
fn ends_word(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

fn hex(digit: u8) -> u8 {
    char::from(digit).to_digit(16).unwrap_or_default() as u8
}
