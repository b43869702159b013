//! Chooses the reader for each RDB type.

use super::collections::{CollectionReader, Item, Kind};
use super::input::{Dialect, Input, Result, USE_EXPORT, invalid};
use super::packed::Packing;
use super::pieces::{Piece, PieceLimit};
use super::stream::StreamReader;
use super::value::Decoded;
use crate::rdb::format::value_type::*;

/// The state of reading one value.
#[derive(Debug)]
pub(super) enum ValueReader {
    Whole(for<'a> fn(&mut Input<'a>) -> Result<Decoded<'a>>),
    Collection(CollectionReader),
    Stream(Box<StreamReader>),
}

impl ValueReader {
    pub(super) fn new(value_type: u8, dialect: Dialect) -> Result<Self> {
        use Dialect::{Redis, Valkey};
        use Kind::{ExpiringHash, Hash, List, Set, SortedSet};
        use Packing::{Intset, Listpack, Ziplist, Zipmap};
        let (items, block) = (CollectionReader::of_items, CollectionReader::of_block);
        Ok(Self::Collection(match (value_type, dialect) {
            (STRING, _) => return Ok(Self::Whole(|input| input.string().map(Decoded::String))),
            (LIST, _) => items(List, Item::String),
            (LIST_ZIPLIST, _) => block(List, Ziplist),
            (LIST_QUICKLIST_1, _) => items(List, Item::Block(Ziplist)),
            (LIST_QUICKLIST_2, _) => items(List, Item::Node),
            (SET, _) => items(Set, Item::String),
            (SET_INTSET, _) => block(Set, Intset),
            (SET_LISTPACK, _) => block(Set, Listpack),
            (SORTED_SET_TEXT, _) => items(SortedSet, Item::MemberWithTextScore),
            (SORTED_SET, _) => items(SortedSet, Item::Member),
            (SORTED_SET_ZIPLIST, _) => block(SortedSet, Ziplist),
            (SORTED_SET_LISTPACK, _) => block(SortedSet, Listpack),
            (HASH, _) => items(Hash, Item::Field),
            (HASH_ZIPMAP, _) => block(Hash, Zipmap),
            (HASH_ZIPLIST, _) => block(Hash, Ziplist),
            (HASH_LISTPACK, _) => block(Hash, Listpack),
            (VALKEY_HASH_EXPIRING, Valkey) => items(ExpiringHash, Item::ValkeyField),
            (HASH_EXPIRING_RC, Redis) => items(ExpiringHash, Item::RedisField),
            (HASH_LISTPACK_EXPIRING_RC, Redis) => block(ExpiringHash, Listpack),
            (HASH_EXPIRING, Redis) => items(ExpiringHash, Item::RedisField).after_earliest_expiry(),
            (HASH_LISTPACK_EXPIRING, Redis) => block(ExpiringHash, Listpack).after_earliest_expiry(),
            (STREAM_1 | STREAM_2 | STREAM_3, _) | (STREAM_4 | STREAM_5, Redis) => {
                return Ok(Self::Stream(Box::new(StreamReader::new(value_type))));
            }
            (ARRAY, Redis) => return Ok(Self::Whole(skip_array)),
            (MODULE, _) => return Ok(Self::Whole(skip_module_value)),
            _ => {
                return invalid(format!(
                    "the file is damaged, or RDB type {value_type} is too new {USE_EXPORT}"
                ));
            }
        }))
    }

    /// Decodes the next piece. If the first piece fails, the reader must not be used again.
    pub(super) fn read<'a>(
        &mut self,
        input: &mut Input<'a>,
        limit: PieceLimit,
    ) -> Result<(Decoded<'a>, Piece)> {
        match self {
            Self::Whole(read) => Ok((read(input)?, Piece::WHOLE)),
            Self::Collection(reader) => reader.read(input, limit),
            Self::Stream(reader) => reader.read(input, limit),
        }
    }
}

/// Skips a value of Redis's array type, which dht does not support. The value consists of a count, an optional insert position, and then an
/// index, a tag and a value for each element.
fn skip_array<'a>(input: &mut Input<'a>) -> Result<Decoded<'a>> {
    let count = input.length()?;
    if input.length()? != 0 {
        input.length()?;
    }
    for _ in 0..count {
        input.length()?;
        match input.length()? {
            0 | 3 => _ = input.string()?,
            1 | 2 => _ = input.take(8)?,
            tag => return invalid(format!("an array has an element with the unknown tag {tag}")),
        }
    }
    Ok(Decoded::Unsupported("arrays".to_owned()))
}

/// Skips a value whose type is defined by a Redis module. The value begins with the name of the module type (nine characters of six bits
/// each) and a ten-bit version.
fn skip_module_value<'a>(input: &mut Input<'a>) -> Result<Decoded<'a>> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.length()?;
    input.skip_module_data()?;
    let name: String =
        (0..9).map(|index| char::from(LETTERS[(id >> (58 - 6 * index)) as usize % 64])).collect();
    Ok(Decoded::Unsupported(format!("values of the module type {name}")))
}
