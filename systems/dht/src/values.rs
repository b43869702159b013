//! The types of values, and their representation in memory.
//!
//! A string is plain bytes in the table. A small collection is packed into bytes too, and is rewritten as a whole when it changes.
//! A large collection is an object made of copy-on-write chunks, so a copy for a snapshot or for another core is cheap.

mod block_size;
mod field;
mod field_table;
pub(crate) mod hash;
pub(crate) mod list;
pub(crate) mod long_double;
pub(crate) mod varint;

use core::any::Any;
use hash::{Hash, HashRef};
use list::{List, ListRef};
use state::table::Object;
use state::{Entry, View};

/// The type of a value. Its number is the type tag in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    String = 0,
    Hash = 1,
    List = 2,
}

impl Type {
    #[inline]
    pub(crate) fn of(entry: &Entry<'_>) -> Self {
        [Self::String, Self::Hash, Self::List][usize::from(entry.tag())]
    }

    /// The name that TYPE returns.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
        }
    }
}

/// A value of any type, borrowed from the table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueRef<'a> {
    String(View<'a>),
    Hash(HashRef<'a>),
    List(ListRef<'a>),
}

impl<'a> ValueRef<'a> {
    #[inline]
    pub(crate) fn of(entry: &Entry<'a>) -> Self {
        match (Type::of(entry), entry.object()) {
            (Type::String, _) => Self::String(entry.value),
            (Type::Hash, None) => Self::Hash(HashRef::Packed(entry.as_bytes())),
            (Type::List, None) => Self::List(ListRef::Packed(entry.as_bytes())),
            (Type::Hash | Type::List, Some(object)) => Self::of_object(object),
        }
    }

    #[inline]
    pub(crate) fn of_object(object: &'a dyn Object) -> Self {
        let object: &dyn Any = object;
        match object.downcast_ref::<Hash>() {
            Some(hash) => Self::Hash(hash.as_ref()),
            None => {
                Self::List(ListRef::Chunked(object.downcast_ref().expect("an object is a hash or a list")))
            }
        }
    }
}

/// A hash or a list in the form in which it is changed.
pub(crate) trait Collection: Object + Default {
    const TYPE: Type;

    /// The inverse of [`packed`](Self::packed).
    fn unpack(bytes: &[u8]) -> Self;

    /// Returns the packed form if the collection is small enough for it.
    fn packed(&self) -> Option<&[u8]>;

    fn is_empty(&self) -> bool;

    /// A time, in Unix milliseconds, before which no element expires. `None` if none has an expiry.
    fn next_expiry(&self) -> Option<u64> {
        None
    }
}

/// Frees about a thousand allocations of an object that was removed. Returns whether more are left.
pub(crate) fn free_some(object: &mut dyn Object) -> bool {
    let object: &mut dyn Any = object;
    if let Some(hash) = object.downcast_mut::<Hash>() {
        return hash.free_some();
    }
    object.downcast_mut::<List>().is_some_and(List::free_some)
}
