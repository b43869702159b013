//! A value, or a piece of one, that has been decoded and checked, and is ready to be stored.

use crate::config::message_window::MessageWindow;
use crate::values::stream::{Activity, Counters, Delivery, Id, Position, Totals};
use core::ops::Range;
use std::borrow::Cow;
use twox_hash::XxHash3_64;

pub(super) const SAME_MEMBER: &str = "a set has the same member twice";
pub(super) const SAME_SORTED_MEMBER: &str = "a sorted set has the same member twice";
pub(super) const SAME_FIELD: &str = "a hash has the same field twice";

#[derive(Debug)]
pub enum Decoded<'a> {
    String(Cow<'a, [u8]>),
    List(Strings),
    Set(Strings),
    /// The members and their scores.
    SortedSet(Strings, Vec<f64>),
    /// Alternating field names and values, and the expiry of each field in Unix milliseconds.
    Hash(Strings, Vec<Option<i64>>),
    Stream(Box<DecodedStream>),
    /// A value of a type that dht does not have. The text names the type in the plural, such as "arrays".
    Unsupported(String),
}

impl Decoded<'_> {
    pub(super) fn into_owned(self) -> Decoded<'static> {
        match self {
            Self::String(bytes) => Decoded::String(bytes.into_owned().into()),
            Self::List(elements) => Decoded::List(elements),
            Self::Set(members) => Decoded::Set(members),
            Self::SortedSet(members, scores) => Decoded::SortedSet(members, scores),
            Self::Hash(fields, expiries) => Decoded::Hash(fields, expiries),
            Self::Stream(stream) => Decoded::Stream(stream),
            Self::Unsupported(description) => Decoded::Unsupported(description),
        }
    }

    pub(super) fn is_empty_collection(&self) -> bool {
        match self {
            Self::List(strings)
            | Self::Set(strings)
            | Self::SortedSet(strings, _)
            | Self::Hash(strings, _) => strings.len() == 0,
            Self::String(_) | Self::Stream(_) | Self::Unsupported(_) => false,
        }
    }

    /// The length of the string, or of the longest element.
    pub fn longest(&self) -> usize {
        let longest = |strings: &Strings| strings.iter().map(<[u8]>::len).max().unwrap_or(0);
        match self {
            Self::String(bytes) => bytes.len(),
            Self::List(strings)
            | Self::Set(strings)
            | Self::SortedSet(strings, _)
            | Self::Hash(strings, _) => longest(strings),
            Self::Stream(stream) => {
                longest(&stream.names).max(longest(&stream.values)).max(longest(&stream.messages))
            }
            Self::Unsupported(_) => 0,
        }
    }
}

/// A sequence of strings in one buffer.
#[derive(Debug, Default)]
pub struct Strings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn push(&mut self, string: &[u8]) {
        self.bytes.extend_from_slice(string);
        self.ends.push(self.bytes.len());
    }

    pub(super) fn get(&self, index: usize) -> &[u8] {
        &self.bytes[index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]]
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        (0..self.len()).map(|index| self.get(index))
    }
}

#[derive(Debug, Default)]
pub struct DecodedStream {
    /// In ascending order of their IDs.
    pub(super) entries: Vec<StreamEntry>,
    /// The names of fields. Entries with the same fields may share one range of names.
    pub(super) names: Strings,
    pub(super) values: Strings,
    /// Only the piece in which the entries end has the counters.
    pub(super) counters: Option<Counters>,
    /// A group or a consumer can continue in the next piece.
    pub(super) groups: Vec<Group>,
    pub(super) window: MessageWindow,
    /// Alternating names of producers and of their messages.
    pub(super) messages: Strings,
    /// The entry that each message has added.
    pub(super) message_ids: Vec<Id>,
    pub(super) totals: Totals,
}

#[derive(Debug)]
pub(super) struct StreamEntry {
    pub(super) id: Id,
    /// The indexes of the entry's field names in `DecodedStream::names`. Its values start at `first_value` in `DecodedStream::values`.
    pub(super) names: Range<usize>,
    pub(super) first_value: usize,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: Vec<u8>,
    pub(super) position: Position,
    pub(super) consumers: Vec<Consumer>,
}

#[derive(Debug)]
pub(super) struct Consumer {
    pub(super) name: Vec<u8>,
    pub(super) activity: Activity,
    pub(super) pending: Vec<Delivery>,
}

/// Whether any two strings are equal. It sorts the strings instead of using a hash table, because a client could provoke hash collisions.
pub(super) fn has_duplicates<'a>(strings: impl Iterator<Item = &'a [u8]>) -> bool {
    // Most comparisons need only the hashes.
    let mut sorted: Vec<_> = strings.map(|string| (XxHash3_64::oneshot(string), string)).collect();
    sorted.sort_unstable();
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}
