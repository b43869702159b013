//! Converts the result of a script into its reply. No metamethod is called.
//!
//! A small table that contains itself can expand to an enormous reply, so the conversion is bounded and can be interrupted.

use super::truncate;
use crate::current_run;
use crate::errors::{text_of, until_zero};
use crate::stack::{Item, TableItem};
use mlua::{Error, Lua, Result};
use wire::resp::{Version, Writer};

/// A table that is nested more than this many levels deep is replaced by an error in the reply, as in Redis. Each level
/// takes up to 2 KiB of the thread's stack.
const DEPTH_MAX: usize = 256;

/// The approximate cost of a conversion, in Lua instructions. It counts toward the script's time limit once for each table and once for
/// each entry.
const ENTRY_INSTRUCTIONS: usize = 8;

/// A special field, such as `err` or `map`, that makes a table convert to a RESP type other than an array. If a table has
/// several such fields, the one listed first here applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tag {
    Error,
    Status,
    Double,
    BigNumber,
    Verbatim,
    Map,
    Set,
}

/// The tag and the array length of a table, which are found by scanning its keys.
struct Shape {
    tag: Option<Tag>,
    /// The number of elements before the first `nil`.
    length: i32,
}

/// Writes one reply.
pub(crate) struct Encoder<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) out: &'a mut Vec<u8>,
    /// The length that `out` must not exceed.
    pub(crate) end_max: usize,
    /// The protocol of the client.
    pub(crate) version: Version,
    /// The protocol that the script has selected with `redis.setresp`. With RESP3, Lua booleans are written as booleans.
    /// With RESP2, `true` becomes 1 and `false` becomes null.
    pub(crate) script_version: Version,
    /// If the whole result is a table `{err=...}`, its text is stored here and nothing is written.
    pub(crate) error: Option<String>,
}

