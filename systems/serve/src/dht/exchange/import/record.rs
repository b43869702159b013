//! The format-independent records that the readers produce.

use super::command::Command;
use super::elements::{Hash, List};
use super::text::Text;

#[derive(Debug)]
pub(super) enum Record {
    /// The following records belong to this database.
    Select(u64),
    Key(Vec<u8>, Entry),
    /// A command that must be replayed.
    Command(Command),
    /// A library of functions, by its name.
    Library(Vec<u8>),
    /// Something that the user should know, and that does not make the import fail.
    Note(String),
    /// A part of the input that has no effect, such as a timestamp.
    Nothing,
}

impl Record {
    /// Returns the record of a key. Old servers could store an empty collection, which does not count as a key.
    pub(super) fn of_key(key: Vec<u8>, entry: Entry) -> Self {
        if entry.value.is_empty_collection() { Self::Nothing } else { Self::Key(key, entry) }
    }
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) value: Value,
    /// The expiry time, in milliseconds since 1970. It may be in the past.
    pub(super) expiry: Option<i64>,
}

#[derive(Debug)]
pub(super) enum Value {
    String(Text),
    /// A string whose content or expiry cannot be computed. The field describes such strings in the report, in the plural.
    Unknown(&'static str),
    Hash(Box<Hash>),
    List(List),
    Opaque(Opaque),
}

impl Value {
    pub(super) fn is_empty_collection(&self) -> bool {
        match self {
            Self::Hash(hash) => hash.is_empty(),
            Self::List(list) => list.is_empty(),
            Self::String(_) | Self::Unknown(_) | Self::Opaque(_) => false,
        }
    }
}

/// A collection whose elements are not tracked, because dht does not have its type or the replay cannot compute them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opaque {
    pub(super) kind: Kind,
    /// Elements were removed. If that emptied the collection, Redis deleted the key without logging the deletion.
    pub(super) may_be_empty: bool,
    /// Elements were added while the collection may have been empty. If it was empty, the key is new and has lost its expiry.
    pub(super) may_be_new: bool,
}

impl Opaque {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, may_be_empty: false, may_be_new: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
    Array,
    Module,
}

impl Kind {
    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::List => "lists with unknown elements",
            Self::Set => "sets",
            Self::SortedSet => "sorted sets",
            Self::Hash => "hashes with unknown fields",
            Self::Stream => "streams",
            Self::Array => "arrays",
            Self::Module => "values of modules",
        }
    }
}

/// Returns the name of a function library from the first line of its code, such as `#!lua name=mine`.
pub(super) fn library_name(code: &Text) -> std::io::Result<Vec<u8>> {
    let code = code.to_vec()?;
    let name = code.split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name="));
    Ok(name.unwrap_or_default().to_vec())
}
