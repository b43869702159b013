//! The model's string commands.

use super::{Database, Entry, Outcome, Value, integer, stored_integer, unknown};
use crate::resp::{Bytes, Reply};

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

pub(super) fn execute(database: &mut Database, words: &[&[u8]]) -> Outcome {
    match *words {
        [b"SET", key, value, ref options @ ..] => set(database, key, value, options),
        [b"GETSET", key, value] => set(database, key, value, &[b"GET"]),
        [b"SETNX", key, value] => Ok(Reply::count(set(database, key, value, &[b"NX"])? == Reply::ok())),
        [b"MGET", ref keys @ ..] => Ok(Reply::Array(
            keys.iter().map(|key| Reply::optional(database.string(key).unwrap_or(None))).collect(),
        )),
        [name @ (b"MSET" | b"MSETNX"), ref pairs @ ..] => {
            if name == b"MSETNX" && pairs.chunks(2).any(|pair| database.get(pair[0]).is_some()) {
                return Ok(Reply::Integer(0));
            }
            for pair in pairs.chunks(2) {
                set(database, pair[0], pair[1], &[])?;
            }
            Ok(if name == b"MSET" { Reply::ok() } else { Reply::Integer(1) })
        }
        _ => execute_on_string(database, words),
    }
}

/// Executes a command that fails if its one key has another type.
fn execute_on_string(database: &mut Database, words: &[&[u8]]) -> Outcome {
    let key = words[1];
    let stored = database.string(key)?;
    let mut value = stored.clone().unwrap_or_default().to_vec();
    let reply = match (words[0], &words[2..]) {
        (b"GET" | b"GETEX", []) => return Ok(Reply::optional(stored)),
        (b"GETEX", options) => {
            database.set_deadline(key, options.get(1).map(|deadline| integer(deadline)));
            return Ok(Reply::optional(stored));
        }
        (b"BITCOUNT", []) => {
            return Ok(Reply::Integer(value.iter().map(|byte| i64::from(byte.count_ones())).sum()));
        }
        (b"SETBIT", [offset, bit]) => {
            let (index, mask) = (integer(offset) as usize / 8, 0x80 >> (integer(offset) % 8));
            value.resize(value.len().max(index + 1), 0);
            let was_set = value[index] & mask != 0;
            value[index] = if *bit == b"1" { value[index] | mask } else { value[index] & !mask };
            Reply::count(was_set)
        }
        (b"GETDEL", []) => {
            database.remove(key);
            return Ok(Reply::optional(stored));
        }
        (b"STRLEN", []) | (b"SETRANGE", [_, []]) => return Ok(Reply::count(value.len())),
        (b"GETRANGE", [start, end]) => {
            return Ok(Reply::Bulk(Bytes::new(substring(&value, integer(start), integer(end)))));
        }
        (b"APPEND", [suffix]) => {
            value.extend(*suffix);
            Reply::count(value.len())
        }
        (b"SETRANGE", [offset, part]) => {
            let offset = integer(offset) as usize;
            value.resize(value.len().max(offset + part.len()), 0);
            value[offset..offset + part.len()].copy_from_slice(part);
            Reply::count(value.len())
        }
        (b"INCRBY", [step]) => {
            let number = stored.map_or(Some(0), |value| stored_integer(&value)).ok_or(NOT_AN_INTEGER)?;
            let sum = number.checked_add(integer(step)).ok_or("ERR increment or decrement would overflow")?;
            value = sum.to_string().into();
            Reply::Integer(sum)
        }
        _ => unknown(words),
    };
    database.update(key, Value::String(Bytes::new(value)));
    Ok(reply)
}

fn set(database: &mut Database, key: &[u8], value: &[u8], options: &[&[u8]]) -> Outcome {
    let has = |option: &[u8]| options.contains(&option);
    let previous = if has(b"GET") { Some(Reply::optional(database.string(key)?)) } else { None };
    if has(if database.get(key).is_some() { b"NX" } else { b"XX" }) {
        return Ok(previous.unwrap_or(Reply::Nil));
    }
    let deadline_ms = match options {
        [.., b"PXAT", deadline] => Some(integer(deadline)),
        [.., b"KEEPTTL"] => database.deadline_ms(key),
        _ => None,
    };
    database.insert(key, Entry { value: Value::String(Bytes::new(value)), deadline_ms });
    Ok(previous.unwrap_or_else(Reply::ok))
}

fn substring(value: &[u8], start: i64, end: i64) -> &[u8] {
    let length = value.len() as i64;
    let resolve = |index: i64| if index < 0 { (length + index).max(0) } else { index };
    let (first, last) = (resolve(start), resolve(end).min(length - 1));
    let is_reversed = start < 0 && end < 0 && start > end;
    if is_reversed || first > last { &[] } else { &value[first as usize..=last as usize] }
}
