//! Parses one RESP command of a file. Unlike the server's parser, it refuses inline commands, skips the annotation lines in append-only
//! files, and has specific error messages for common kinds of file damage.

use dht::import::ReadError;

/// The maximum size of a line that holds a count or a length, in bytes. A file with a longer line is refused.
const NUMBER_LINE_MAX: usize = 32;
/// The maximum size of an annotation, in bytes. A file with a longer annotation is refused.
const ANNOTATION_MAX: usize = 1024;

/// Returns the words of the command at the start of `bytes`, and the command's length in bytes. An annotation such as
/// `#TS:1700000000` has no words.
pub(super) fn parse(bytes: &[u8], is_start_of_file: bool) -> Result<(Vec<&[u8]>, usize), ReadError> {
    let mut rest = bytes;
    let mut words = Vec::new();
    match take(&mut rest, 1)? {
        b"*" => match read_number(&mut rest)? {
            0 => return invalid("a command has 0 arguments"),
            count => (0..count).try_for_each(|_| read_word(&mut rest).map(|word| words.push(word)))?,
        },
        b"#" => _ = read_line(&mut rest, ANNOTATION_MAX)?,
        _ if is_start_of_file => return invalid("it is not an export, an RDB file or an append-only file"),
        _ => return invalid("a RESP command should begin here"),
    }
    Ok((words, bytes.len() - rest.len()))
}

pub(super) fn invalid<T>(reason: impl Into<String>) -> Result<T, ReadError> {
    Err(ReadError::Invalid(reason.into()))
}

fn take<'a>(rest: &mut &'a [u8], count: u64) -> Result<&'a [u8], ReadError> {
    let missing = count.saturating_sub(rest.len() as u64);
    rest.split_off(..count as usize).ok_or(ReadError::Truncated(missing))
}

fn read_word<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], ReadError> {
    if take(rest, 1)? != b"$" {
        return invalid("an argument does not begin with $");
    }
    let length = read_number(rest)?;
    let word = take(rest, length + 2)?.strip_suffix(b"\r\n");
    word.map_or_else(|| invalid("an argument does not have its announced length"), Ok)
}

fn read_number(rest: &mut &[u8]) -> Result<u64, ReadError> {
    let Some(digits) = read_line(rest, NUMBER_LINE_MAX)?.strip_suffix(b"\r") else {
        return invalid("a line ends with LF instead of CRLF, as if the file had been converted as text");
    };
    let number = wire::resp::integer(digits).and_then(|number| u64::try_from(number).ok());
    number.map_or_else(|| invalid(format!("\"{}\" is not a length", digits.escape_ascii())), Ok)
}

/// Reads a line and returns it without its LF.
fn read_line<'a>(rest: &mut &'a [u8], length_max: usize) -> Result<&'a [u8], ReadError> {
    match rest.iter().take(length_max + 1).position(|byte| *byte == b'\n') {
        Some(length) => take(rest, length as u64 + 1).map(|line| &line[..length]),
        None if rest.len() > length_max => invalid("a line is too long"),
        None => Err(ReadError::Truncated(1)),
    }
}
