//! Reads one RESP command of a file.
//!
//! The server's parser needs a whole request in memory. This reader keeps only the location of a long argument.

use super::cursor::{Cursor, invalid};
use super::extent::Extent;
use super::text::{SHORT_MAX, Text, parse_integer};
use std::io::{self, Read as _};

/// The maximum number of arguments in one command. A file with more is refused.
const WORDS_MAX: u64 = 16 * 1024 * 1024;

/// The longest line that holds a count or a length, and the longest annotation. A file with a longer one is refused.
const NUMBER_LINE_MAX: usize = 32;
const ANNOTATION_MAX: usize = 1024;

/// An argument of a command.
#[derive(Debug)]
pub(super) struct Word {
    pub(super) extent: Extent,
    short: Option<Vec<u8>>,
}

impl Word {
    /// Returns the bytes of a keyword or a number. A long argument is neither, and is returned as empty.
    pub(super) fn short(&self) -> &[u8] {
        self.short.as_deref().unwrap_or_default()
    }

    pub(super) fn is(&self, keyword: &str) -> bool {
        self.short().eq_ignore_ascii_case(keyword.as_bytes())
    }

    /// Returns a keyword in upper case.
    pub(super) fn keyword(&self) -> String {
        self.short().to_ascii_uppercase().escape_ascii().to_string()
    }

    pub(super) fn integer(&self) -> Option<i64> {
        parse_integer(self.short())
    }

    pub(super) fn text(&self) -> Text {
        Text::Plain(self.extent.clone())
    }

    /// Like `text`, but keeps a short argument in memory, where it can be compared and sent without a system call.
    pub(super) fn element(&self) -> Text {
        self.short.as_deref().map_or_else(|| self.text(), |bytes| Text::Memory(bytes.into()))
    }

    pub(super) fn to_vec(&self) -> io::Result<Vec<u8>> {
        self.short.clone().map_or_else(|| self.text().to_vec(), Ok)
    }
}

#[derive(Debug)]
pub(super) struct Command {
    /// The position of the command's first byte in its file.
    pub(super) position: u64,
    /// The name, in upper case.
    pub(super) name: String,
    pub(super) arguments: Vec<Word>,
}

/// Reads the next command, or returns `None` after an annotation such as `#TS:1700000000`.
pub(super) fn read(cursor: &mut Cursor) -> io::Result<Option<Command>> {
    let position = cursor.position();
    match cursor.byte()? {
        b'*' => {}
        b'#' => return read_line(cursor, ANNOTATION_MAX).map(|_| None),
        _ if position == 0 => return invalid("it is not an export, an RDB file or an append-only file"),
        _ => return invalid("a RESP command should begin here"),
    }
    let count = read_number(cursor)?;
    if !(1..=WORDS_MAX).contains(&count) {
        return invalid(format!("a command has {count} arguments"));
    }
    let name = read_word(cursor)?.keyword();
    let arguments = (1..count).map(|_| read_word(cursor)).collect::<io::Result<_>>()?;
    Ok(Some(Command { position, name, arguments }))
}

fn read_word(cursor: &mut Cursor) -> io::Result<Word> {
    if cursor.byte()? != b'$' {
        return invalid("an argument does not begin with $");
    }
    let length = read_number(cursor)?;
    let word = if length <= SHORT_MAX {
        let extent = cursor.ahead(length)?;
        let mut bytes = vec![0; length as usize];
        cursor.read_exact(&mut bytes)?;
        Word { extent, short: Some(bytes) }
    } else {
        Word { extent: cursor.skip(length)?, short: None }
    };
    if cursor.array()? == *b"\r\n" {
        Ok(word)
    } else {
        invalid("an argument does not have its announced length")
    }
}

fn read_number(cursor: &mut Cursor) -> io::Result<u64> {
    let line = read_line(cursor, NUMBER_LINE_MAX)?;
    let Some(digits) = line.strip_suffix(b"\r") else {
        return invalid("a line ends with LF instead of CRLF, as if the file had been converted as text");
    };
    let number = parse_integer(digits).and_then(|number| u64::try_from(number).ok());
    number.map_or_else(|| invalid(format!("\"{}\" is not a length", digits.escape_ascii())), Ok)
}

/// Reads a line and returns it without its LF.
fn read_line(cursor: &mut Cursor, length_max: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.len() <= length_max {
        match cursor.byte()? {
            b'\n' => return Ok(line),
            byte => line.push(byte),
        }
    }
    invalid("a line is too long")
}
