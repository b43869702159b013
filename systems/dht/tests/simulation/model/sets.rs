//! The model's set commands.

use super::{Database, Outcome, Value, unknown};
use crate::resp::{Bytes, Reply};
use std::collections::BTreeSet;

pub(super) const COMMANDS: &str =
    "SADD SREM SCARD SISMEMBER SMEMBERS SMOVE SINTER SINTERCARD SINTERSTORE SUNIONSTORE SDIFFSTORE";

pub(super) fn execute(database: &mut Database, words: &[&[u8]]) -> Outcome {
    Ok(match *words {
        [name @ (b"SADD" | b"SREM"), key, ref members @ ..] => {
            let mut set = database.set(key)?;
            let change = |member: &&&[u8]| {
                if name == b"SADD" { set.insert(Bytes::new(member)) } else { set.remove(**member) }
            };
            let count = members.iter().filter(change).count();
            database.update(key, Value::Set(set));
            Reply::count(count)
        }
        [b"SCARD", key] => Reply::count(database.set(key)?.len()),
        [b"SISMEMBER", key, member] => Reply::count(database.set(key)?.contains(member)),
        [b"SMEMBERS" | b"SINTER", ref keys @ ..] => Reply::Members(combine(database, b"SINTER", keys)?),
        [b"SINTERCARD", _, ref keys @ ..] => Reply::count(combine(database, b"SINTER", keys)?.len()),
        [b"SMOVE", source, destination, member] => {
            if database.get(source).is_none() {
                return Ok(Reply::Integer(0));
            }
            let (mut from, mut to) = (database.set(source)?, database.set(destination)?);
            let is_member = from.remove(member);
            if is_member && source != destination {
                to.insert(Bytes::new(member));
                database.update(source, Value::Set(from));
                database.update(destination, Value::Set(to));
            }
            Reply::count(is_member)
        }
        [name, destination, ref keys @ ..] if name.ends_with(b"STORE") => {
            let set = combine(database, name, keys)?;
            let count = set.len();
            database.replace(destination, Value::Set(set));
            Reply::count(count)
        }
        _ => unknown(words),
    })
}

fn combine(database: &Database, name: &[u8], keys: &[&[u8]]) -> Outcome<BTreeSet<Bytes>> {
    let sets = keys.iter().map(|key| database.set(key)).collect::<Outcome<Vec<_>>>()?;
    let combined = sets.into_iter().reduce(|one, other| match name[1] {
        b'I' => &one & &other,
        b'U' => &one | &other,
        _ => &one - &other,
    });
    Ok(combined.expect("there are keys"))
}
