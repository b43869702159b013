//! Replays the commands that work on keys of any type, and on whole databases.

use super::keyspace::{Failure, Keyspace, allows_expiry, expiry, integer, is_taken, unsigned};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::rdb::read_dump;
use crate::dht::exchange::import::record::{Entry, Opaque, Value};
use crate::dht::exchange::import::text::Text;

/// Executes a command, or returns `None` if it is not of this family.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let here = keyspace.selected;
    Some(match (name, arguments) {
        ("DEL" | "UNLINK", [_, ..]) | ("GETDEL" | "DELEX", [_]) => delete(keyspace, arguments),
        ("EXPIRE", [key, time, conditions @ ..]) => expire(keyspace, key, "EX", time, conditions),
        ("PEXPIRE", [key, time, conditions @ ..]) => expire(keyspace, key, "PX", time, conditions),
        ("EXPIREAT", [key, time, conditions @ ..]) => expire(keyspace, key, "EXAT", time, conditions),
        ("PEXPIREAT", [key, time, conditions @ ..]) => expire(keyspace, key, "PXAT", time, conditions),
        ("GETEX", [key, unit, time]) => expire(keyspace, key, &unit.keyword(), time, &[]),
        ("GETEX", [key, option]) if option.is("PERSIST") => set_expiry(keyspace, key, None, &[]),
        ("PERSIST", [key]) => set_expiry(keyspace, key, None, &[]),
        ("RENAME", [from, to]) => rename(keyspace, from, to, here, true),
        ("RENAMENX", [from, to]) => rename(keyspace, from, to, here, false),
        ("MOVE", [key, database]) => {
            unsigned(database).and_then(|database| rename(keyspace, key, key, database, false))
        }
        ("MOVE", [key, database, option]) if option.is("REPLACE") => {
            unsigned(database).and_then(|database| rename(keyspace, key, key, database, true))
        }
        ("COPY", [from, to, options @ ..]) => copy(keyspace, from, to, options),
        ("RESTORE" | "RESTORE-ASKING", [key, time, payload, options @ ..]) => {
            restore(keyspace, key, time, payload, options)
        }
        ("SWAPDB", [first, second]) => swap(keyspace, first, second),
        ("FLUSHDB", [] | [_]) => {
            keyspace.current().clear();
            Ok(())
        }
        ("FLUSHALL", [] | [_]) => {
            keyspace.databases.clear();
            Ok(())
        }
        _ => return None,
    })
}

fn delete(keyspace: &mut Keyspace, keys: &[Word]) -> Result<(), Failure> {
    let mut has_deleted = false;
    for key in keys {
        let key = key.to_vec()?;
        has_deleted |= keyspace.current().remove(&key).is_some() || keyspace.last_emptied == Some(key);
    }
    if has_deleted { Ok(()) } else { Err(Failure::MissingKey) }
}

fn expire(
    keyspace: &mut Keyspace,
    key: &Word,
    unit: &str,
    time: &Word,
    conditions: &[Word],
) -> Result<(), Failure> {
    set_expiry(keyspace, key, Some(expiry(unit, time)?), conditions)
}

fn set_expiry(
    keyspace: &mut Keyspace,
    key: &Word,
    new: Option<i64>,
    conditions: &[Word],
) -> Result<(), Failure> {
    let entry = keyspace.current().get_mut(&key.to_vec()?).ok_or(Failure::MissingKey)?;
    let mut holds = allows_expiry(conditions, entry.expiry, new)?;
    if let Value::Opaque(opaque) = &mut entry.value {
        // The command was logged, so the key existed and the conditions held, whatever its previous expiry was.
        holds |= opaque.may_be_new;
        *opaque = Opaque::new(opaque.kind);
    }
    if holds {
        entry.expiry = new;
    }
    Ok(())
}

fn rename(
    keyspace: &mut Keyspace,
    from: &Word,
    to: &Word,
    database: u64,
    replaces: bool,
) -> Result<(), Failure> {
    let to = to.to_vec()?;
    if replaces || !is_taken(keyspace.database(database), &to) {
        let entry = keyspace.current().remove(&from.to_vec()?);
        let entry = entry.ok_or(Failure::Rejected("the input does not contain its key"))?;
        keyspace.database(database).insert(to, entry);
    }
    Ok(())
}

fn copy(keyspace: &mut Keyspace, from: &Word, to: &Word, mut options: &[Word]) -> Result<(), Failure> {
    let mut database = keyspace.selected;
    let mut replaces = false;
    loop {
        options = match options {
            [] => break,
            [option, rest @ ..] if option.is("REPLACE") => {
                replaces = true;
                rest
            }
            [option, number, rest @ ..] if option.is("DB") => {
                database = unsigned(number)?;
                rest
            }
            _ => return Err(Failure::Unsupported),
        };
    }
    let source = keyspace.current().get_mut(&from.to_vec()?).ok_or(Failure::MissingKey)?;
    let value = match &mut source.value {
        Value::String(text) => Value::String(text.share()),
        Value::Hash(hash) => Value::Hash(hash.share().into()),
        Value::List(list) => Value::List(list.iter_mut().map(Text::share).collect()),
        Value::Unknown(description) => Value::Unknown(description),
        Value::Opaque(opaque) => Value::Opaque(*opaque),
    };
    let entry = Entry { value, expiry: source.expiry };
    let to = to.to_vec()?;
    if replaces || !is_taken(keyspace.database(database), &to) {
        keyspace.database(database).insert(to, entry);
    }
    Ok(())
}

fn restore(
    keyspace: &mut Keyspace,
    key: &Word,
    time: &Word,
    payload: &Word,
    options: &[Word],
) -> Result<(), Failure> {
    let has = |keyword| options.iter().any(|option| option.is(keyword));
    let key = key.to_vec()?;
    if !has("REPLACE") && is_taken(keyspace.current(), &key) {
        return Err(Failure::Rejected("the key already exists"));
    }
    let expiry = match integer(time)? {
        0 => None,
        _ => Some(expiry(if has("ABSTTL") { "PXAT" } else { "PX" }, time)?),
    };
    keyspace.insert(key, Entry { value: read_dump(payload.extent.clone())?, expiry });
    Ok(())
}

fn swap(keyspace: &mut Keyspace, first: &Word, second: &Word) -> Result<(), Failure> {
    let (first, second) = (unsigned(first)?, unsigned(second)?);
    if first != second {
        let keys = std::mem::take(keyspace.database(first));
        let others = std::mem::replace(keyspace.database(second), keys);
        *keyspace.database(first) = others;
    }
    Ok(())
}
