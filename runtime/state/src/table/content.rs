//! Values with a type tag, and entries that are detached from their table.

use super::entry::{Entry, Object, Value};
use super::record::NEVER;
use super::usage::Usage;
use machine::WallTime;

/// The greatest type tag of a value. The tag 0 costs no memory, and any other tag costs at most two bytes.
pub const TAG_MAX: u8 = 31;

/// A value with its type tag, to be stored in a table.
#[derive(Debug)]
pub struct Content<'a> {
    pub(super) tag: u8,
    pub(super) body: Body<'a>,
}

#[derive(Debug)]
pub(super) enum Body<'a> {
    Bytes(Value<'a>),
    Object(Box<dyn Object>),
}

impl<'a> Content<'a> {
    /// Creates a byte value with a type tag. Panics if the tag exceeds [`TAG_MAX`].
    #[must_use]
    #[inline]
    pub fn bytes(tag: u8, value: Value<'a>) -> Self {
        assert!(tag <= TAG_MAX, "a type tag has five bits");
        Self { tag, body: Body::Bytes(value) }
    }

    /// Creates an object value with a type tag. Panics if the tag exceeds [`TAG_MAX`].
    #[must_use]
    pub fn object(tag: u8, object: Box<dyn Object>) -> Self {
        assert!(tag <= TAG_MAX, "a type tag has five bits");
        Self { tag, body: Body::Object(object) }
    }
}

/// Everything that a table stores about an entry besides its key and its value.
#[derive(Clone, Copy, Debug)]
pub struct Attributes {
    pub(super) tag: u8,
    pub(super) deadline: u64,
    pub(super) usage: Usage,
}

impl Attributes {
    /// Returns the attributes of an entry.
    #[must_use]
    #[inline]
    pub fn of(entry: &Entry<'_>) -> Self {
        Self { tag: entry.tag, deadline: entry.expiry.map_or(NEVER, WallTime::micros), usage: entry.usage }
    }
}

/// An entry without its key, outside any table. [`Table::attach`](super::Table::attach) stores it again.
#[derive(Debug)]
pub struct Detached {
    pub(super) content: Content<'static>,
    pub(super) expiry: Option<WallTime>,
    pub(super) usage: Usage,
}

impl Detached {
    /// Returns the value if it is an object, so that the caller can free it in steps.
    #[must_use]
    pub fn into_object(self) -> Option<Box<dyn Object>> {
        match self.content.body {
            Body::Object(object) => Some(object),
            Body::Bytes(_) => None,
        }
    }
}
