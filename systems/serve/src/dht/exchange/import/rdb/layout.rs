//! The layout of each RDB type that is not imported. A value does not state its size, so skipping one requires knowing all
//! its parts.

use super::parts::Part::{self, Array, Bytes, Each, Lengths, Module, Strings, TextFloat};
use crate::dht::exchange::import::cursor::invalid;
use crate::dht::exchange::import::record::Kind;
use std::io;

/// Redis and Valkey share the format up to version 11. After that, they assign different meanings to the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

const USE_EXPORT: &str = "(`dht export HOST` reads the keys from the running server instead)";

// A consumer group lists its pending entries (ID, delivery time, delivery count), and then its consumers (name, one or
// two times, IDs of pending entries).
const IDS: Part = Each(&[Bytes(16)]);
const PENDING: Part = Each(&[Bytes(16 + 8), Lengths(1)]);
const CONSUMERS_1: Part = Each(&[Strings(1), Bytes(8), IDS]);
const CONSUMERS_3: Part = Each(&[Strings(1), Bytes(16), IDS]);
const GROUPS_1: Part = Each(&[Strings(1), Lengths(2), PENDING, CONSUMERS_1]);
const GROUPS_2: Part = Each(&[Strings(1), Lengths(3), PENDING, CONSUMERS_1]);
const GROUPS_3: Part = Each(&[Strings(1), Lengths(3), PENDING, CONSUMERS_3]);
/// Also the IDs that were released with XNACK.
const GROUPS_5: Part = Each(&[Strings(1), Lengths(3), PENDING, CONSUMERS_3, IDS]);
const STREAM_NODES: Part = Each(&[Strings(2)]);
/// Idempotent producers, each with a name and its messages (producer's ID, stream ID).
const PRODUCERS: Part = Each(&[Strings(1), Each(&[Strings(1), Lengths(2)])]);

impl Dialect {
    /// A new version only adds types. Versions 15 and 81 are accepted although some of their types are unknown here. This is
    /// safe because a file that uses an unknown type is refused.
    pub(super) fn of(version: u32) -> io::Result<Self> {
        match version {
            1..=15 => Ok(Self::Redis),
            80..=81 => Ok(Self::Valkey),
            _ => invalid(format!("RDB version {version} is not supported {USE_EXPORT}")),
        }
    }

    pub(super) fn layout(self, value_type: u8) -> io::Result<(Kind, &'static [Part])> {
        Ok(match (value_type, self) {
            (2, _) => (Kind::Set, &[Each(&[Strings(1)])]),
            (11 | 20, _) => (Kind::Set, &[Strings(1)]),
            (3, _) => (Kind::SortedSet, &[Each(&[Strings(1), TextFloat])]),
            (5, _) => (Kind::SortedSet, &[Each(&[Strings(1), Bytes(8)])]),
            (12 | 17, _) => (Kind::SortedSet, &[Strings(1)]),
            (15, _) => (Kind::Stream, &[STREAM_NODES, Lengths(3), GROUPS_1]),
            (19, _) => (Kind::Stream, &[STREAM_NODES, Lengths(8), GROUPS_2]),
            (21, _) => (Kind::Stream, &[STREAM_NODES, Lengths(8), GROUPS_3]),
            (26, Self::Redis) => {
                (Kind::Stream, &[STREAM_NODES, Lengths(8), GROUPS_3, Lengths(2), PRODUCERS, Lengths(2)])
            }
            (27, Self::Redis) => {
                (Kind::Stream, &[STREAM_NODES, Lengths(8), GROUPS_5, Lengths(2), PRODUCERS, Lengths(2)])
            }
            (28, Self::Redis) => (Kind::Array, &[Array]),
            (7, _) => (Kind::Module, &[Lengths(1), Module]),
            _ => {
                return invalid(format!(
                    "the file is damaged, or RDB type {value_type} is too new {USE_EXPORT}"
                ));
            }
        })
    }
}
