//! Writes the requests that create a key, without reading long values into memory.

use super::elements::Field;
use super::text::Text;
use std::io::{self, Write};
use std::ops::Range;

/// A batch ends as soon as it reaches this many elements or bytes.
const BATCH_ELEMENTS_MAX: usize = 1024;
const BATCH_BYTES_MAX: u64 = 256 * 1024;
/// The latest expiry that HPEXPIREAT accepts, in the year 4199. Valkey stores later ones.
const FIELD_EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

pub(super) fn write_set(
    socket: &mut dyn Write,
    key: &[u8],
    value: &Text,
    expiry: Option<i64>,
) -> io::Result<()> {
    begin(socket, &[b"SET", key], if expiry.is_some() { 3 } else { 1 })?;
    write_text(socket, value)?;
    expiry.map_or(Ok(()), |expiry| {
        write_word(socket, b"PXAT")?;
        write_word(socket, expiry.to_string().as_bytes())
    })
}

/// The elements of a hash or a list, in the order in which they are sent.
pub(super) enum Collection {
    Hash(Vec<(Vec<u8>, Field)>),
    List(Vec<Text>),
}

impl Collection {
    pub(super) fn plural(&self) -> &'static str {
        match self {
            Self::Hash(_) => "hashes",
            Self::List(_) => "lists",
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Hash(fields) => fields.len(),
            Self::List(elements) => elements.len(),
        }
    }

    /// Returns the lengths of an element's name, if it has one, and of its value.
    fn lengths(&self, index: usize) -> [u64; 2] {
        match self {
            Self::Hash(fields) => [fields[index].0.len() as u64, fields[index].1.value.len()],
            Self::List(elements) => [0, elements[index].len()],
        }
    }

    /// Returns the length of the longest name or value.
    pub(super) fn longest(&self) -> u64 {
        (0..self.len()).flat_map(|index| self.lengths(index)).max().unwrap_or(0)
    }

    pub(super) fn batches<'a>(&'a self, key: &'a [u8], expiry: Option<i64>) -> Vec<Batch<'a>> {
        let mut batches = Vec::new();
        let (mut start, mut bytes) = (0, 0);
        for end in 1..=self.len() {
            bytes += self.lengths(end - 1).iter().sum::<u64>();
            let is_last = end == self.len();
            if is_last || end - start == BATCH_ELEMENTS_MAX || bytes >= BATCH_BYTES_MAX {
                batches.push(Batch {
                    key,
                    collection: self,
                    range: start..end,
                    expiry: expiry.filter(|_| is_last),
                });
                (start, bytes) = (end, 0);
            }
        }
        batches
    }
}

/// A transaction that adds some elements of a collection. A key's first batch begins with `DEL`, and later batches begin
/// with `EXISTS`.
pub(super) struct Batch<'a> {
    key: &'a [u8],
    collection: &'a Collection,
    range: Range<usize>,
    /// Only the last batch sets the key's expiry. Otherwise the key could expire, and later batches would recreate it.
    expiry: Option<i64>,
}

impl Batch<'_> {
    /// Writes the transaction, and returns the number of its requests.
    pub(super) fn write(&self, socket: &mut dyn Write) -> io::Result<usize> {
        let (key, mut count) = (self.key, 0);
        let mut request = |socket: &mut dyn Write, words: &[&[u8]], more: usize| {
            count += 1;
            begin(socket, words, more)
        };
        request(socket, &[b"MULTI"], 0)?;
        request(socket, &[if self.range.start == 0 { b"DEL" } else { b"EXISTS" }, key], 0)?;
        match self.collection {
            Collection::List(elements) => {
                request(socket, &[b"RPUSH", key], self.range.len())?;
                elements[self.range.clone()].iter().try_for_each(|element| write_text(socket, element))?;
            }
            Collection::Hash(fields) => {
                let fields = &fields[self.range.clone()];
                request(socket, &[b"HSET", key], 2 * fields.len())?;
                for (name, field) in fields {
                    write_word(socket, name)?;
                    write_text(socket, &field.value)?;
                }
                for (name, field) in fields {
                    if let Some(at) = field.expiry.map(|at| at.min(FIELD_EXPIRY_MAX_MS).to_string()) {
                        request(socket, &[b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", b"1", name], 0)?;
                    }
                }
            }
        }
        if let Some(at) = self.expiry {
            request(socket, &[b"PEXPIREAT", key, at.to_string().as_bytes()], 0)?;
        }
        request(socket, &[b"EXEC"], 0)?;
        Ok(count)
    }
}

/// Begins a request that has `more` arguments after `words`.
fn begin(socket: &mut dyn Write, words: &[&[u8]], more: usize) -> io::Result<()> {
    write!(socket, "*{}\r\n", words.len() + more)?;
    words.iter().try_for_each(|word| write_word(socket, word))
}

fn write_word(socket: &mut dyn Write, word: &[u8]) -> io::Result<()> {
    write!(socket, "${}\r\n", word.len())?;
    socket.write_all(word)?;
    socket.write_all(b"\r\n")
}

fn write_text(socket: &mut dyn Write, text: &Text) -> io::Result<()> {
    write!(socket, "${}\r\n", text.len())?;
    text.write_to(socket)?;
    socket.write_all(b"\r\n")
}
