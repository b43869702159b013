//! The parts of each type of key that an export contains, in the order in which [`write_entry`](crate::rdb::write::write_entry) writes
//! them.

use crate::rdb::format::value_type;
use Part::{Bytes, Each, ListEnd, ListStart, Number, String};

#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Bytes(u64),
    Number,
    String,
    /// A count, and these parts that many times.
    Each(&'static [Part]),
    /// The count of a plain list, whose elements are collected into nodes.
    ListStart,
    ListElement,
    ListEnd,
}

const NODES: Part = Each(&[String, String]);
const PENDING: Part = Each(&[Bytes(16 + 8), Number]);
const OWNED: Part = Each(&[Bytes(16)]);
const GROUPS_2: Part = Each(&[String, Number, Number, Number, PENDING, Each(&[String, Bytes(8), OWNED])]);
const GROUPS_4: Part = Each(&[String, Number, Number, Number, PENDING, Each(&[String, Bytes(8 + 8), OWNED])]);
const PRODUCERS: Part = Each(&[String, Each(&[String, Number, Number])]);

/// Returns the parts that become a key of this type. The first is the key's name.
#[rustfmt::skip]
pub(super) fn of_key(kind: u8) -> &'static [Part] {
    match kind {
        value_type::STRING => &[String, String],
        value_type::LIST | value_type::SET => &[String, Each(&[String])],
        value_type::LIST_QUICKLIST_2 => &[String, ListStart, ListEnd],
        value_type::HASH => &[String, Each(&[String, String])],
        value_type::HASH_EXPIRING => &[String, Bytes(8), Each(&[Number, String, String])],
        value_type::SORTED_SET => &[String, Each(&[String, Bytes(8)])],
        // The eight numbers are the length, three IDs, and the count of added entries.
        value_type::STREAM_2 => &[String, NODES, Number, Number, Number, Number, Number, Number, Number, Number, GROUPS_2],
        value_type::STREAM_4 => &[
            String, NODES, Number, Number, Number, Number, Number, Number, Number, Number, GROUPS_4,
            Number, Number, PRODUCERS, Number, Number,
        ],
        _ => unreachable!("an export has no key of type {kind}"),
    }
}
