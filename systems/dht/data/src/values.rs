//! The types of values, and their representation in memory.
//!
//! A string is plain bytes in the table. A small collection is packed into bytes too, and is rewritten as a whole when it changes.
//! A large collection is an object made of copy-on-write chunks, so a copy for a snapshot or for another core is cheap.

pub(crate) mod bit_count;
mod block_size;
mod byte_lanes;
mod compact_name;
pub mod element;
mod field;
mod field_buckets;
mod field_segment;
mod field_table;
pub(crate) mod geohash;
pub(crate) mod hash;
mod hash_ranges;
pub(crate) mod hyperloglog;
pub(crate) mod list;
pub(crate) mod long_double;
mod long_records;
mod packed_fields;
pub(crate) mod set;
pub(crate) mod set_algebra;
mod signed;
mod sorted_integers;
pub(crate) mod sorted_set;
pub mod stream;
pub mod varint;

use core::any::Any;
use hash::{Hash, HashRef};
use list::{List, ListRef};
use set::{Set, SetRef};
use sorted_set::{SortedSet, SortedSetRef};
use state::table::Object;
use state::{Entry, View};
use stream::Stream;

/// The type of a value. Its number is the type tag in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    String = 0,
    Hash = 1,
    List = 2,
    Set = 3,
    SortedSet = 4,
    Stream = 5,
}

impl Type {
    /// All types, in the order of their tags.
    pub const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];

    #[inline]
    pub(crate) fn of(entry: &Entry<'_>) -> Self {
        Self::ALL[usize::from(entry.tag())]
    }

    /// The name that TYPE returns.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}

/// A value of any type, borrowed from the table.
#[derive(Clone, Copy, Debug)]
pub enum ValueRef<'a> {
    String(View<'a>),
    Hash(HashRef<'a>),
    List(ListRef<'a>),
    Set(SetRef<'a>),
    SortedSet(SortedSetRef<'a>),
    Stream(&'a Stream),
}

impl<'a> ValueRef<'a> {
    #[inline]
    pub fn of(entry: &Entry<'a>) -> Self {
        match (Type::of(entry), entry.object()) {
            (Type::String, _) => Self::String(entry.value),
            (kind, Some(object)) => Self::of_object(kind, object),
            (Type::Hash, None) => Self::Hash(HashRef::Packed(entry.as_bytes())),
            (Type::List, None) => Self::List(ListRef::Packed(entry.as_bytes())),
            (Type::Set, None) => Self::Set(SetRef::Packed(entry.as_bytes())),
            (Type::SortedSet, None) => Self::SortedSet(SortedSetRef::Packed(entry.as_bytes())),
            (Type::Stream, None) => unreachable!("a stream is never packed"),
        }
    }

    #[inline]
    pub(crate) fn of_object(kind: Type, object: &'a dyn Object) -> Self {
        match kind {
            Type::String => unreachable!("a string is not an object"),
            Type::Hash => Self::Hash(downcast::<Hash>(object).as_ref()),
            Type::List => Self::List(ListRef::Chunked(downcast(object))),
            Type::Set => Self::Set(downcast::<Set>(object).as_ref()),
            Type::SortedSet => Self::SortedSet(downcast::<SortedSet>(object).as_ref()),
            Type::Stream => Self::Stream(downcast(object)),
        }
    }

    /// The number of elements, or the length of a string in bytes.
    pub fn len(self) -> usize {
        match self {
            Self::String(value) => value.as_bytes().len(),
            Self::Hash(hash) => hash.len(),
            Self::List(list) => list.len(),
            Self::Set(set) => set.len(),
            Self::SortedSet(set) => set.len(),
            Self::Stream(stream) => stream.len(),
        }
    }
}

/// Downcasts an object to the collection type `C`. The object's type tag must be `C::TYPE`.
#[inline]
fn downcast<C: Collection>(object: &dyn Object) -> &C {
    (object as &dyn Any).downcast_ref().expect("the tag names the type")
}

/// Like [`downcast`], but returns a mutable reference.
#[inline]
pub(crate) fn downcast_mut<C: Collection>(object: &mut dyn Object) -> &mut C {
    (object as &mut dyn Any).downcast_mut().expect("the tag names the type")
}

/// The mutable form of a value that has elements.
pub(crate) trait Collection: Object + Default {
    const TYPE: Type;

    /// The inverse of [`packed`](Self::packed).
    fn unpack(bytes: &[u8]) -> Self;

    /// Returns the packed form if the collection is small enough for it.
    fn packed(&self) -> Option<&[u8]>;

    /// Whether the collection is empty, so that its key must be removed. A stream always returns false, because it exists even without
    /// entries.
    fn is_empty(&self) -> bool;

    /// Frees a bounded part of a collection that was removed. Returns whether anything is left to free.
    fn free_some(&mut self) -> bool;

    /// Returns a lower bound on the earliest expiry of any element, in Unix milliseconds. Returns `None` if no element has an expiry.
    fn next_expiry(&self) -> Option<u64> {
        None
    }

    /// Returns the collection's entry in the index of expiring parts, if it needs one.
    fn part_expiry(&self) -> Option<PartExpiry> {
        self.next_expiry().map(PartExpiry::Field)
    }
}

/// A lower bound on the time at which the next part of a value expires, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartExpiry {
    Field(u64),
    /// A stream tracks idempotent producers. It has no time if it currently remembers no message.
    Message(Option<u64>),
}

impl PartExpiry {
    pub(crate) fn of(value: ValueRef<'_>) -> Option<Self> {
        match value {
            ValueRef::Hash(hash) => hash.next_expiry().map(Self::Field),
            ValueRef::Stream(stream) => stream.part_expiry(),
            ValueRef::String(_) | ValueRef::List(_) | ValueRef::Set(_) | ValueRef::SortedSet(_) => None,
        }
    }

    pub(crate) fn time_ms(self) -> Option<u64> {
        match self {
            Self::Field(time_ms) => Some(time_ms),
            Self::Message(time_ms) => time_ms,
        }
    }
}

/// Calls [`Collection::free_some`] for an object of any type.
pub(crate) fn free_some(object: &mut dyn Object) -> bool {
    fn free<C: Collection>(object: &mut dyn Any) -> bool {
        object.downcast_mut().is_some_and(C::free_some)
    }
    [free::<Hash>, free::<List>, free::<Set>, free::<SortedSet>, free::<Stream>]
        .iter()
        .any(|free| free(object))
}
