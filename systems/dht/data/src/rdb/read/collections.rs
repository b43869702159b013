//! Decodes a value of each RDB type.

use super::input::{Dialect, Input, Result, USE_EXPORT, ensure, invalid};
use super::packed::{Element, Packing};
use super::stream::read_stream;
use super::value::{Decoded, Strings, has_duplicates};
use crate::rdb::format::value_type::*;
use crate::rdb::format::{PACKED_NODE, PLAIN_NODE};

type ReadValue = for<'a> fn(&mut Input<'a>) -> Result<Decoded<'a>>;

/// Returns the function that reads values of an RDB type.
pub(super) fn reader(value_type: u8, dialect: Dialect) -> Result<ReadValue> {
    use Dialect::{Redis, Valkey};
    use Packing::{Intset, Listpack, Ziplist, Zipmap};
    Ok(match (value_type, dialect) {
        (STRING, _) => |input| input.string().map(Decoded::String),
        (LIST, _) => |input| read_each(input, add_string).map(Decoded::List),
        (LIST_ZIPLIST, _) => |input| read_block(input, Ziplist).map(Decoded::List),
        (LIST_QUICKLIST_1, _) => {
            |input| read_each(input, |input, list| add_block(input, Ziplist, list)).map(Decoded::List)
        }
        (LIST_QUICKLIST_2, _) => |input| read_each(input, add_node).map(Decoded::List),
        (SET, _) => |input| set(read_each(input, add_string)?),
        (SET_INTSET, _) => |input| set(read_block(input, Intset)?),
        (SET_LISTPACK, _) => |input| set(read_block(input, Listpack)?),
        (SORTED_SET_TEXT, _) => |input| read_sorted_set(input, read_text_score),
        (SORTED_SET, _) => |input| read_sorted_set(input, |input| input.array().map(f64::from_le_bytes)),
        (SORTED_SET_ZIPLIST, _) => |input| read_packed_sorted_set(input, Ziplist),
        (SORTED_SET_LISTPACK, _) => |input| read_packed_sorted_set(input, Listpack),
        (HASH, _) => |input| read_hash(input, |input, fields| add_field(input, fields).map(|()| None)),
        (HASH_ZIPMAP, _) => |input| read_packed_hash(input, Zipmap, 2),
        (HASH_ZIPLIST, _) => |input| read_packed_hash(input, Ziplist, 2),
        (HASH_LISTPACK, _) => |input| read_packed_hash(input, Listpack, 2),
        (VALKEY_HASH_EXPIRING, Valkey) => |input| read_hash(input, add_valkey_field),
        (HASH_EXPIRING_RC, Redis) => |input| read_redis_hash(input, 1),
        (HASH_LISTPACK_EXPIRING_RC, Redis) => |input| read_packed_hash(input, Listpack, 3),
        (HASH_EXPIRING, Redis) => |input| input.time().and_then(|earliest| read_redis_hash(input, earliest)),
        (HASH_LISTPACK_EXPIRING, Redis) => {
            |input| input.time().and_then(|_| read_packed_hash(input, Listpack, 3))
        }
        (STREAM_1, _) => |input| read_stream(input, STREAM_1),
        (STREAM_2, _) => |input| read_stream(input, STREAM_2),
        (STREAM_3, _) => |input| read_stream(input, STREAM_3),
        (STREAM_4, Redis) => |input| read_stream(input, STREAM_4),
        (STREAM_5, Redis) => |input| read_stream(input, STREAM_5),
        (ARRAY, Redis) => skip_array,
        (MODULE, _) => skip_module_value,
        _ => {
            return invalid(format!("the file is damaged, or RDB type {value_type} is too new {USE_EXPORT}"));
        }
    })
}

/// Reads a count, and calls `add` that many times. Returns the strings that `add` has collected.
fn read_each<'a>(
    input: &mut Input<'a>,
    mut add: impl FnMut(&mut Input<'a>, &mut Strings) -> Result,
) -> Result<Strings> {
    let mut strings = Strings::default();
    input.each(|input| add(input, &mut strings)).map(|()| strings)
}

fn add_string(input: &mut Input<'_>, strings: &mut Strings) -> Result {
    input.string().map(|string| strings.push(&string))
}

fn add_block(input: &mut Input<'_>, packing: Packing, strings: &mut Strings) -> Result {
    packing.unpack(&input.string()?)?.iter().for_each(|element| element.push_to(strings));
    Ok(())
}

fn read_block(input: &mut Input<'_>, packing: Packing) -> Result<Strings> {
    let mut strings = Strings::default();
    add_block(input, packing, &mut strings).map(|()| strings)
}