impl Encoder<'_> {
    /// Appends the reply for `item`, which is nested in `depth` tables.
    pub(crate) fn write(&mut self, item: Item<'_>, depth: usize) -> Result<()> {
        match item {
            Item::String(text) => self.writer().bulk(text),
            Item::Number(number) => self.writer().integer(truncate(number)),
            Item::Boolean(value) if self.script_version == Version::Three => self.writer().boolean(value),
            Item::Boolean(true) => self.writer().integer(1),
            Item::Table(_) if depth == DEPTH_MAX => self.writer().error("ERR reached lua stack limit"),
            Item::Table(table) => match self.inspect(table)? {
                Shape { tag: Some(tag), .. } => self.write_tagged(table, tag, depth)?,
                Shape { length, .. } => self.write_array(table, length, depth)?,
            },
            Item::Boolean(false)
            | Item::Nil
            | Item::Null
            | Item::Function
            | Item::Thread
            | Item::UserData => self.writer().null(),
        }
        if self.out.len() > self.end_max {
            return Err(Error::runtime("the reply is too long"));
        }
        Ok(())
    }

    /// Visits the entries of a table, and counts that work toward the script's time limit. Returns the number of entries.
    fn scan(
        &self,
        table: TableItem<'_>,
        visit: impl FnMut(Item<'_>, Item<'_>) -> Result<()>,
    ) -> Result<usize> {
        let count = table.for_each(visit)?;
        current_run::charge(self.lua, ENTRY_INSTRUCTIONS * (1 + count))?;
        Ok(count)
    }

    /// Finds a table's tag and array length. It scans all keys, because looking up a tag by name would have to create a Lua string.
    #[inline(never)] // Keeps the frames of the recursion small.
    fn inspect(&self, table: TableItem<'_>) -> Result<Shape> {
        let mut tag = None;
        let mut length = 0;
        let entries = self.scan(table, |key, value| {
            match key {
                Item::Number(index) if index == f64::from(length + 1) => length += 1,
                _ => tag = self.tag_of(key, value)?.into_iter().chain(tag).min(),
            }
            Ok(())
        })?;
        // The scan has counted only the array elements that Lua returned in index order. Look up the remaining ones by index.
        while (length as usize) < entries
            && table.with_element(length + 1, |element| Ok(!matches!(element, Item::Nil)))?
        {
            length += 1;
        }
        Ok(Shape { tag, length })
    }

    fn tag_of(&self, key: Item<'_>, value: Item<'_>) -> Result<Option<Tag>> {
        let Item::String(name) = key else { return Ok(None) };
        Ok(match (name, value) {
            (b"err", Item::String(_)) => Some(Tag::Error),
            (b"ok", Item::String(_)) => Some(Tag::Status),
            (b"double", Item::Number(_)) => Some(Tag::Double),
            (b"big_number", Item::String(_)) => Some(Tag::BigNumber),
            (b"verbatim_string", Item::Table(fields)) => self.verbatim_format(fields)?.map(|_| Tag::Verbatim),
            (b"map", Item::Table(_)) => Some(Tag::Map),
            (b"set", Item::Table(_)) => Some(Tag::Set),
            _ => None,
        })
    }

    /// Returns the format of a table `{format=..., string=...}`. Returns `None` unless both fields are strings.
    fn verbatim_format(&self, fields: TableItem<'_>) -> Result<Option<[u8; 3]>> {
        let mut format = None;
        let mut has_text = false;
        self.scan(fields, |key, value| {
            match (key, value) {
                (Item::String(b"format"), Item::String(name)) => {
                    format = Some(std::array::from_fn(|index| *until_zero(name).get(index).unwrap_or(&b' ')));
                }
                (Item::String(b"string"), Item::String(_)) => has_text = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(format.filter(|_| has_text))
    }

    fn write_array(&mut self, table: TableItem<'_>, length: i32, depth: usize) -> Result<()> {
        self.writer().array(length as usize);
        (1..=length).try_for_each(|index| table.with_element(index, |element| self.write(element, depth + 1)))
    }

    /// Writes the value of the field that `tag` stands for.
    #[inline(never)]
    fn write_tagged(&mut self, table: TableItem<'_>, tag: Tag, depth: usize) -> Result<()> {
        let entries = table.for_each(|key, value| match value {
            _ if self.tag_of(key, value)? != Some(tag) => Ok(()),
            Item::Table(entries) if tag != Tag::Verbatim => {
                self.write_entries(entries, tag == Tag::Map, depth + 1)
            }
            _ => self.write_scalar(tag, value, depth),
        });
        entries.map(drop)
    }

    /// Writes a table as a map, or its keys as a set.
    fn write_entries(&mut self, table: TableItem<'_>, is_map: bool, depth: usize) -> Result<()> {
        let count = self.scan(table, |_, _| Ok(()))?;
        let header = if is_map { Writer::map } else { Writer::set };
        header(&mut self.writer(), count);
        let entries = table.for_each(|key, value| {
            self.write(key, depth)?;
            if is_map { self.write(value, depth) } else { Ok(()) }
        });
        entries.map(drop)
    }

    #[inline(never)]
    fn write_scalar(&mut self, tag: Tag, value: Item<'_>, depth: usize) -> Result<()> {
        match (tag, value) {
            (Tag::Error, Item::String(text)) => {
                let text = text_of(text);
                match text.trim_end_matches(['\r', '\n']) {
                    text if depth == 0 => self.error = Some(text.into()),
                    text => self.writer().error(text),
                }
            }
            (Tag::Status, Item::String(text)) => {
                self.writer().simple(&String::from_utf8_lossy(until_zero(text)))
            }
            (Tag::Double, Item::Number(number)) => self.writer().double(number),
            (Tag::BigNumber, Item::String(digits)) => {
                self.writer().big_number(&String::from_utf8_lossy(digits).replace(['\r', '\n'], " "));
            }
            (Tag::Verbatim, Item::Table(fields)) => {
                let format = self.verbatim_format(fields)?.expect("the tag requires a format");
                fields.for_each(|key, value| {
                    if let (Item::String(b"string"), Item::String(text)) = (key, value) {
                        self.writer().verbatim(format, text);
                    }
                    Ok(())
                })?;
            }
            _ => unreachable!("the tag determines the type of the value"),
        }
        Ok(())
    }

    fn writer(&mut self) -> Writer<'_> {
        Writer::new(self.out, self.version)
    }
}
