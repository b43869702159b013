//! Reads hashes and lists in each of their RDB types.

use super::layout::Dialect;
use super::packed::Packing;
use super::parts::{read_bytes, read_element, read_length};
use crate::dht::exchange::import::cursor::{Cursor, invalid};
use crate::dht::exchange::import::elements::{Hash, List};
use crate::dht::exchange::import::record::Value;
use crate::dht::exchange::import::text::Text;
use std::io;

type ReadValue = fn(&mut Cursor) -> io::Result<Value>;

/// The kinds of node in a list of Redis 7: one large element, or a listpack.
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

/// Returns the function that reads values of this RDB type, or `None` if the type is neither a hash nor a list.
pub(super) fn reader(value_type: u8, dialect: Dialect) -> Option<ReadValue> {
    Some(match (value_type, dialect) {
        (1, _) => |cursor| read_list(cursor, |cursor| Ok(vec![read_element(cursor)?])),
        (10, _) => |cursor| Ok(Value::List(read_block(cursor, Packing::Ziplist)?.into())),
        (14, _) => |cursor| read_list(cursor, |cursor| read_block(cursor, Packing::Ziplist)),
        (18, _) => |cursor| read_list(cursor, read_node),
        (4, _) => |cursor| read_hash(cursor, |cursor| Ok((read_bytes(cursor)?, read_element(cursor)?, None))),
        (9, _) => |cursor| read_packed_hash(cursor, Packing::Zipmap, false),
        (13, _) => |cursor| read_packed_hash(cursor, Packing::Ziplist, false),
        (16, _) => |cursor| read_packed_hash(cursor, Packing::Listpack, false),
        (22, Dialect::Valkey) => |cursor| read_hash(cursor, read_valkey_field),
        // If a hash has fields that can expire, Redis stores the earliest expiry before the fields (types 24 and 25). The
        // release candidates of 7.4 did not (types 22 and 23).
        (22, Dialect::Redis) => |cursor| read_hash(cursor, |cursor| read_redis_field(cursor, 1)),
        (23, Dialect::Redis) => |cursor| read_packed_hash(cursor, Packing::Listpack, true),
        (24, Dialect::Redis) => |cursor| {
            let earliest = i64::from_le_bytes(cursor.array()?);
            read_hash(cursor, |cursor| read_redis_field(cursor, earliest))
        },
        (25, Dialect::Redis) => |cursor| {
            cursor.skip(8)?;
            read_packed_hash(cursor, Packing::Listpack, true)
        },
        _ => return None,
    })
}

fn read_block(cursor: &mut Cursor, packing: Packing) -> io::Result<Vec<Text>> {
    packing.unpack(&read_bytes(cursor)?)
}

fn read_list(cursor: &mut Cursor, read_node: fn(&mut Cursor) -> io::Result<Vec<Text>>) -> io::Result<Value> {
    let mut list = List::new();
    for _ in 0..read_length(cursor)? {
        list.extend(read_node(cursor)?);
    }
    Ok(Value::List(list))
}

fn read_node(cursor: &mut Cursor) -> io::Result<Vec<Text>> {
    match read_length(cursor)? {
        PLAIN_NODE => Ok(vec![read_element(cursor)?]),
        PACKED_NODE => read_block(cursor, Packing::Listpack),
        kind => invalid(format!("a list has a node of the unknown kind {kind}")),
    }
}

/// The name, value and expiry of a field.
type StoredField = (Vec<u8>, Text, Option<i64>);

fn read_hash(
    cursor: &mut Cursor,
    read_field: impl Fn(&mut Cursor) -> io::Result<StoredField>,
) -> io::Result<Value> {
    collect_hash((0..read_length(cursor)?).map(|_| read_field(cursor)))
}

/// The expiry is stored as 0 for none, and otherwise as one more than its distance from `earliest`.
fn read_redis_field(cursor: &mut Cursor, earliest: i64) -> io::Result<StoredField> {
    let distance = read_length(cursor)?.checked_sub(1);
    let expiry = distance.map(|distance| earliest.saturating_add_unsigned(distance));
    Ok((read_bytes(cursor)?, read_element(cursor)?, expiry))
}

/// The expiry is stored as -1 for none.
fn read_valkey_field(cursor: &mut Cursor) -> io::Result<StoredField> {
    let (name, value) = (read_bytes(cursor)?, read_element(cursor)?);
    let expiry = i64::from_le_bytes(cursor.array()?);
    Ok((name, value, (expiry != -1).then_some(expiry)))
}

/// If the block `has_expiries`, each value is followed by its expiry, or by 0 for none.
fn read_packed_hash(cursor: &mut Cursor, packing: Packing, has_expiries: bool) -> io::Result<Value> {
    let mut elements = read_block(cursor, packing)?.into_iter();
    collect_hash(std::iter::from_fn(|| {
        let name = elements.next()?;
        let value = elements.next();
        let expiry = if has_expiries { elements.next() } else { Some(Text::Integer(0)) };
        let (Some(value), Some(Text::Integer(expiry))) = (value, expiry) else {
            return Some(invalid("a hash has an incomplete field"));
        };
        Some(name.to_vec().map(|name| (name, value, (expiry != 0).then_some(expiry))))
    }))
}

fn collect_hash(fields: impl Iterator<Item = io::Result<StoredField>>) -> io::Result<Value> {
    let mut hash = Hash::default();
    for field in fields {
        let (name, value, expiry) = field?;
        if !hash.set(name, value, expiry) {
            return invalid("a hash has the same field twice");
        }
    }
    Ok(Value::Hash(hash.into()))
}