fn add_node(input: &mut Input<'_>, list: &mut Strings) -> Result {
    match input.length()? {
        PLAIN_NODE => add_string(input, list),
        PACKED_NODE => add_block(input, Packing::Listpack, list),
        kind => invalid(format!("a list has a node of the unknown kind {kind}")),
    }
}

fn set(members: Strings) -> Result<Decoded<'static>> {
    ensure(!has_duplicates(members.iter()), "a set has the same member twice")?;
    Ok(Decoded::Set(members))
}

fn read_sorted_set(
    input: &mut Input<'_>,
    read_score: fn(&mut Input<'_>) -> Result<f64>,
) -> Result<Decoded<'static>> {
    let mut scores = Vec::new();
    let members = read_each(input, |input, members| {
        add_string(input, members)?;
        read_score(input).map(|score| scores.push(score))
    })?;
    sorted_set(members, scores)
}

/// Reads a score that is stored as one length byte followed by text. The three highest values of the length byte stand for NaN and the two
/// infinities.
fn read_text_score(input: &mut Input<'_>) -> Result<f64> {
    Ok(match input.byte()? {
        253 => f64::NAN,
        254 => f64::INFINITY,
        255 => f64::NEG_INFINITY,
        length => parse_score(input.take(length.into())?),
    })
}

/// Returns NaN if the text is not a number.
fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

fn read_packed_sorted_set(input: &mut Input<'_>, packing: Packing) -> Result<Decoded<'static>> {
    let block = input.string()?;
    let elements = packing.unpack(&block)?;
    let (pairs, []) = elements.as_chunks() else {
        return invalid("a sorted set has a member without a score");
    };
    let mut members = Strings::default();
    let scores = pairs.iter().map(|[member, score]| {
        member.push_to(&mut members);
        match *score {
            Element::Integer(score) => score as f64,
            Element::Bytes(text) => parse_score(text),
        }
    });
    let scores = scores.collect();
    sorted_set(members, scores)
}

fn sorted_set(members: Strings, scores: Vec<f64>) -> Result<Decoded<'static>> {
    ensure(!scores.iter().any(|score| score.is_nan()), "a sorted set has a score that is not a number")?;
    ensure(!has_duplicates(members.iter()), "a sorted set has the same member twice")?;
    Ok(Decoded::SortedSet(members, scores))
}

/// Reads a hash. `add` reads one field and returns its expiry.
fn read_hash(
    input: &mut Input<'_>,
    add: impl Fn(&mut Input<'_>, &mut Strings) -> Result<Option<i64>>,
) -> Result<Decoded<'static>> {
    let mut expiries = Vec::new();
    let fields = read_each(input, |input, fields| add(input, fields).map(|expiry| expiries.push(expiry)))?;
    hash(fields, expiries)
}

fn add_field(input: &mut Input<'_>, fields: &mut Strings) -> Result {
    add_string(input, fields).and_then(|()| add_string(input, fields))
}

/// Reads a field in Valkey's format. The expiry follows the field, and is -1 if the field does not expire.
fn add_valkey_field(input: &mut Input<'_>, fields: &mut Strings) -> Result<Option<i64>> {
    add_field(input, fields)?;
    input.time().map(|expiry| (expiry != -1).then_some(expiry))
}

/// Reads a hash in Redis's format, in which a number for the expiry precedes each field. The number is 0 if the field does not expire, and
/// otherwise `expiry - earliest + 1`.
fn read_redis_hash(input: &mut Input<'_>, earliest: i64) -> Result<Decoded<'static>> {
    read_hash(input, |input, fields| {
        let distance = input.length()?.checked_sub(1);
        add_field(input, fields)?;
        Ok(distance.map(|distance| earliest.saturating_add_unsigned(distance)))
    })
}

/// Reads a hash from a packed block. Each field has `width` elements: its name, its value, and possibly its expiry, which is 0 for none.
fn read_packed_hash(input: &mut Input<'_>, packing: Packing, width: usize) -> Result<Decoded<'static>> {
    let mut fields = Strings::default();
    let mut expiries = Vec::new();
    for field in packing.unpack(&input.string()?)?.chunks(width) {
        expiries.push(match (field, width) {
            ([_, _], 2) | ([_, _, Element::Integer(0)], _) => None,
            ([_, _, Element::Integer(expiry)], _) => Some(*expiry),
            _ => return invalid("a hash has an incomplete field"),
        });
        field[..2].iter().for_each(|element| element.push_to(&mut fields));
    }
    hash(fields, expiries)
}

fn hash(fields: Strings, expiries: Vec<Option<i64>>) -> Result<Decoded<'static>> {
    ensure(!has_duplicates(fields.iter().step_by(2)), "a hash has the same field twice")?;
    Ok(Decoded::Hash(fields, expiries))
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
