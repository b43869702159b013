//! The model's hash commands.

use super::{Database, Field, Outcome, Value, integer, stored_integer, unknown};
use crate::resp::{Bytes, Reply};
use std::collections::BTreeMap;

type Hash = BTreeMap<Bytes, Field>;

pub(super) fn execute(database: &mut Database, words: &[&[u8]], now_ms: i64) -> Outcome {
    let key = words[1];
    let mut hash = database.hash(key)?;
    let reply = match (words[0], &words[2..]) {
        (b"HGET", [name]) => get(&hash, name),
        (b"HMGET", names) => for_each(names, |name| get(&hash, name)),
        (b"HGETALL", []) => {
            Reply::Pairs(hash.iter().map(|(name, field)| (name.clone(), field.value.clone())).collect())
        }
        (b"HSET", pairs) => Reply::count(set(&mut hash, pairs, None)),
        (b"HSETNX", pair) => Reply::count(!hash.contains_key(pair[0]) && set(&mut hash, pair, None) == 1),
        (b"HSETEX", [b"PXAT", deadline, b"FIELDS", _, pairs @ ..]) => {
            set(&mut hash, pairs, Some(integer(deadline)));
            Reply::Integer(1)
        }
        (b"HINCRBY", [name, step]) => {
            let zero = Field { value: Bytes::new("0"), deadline_ms: None };
            let field = hash.entry(Bytes::new(name)).or_insert(zero);
            let sum = stored_integer(&field.value).ok_or("ERR hash value is not an integer")? + integer(step);
            field.value = Bytes::new(sum.to_string());
            Reply::Integer(sum)
        }
        (b"HDEL", names) => Reply::count(names.iter().filter(|name| hash.remove(**name).is_some()).count()),
        (b"HGETDEL", [b"FIELDS", _, names @ ..]) => {
            for_each(names, |name| Reply::optional(hash.remove(name).map(|field| field.value)))
        }
        (b"HGETEX", [b"PXAT", deadline, b"FIELDS", _, names @ ..]) => for_each(names, |name| {
            let value = get(&hash, name);
            expire(&mut hash, name, integer(deadline), now_ms);
            value
        }),
        (b"HPEXPIREAT", [deadline, b"FIELDS", _, names @ ..]) => {
            for_each(names, |name| Reply::Integer(expire(&mut hash, name, integer(deadline), now_ms)))
        }
        (b"HPERSIST", [b"FIELDS", _, names @ ..]) => for_each(names, |name| {
            Reply::Integer(hash.get_mut(name).map_or(-2, |field| field.deadline_ms.take().map_or(-1, |_| 1)))
        }),
        (b"HPEXPIRETIME", [b"FIELDS", _, names @ ..]) => for_each(names, |name| {
            Reply::Integer(hash.get(name).map_or(-2, |field| field.deadline_ms.unwrap_or(-1)))
        }),
        _ => unknown(words),
    };
    database.update(key, Value::Hash(hash));
    Ok(reply)
}

fn for_each(names: &[&[u8]], reply: impl FnMut(&[u8]) -> Reply) -> Reply {
    Reply::Array(names.iter().copied().map(reply).collect())
}

fn get(hash: &Hash, name: &[u8]) -> Reply {
    Reply::optional(hash.get(name).map(|field| field.value.clone()))
}

/// Stores fields and values, and returns the number of new fields.
fn set(hash: &mut Hash, pairs: &[&[u8]], deadline_ms: Option<i64>) -> usize {
    let before = hash.len();
    for pair in pairs.chunks(2) {
        hash.insert(Bytes::new(pair[0]), Field { value: Bytes::new(pair[1]), deadline_ms });
    }
    hash.len() - before
}

/// Sets a field's deadline, and returns the code with which `HPEXPIREAT` replies.
fn expire(hash: &mut Hash, name: &[u8], deadline_ms: i64, now_ms: i64) -> i64 {
    let Some(field) = hash.get_mut(name) else { return -2 };
    if deadline_ms <= now_ms {
        hash.remove(name);
        return 2;
    }
    field.deadline_ms = Some(deadline_ms);
    1
}
