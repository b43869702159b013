//! The model's commands on keys of any type.

use super::{Data, Outcome, Value, integer, unknown};
use crate::resp::Reply;

pub(super) const COMMANDS: &[&[u8]] = &[
    b"DEL",
    b"UNLINK",
    b"EXISTS",
    b"TOUCH",
    b"TYPE",
    b"PEXPIREAT",
    b"PEXPIRETIME",
    b"PERSIST",
    b"RENAME",
    b"RENAMENX",
    b"COPY",
    b"MOVE",
];

const SAME_OBJECT: &str = "ERR source and destination objects are the same";

pub(super) fn execute(data: &mut Data, selected: usize, words: &[&[u8]]) -> Outcome {
    let database = &mut data[selected];
    Ok(match *words {
        [b"DEL" | b"UNLINK", ref keys @ ..] => {
            Reply::count(keys.iter().filter(|key| database.remove(key)).count())
        }
        [b"EXISTS" | b"TOUCH", ref keys @ ..] => {
            Reply::count(keys.iter().filter(|key| database.get(key).is_some()).count())
        }
        [b"TYPE", key] => {
            let name = match database.get(key).map(|entry| &entry.value) {
                None => "none",
                Some(Value::String(_)) => "string",
                Some(Value::Hash(_)) => "hash",
                Some(Value::List(_)) => "list",
                Some(Value::Set(_)) => "set",
                Some(Value::SortedSet(_)) => "zset",
                Some(Value::Stream(_)) => "stream",
            };
            Reply::Status(name.into())
        }
        [b"PEXPIREAT", key, deadline] => Reply::count(database.set_deadline(key, Some(integer(deadline)))),
        [b"PEXPIRETIME", key] => {
            Reply::Integer(database.get(key).map_or(-2, |entry| entry.deadline_ms.unwrap_or(-1)))
        }
        [b"PERSIST", key] => {
            Reply::count(database.deadline_ms(key).is_some() && database.set_deadline(key, None))
        }
        [name @ (b"RENAME" | b"RENAMENX"), from, to] => {
            let entry = database.get(from).ok_or("ERR no such key")?.clone();
            if name == b"RENAMENX" && database.get(to).is_some() {
                return Ok(Reply::Integer(0));
            }
            database.remove(from);
            database.insert(to, entry);
            if name == b"RENAME" { Reply::ok() } else { Reply::Integer(1) }
        }
        [b"COPY", from, to, b"DB", target, ref options @ ..] => {
            Reply::count(copy(data, (selected, from), (integer(target) as usize, to), !options.is_empty())?)
        }
        [b"COPY", from, to, ref options @ ..] => {
            Reply::count(copy(data, (selected, from), (selected, to), !options.is_empty())?)
        }
        [b"MOVE", key, target] => {
            let is_copied = copy(data, (selected, key), (integer(target) as usize, key), false)?;
            Reply::count(is_copied && data[selected].remove(key))
        }
        _ => unknown(words),
    })
}

/// Copies the entry at `from` to `to`, each given as (database, key). Returns whether the entry was copied.
fn copy(data: &mut Data, from: (usize, &[u8]), to: (usize, &[u8]), replaces: bool) -> Outcome<bool> {
    if from == to {
        return Err(SAME_OBJECT);
    }
    let Some(entry) = data[from.0].get(from.1).cloned() else { return Ok(false) };
    let is_allowed = replaces || data[to.0].get(to.1).is_none();
    if is_allowed {
        data[to.0].insert(to.1, entry);
    }
    Ok(is_allowed)
}
