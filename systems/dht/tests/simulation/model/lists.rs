//! The model's list commands.

use super::{Database, Outcome, Value, integer, unknown};
use crate::resp::{Bytes, Reply};

pub(super) fn execute(database: &mut Database, words: &[&[u8]]) -> Outcome {
    match *words {
        // A blocking command takes effect at a single moment while it waits. The model treats it as the non-blocking command, sent at that
        // moment.
        [b"BLMOVE", source, destination, from, to, _] => {
            execute(database, &[b"LMOVE", source, destination, from, to])
        }
        [b"BLPOP", key, _] => Ok(match execute(database, &[b"LPOP", key])? {
            Reply::Nil => Reply::NilArray,
            element => Reply::Array(vec![Reply::Bulk(Bytes::new(key)), element]),
        }),
        [b"LMOVE", source, destination, from, to] => {
            let mut list = database.list(source)?;
            let Some(element) = pop(&mut list, from, 1).pop() else { return Ok(Reply::Nil) };
            if source != destination {
                let rest = std::mem::replace(&mut list, database.list(destination)?);
                database.update(source, Value::List(rest));
            }
            push(&mut list, to, &element);
            database.update(destination, Value::List(list));
            Ok(Reply::Bulk(element))
        }
        [b"LMPOP", _, ref keys @ .., end, b"COUNT", count] => {
            for key in keys {
                let mut list = database.list(key)?;
                if !list.is_empty() {
                    let elements = pop(&mut list, end, integer(count));
                    database.update(key, Value::List(list));
                    return Ok(Reply::Array(vec![Reply::Bulk(Bytes::new(key)), Reply::strings(elements)]));
                }
            }
            Ok(Reply::NilArray)
        }
        _ => {
            let mut list = database.list(words[1])?;
            let reply = execute_on_list(&mut list, words)?;
            database.update(words[1], Value::List(list));
            Ok(reply)
        }
    }
}

fn execute_on_list(list: &mut Vec<Bytes>, words: &[&[u8]]) -> Outcome {
    let name = words[0];
    Ok(match (name, &words[2..]) {
        (b"LPUSHX" | b"RPUSHX" | b"LINSERT", _) if list.is_empty() => Reply::Integer(0),
        (b"LPOP" | b"RPOP", [_]) if list.is_empty() => Reply::NilArray,
        (b"LSET", _) if list.is_empty() => return Err("ERR no such key"),
        (b"LPUSH" | b"RPUSH" | b"LPUSHX" | b"RPUSHX", elements) => {
            elements.iter().for_each(|element| push(list, name, element));
            Reply::count(list.len())
        }
        (b"LPOP" | b"RPOP", []) => Reply::optional(pop(list, name, 1).pop()),
        (b"LPOP" | b"RPOP", [count]) => Reply::strings(pop(list, name, integer(count))),
        (b"LLEN", []) => Reply::count(list.len()),
        (b"LINDEX", [index]) => Reply::optional(element(list, index).cloned()),
        (b"LRANGE", [start, end]) => Reply::strings(range(list, start, end)),
        (b"LSET", [index, value]) => {
            *element(list, index).ok_or("ERR index out of range")? = Bytes::new(value);
            Reply::ok()
        }
        (b"LTRIM", [start, end]) => {
            *list = range(list, start, end);
            Reply::ok()
        }
        (b"LINSERT", [side, pivot, value]) => {
            let Some(index) = list.iter().position(|element| **element == **pivot) else {
                return Ok(Reply::Integer(-1));
            };
            list.insert(index + usize::from(*side == b"AFTER"), Bytes::new(value));
            Reply::count(list.len())
        }
        (b"LREM", [count, value]) => Reply::count(remove(list, integer(count), value)),
        _ => unknown(words),
    })
}

/// `end` is a command name such as `LPUSH`, or a direction such as `LEFT`. Its first letter selects the end of the list.
fn push(list: &mut Vec<Bytes>, end: &[u8], element: &[u8]) {
    list.insert(if end[0] == b'L' { 0 } else { list.len() }, Bytes::new(element));
}

fn pop(list: &mut Vec<Bytes>, end: &[u8], count: i64) -> Vec<Bytes> {
    let count = list.len().min(count as usize);
    if end[0] == b'L' {
        list.drain(..count).collect()
    } else {
        list.drain(list.len() - count..).rev().collect()
    }
}

/// Converts an index that may count from the end.
fn resolve<T>(list: &[T], index: &[u8]) -> i64 {
    let index = integer(index);
    if index < 0 { index + list.len() as i64 } else { index }
}

fn element<'a>(list: &'a mut [Bytes], index: &[u8]) -> Option<&'a mut Bytes> {
    let index = usize::try_from(resolve(list, index)).ok()?;
    list.get_mut(index)
}

pub(super) fn range<T: Clone>(list: &[T], start: &[u8], end: &[u8]) -> Vec<T> {
    let range = resolve(list, start)..=resolve(list, end);
    (0..).zip(list).filter(|(index, _)| range.contains(index)).map(|(_, element)| element.clone()).collect()
}

/// Removes elements as `LREM` does, and returns their number.
fn remove(list: &mut Vec<Bytes>, count: i64, value: &[u8]) -> usize {
    let mut removed = 0;
    while count == 0 || removed < count.unsigned_abs() as usize {
        let is_equal = |element: &Bytes| **element == *value;
        let found = if count < 0 { list.iter().rposition(is_equal) } else { list.iter().position(is_equal) };
        let Some(index) = found else { break };
        list.remove(index);
        removed += 1;
    }
    removed
}
