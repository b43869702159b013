//! Replays the commands that write lists. A blocking command acts like its non-blocking form.

use super::keyspace::{Failure, Keyspace, WRONG_TYPE, integer, is_taken, unsigned};
use super::opaque::{self, is_opaque};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::elements::List;
use crate::dht::exchange::import::record::{Entry, Kind, Value};
use crate::dht::exchange::import::text::Text;
use std::io;

#[derive(Clone, Copy)]
enum End {
    Left,
    Right,
}

impl End {
    fn parse(word: &Word) -> Result<Self, Failure> {
        match &*word.keyword() {
            "LEFT" => Ok(Self::Left),
            "RIGHT" => Ok(Self::Right),
            _ => Err(Failure::Unsupported),
        }
    }

    fn push(self, list: &mut List, element: Text) {
        match self {
            Self::Left => list.push_front(element),
            Self::Right => list.push_back(element),
        }
    }

    fn pop(self, list: &mut List) -> Option<Text> {
        match self {
            Self::Left => list.pop_front(),
            Self::Right => list.pop_back(),
        }
    }
}

/// Executes a command, or returns `None` if it is not of this family or the elements of its list are unknown.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let end = if name.trim_start_matches('B').starts_with('L') { End::Left } else { End::Right };
    Some(match (name, arguments) {
        (_, [key, ..]) if is_opaque(keyspace, name, key, Kind::List) => return None,
        ("LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX", [key, elements @ ..]) if !elements.is_empty() => {
            modify(keyspace, key, !name.ends_with('X'), |list| {
                elements.iter().for_each(|word| end.push(list, word.element()));
                Ok(())
            })
        }
        ("LPOP" | "RPOP", [key]) => pop(keyspace, key, end, 1),
        ("LPOP" | "RPOP", [key, count]) => unsigned(count).and_then(|count| pop(keyspace, key, end, count)),
        ("BLPOP" | "BRPOP", [keys @ .., _]) => pop_first(keyspace, keys, end, 1),
        ("LMPOP", [count, rest @ ..]) | ("BLMPOP", [_, count, rest @ ..]) => lmpop(keyspace, count, rest),
        ("RPOPLPUSH", [from, to]) | ("BRPOPLPUSH", [from, to, _]) => {
            move_element(keyspace, from, to, End::Right, End::Left)
        }
        ("LMOVE", [from, to, source_end, end]) | ("BLMOVE", [from, to, source_end, end, _]) => {
            End::parse(source_end)
                .and_then(|source_end| move_element(keyspace, from, to, source_end, End::parse(end)?))
        }
        ("LSET", [key, index, element]) => modify(keyspace, key, false, |list| set(list, index, element)),
        ("LTRIM", [key, start, stop]) => modify(keyspace, key, false, |list| trim(list, start, stop)),
        ("LREM", [key, count, element]) => modify(keyspace, key, false, |list| remove(list, count, element)),
        ("LINSERT", [key, side, pivot, element]) if side.is("BEFORE") || side.is("AFTER") => {
            modify(keyspace, key, false, |list| {
                if let Some(&index) = find(list, 0..list.len(), pivot, 1)?.first() {
                    list.insert(index + usize::from(side.is("AFTER")), element.element());
                }
                Ok(())
            })
        }
        _ => return None,
    })
}

/// Changes a list, and deletes its key if it is empty afterwards.
fn modify<T>(
    keyspace: &mut Keyspace,
    key: &Word,
    creates: bool,
    change: impl FnOnce(&mut List) -> Result<T, Failure>,
) -> Result<T, Failure> {
    keyspace.modify_collection(key, creates.then(|| Value::List(List::new())), |value| match value {
        Value::List(list) => change(list),
        _ => Err(WRONG_TYPE),
    })
}

fn pop(keyspace: &mut Keyspace, key: &Word, end: End, count: u64) -> Result<(), Failure> {
    modify(keyspace, key, false, |list| {
        (0..count.min(list.len() as u64)).for_each(|_| drop(end.pop(list)));
        Ok(())
    })
}

/// Pops from the first key that exists.
fn pop_first(keyspace: &mut Keyspace, keys: &[Word], end: End, count: u64) -> Result<(), Failure> {
    for key in keys {
        match keyspace.current().get(&key.to_vec()?) {
            None => {}
            // Servers log the single pop instead, so the input does not show whether this key was empty.
            Some(Entry { value: Value::Opaque(_), .. }) => return Err(Failure::Unsupported),
            Some(_) => return pop(keyspace, key, end, count),
        }
    }
    Err(Failure::MissingKey)
}

fn lmpop(keyspace: &mut Keyspace, key_count: &Word, rest: &[Word]) -> Result<(), Failure> {
    let (keys, end, count) = match rest.split_at_checked(unsigned(key_count)? as usize) {
        Some((keys, [end])) => (keys, end, 1),
        Some((keys, [end, option, count])) if option.is("COUNT") => (keys, end, unsigned(count)?),
        _ => return Err(Failure::Unsupported),
    };
    pop_first(keyspace, keys, End::parse(end)?, count)
}

fn move_element(
    keyspace: &mut Keyspace,
    from: &Word,
    to: &Word,
    source_end: End,
    end: End,
) -> Result<(), Failure> {
    let destination = to.to_vec()?;
    let take = |list: &mut List| source_end.pop(list).ok_or(Failure::MissingKey);
    if from.to_vec()? == destination {
        // The key keeps its expiry even if this is its only element.
        return modify(keyspace, from, false, |list| take(list).map(|element| end.push(list, element)));
    }
    let database = &*keyspace.current();
    match database.get(&destination).map(|entry| &entry.value) {
        Some(Value::Opaque(opaque)) if opaque.kind == Kind::List => {
            modify(keyspace, from, false, take)?;
            return opaque::add(keyspace, destination, Kind::List);
        }
        Some(Value::List(_)) => {}
        _ if is_taken(database, &destination) => return Err(WRONG_TYPE),
        _ => {}
    }
    let element = modify(keyspace, from, false, take)?;
    modify(keyspace, to, true, |list| {
        end.push(list, element);
        Ok(())
    })
}

/// Converts an index that counts from the end if it is negative. The result may lie outside the list.
fn position(list: &List, index: &Word) -> Result<i64, Failure> {
    integer(index).map(|index| if index < 0 { index + list.len() as i64 } else { index })
}

fn set(list: &mut List, index: &Word, element: &Word) -> Result<(), Failure> {
    let index = usize::try_from(position(list, index)?).ok();
    let place = index.and_then(|index| list.get_mut(index));
    *place.ok_or(Failure::Rejected("the index is out of range"))? = element.element();
    Ok(())
}

fn trim(list: &mut List, start: &Word, stop: &Word) -> Result<(), Failure> {
    let start = position(list, start)?.max(0) as usize;
    list.truncate(position(list, stop)?.saturating_add(1).max(0) as usize);
    list.drain(..start.min(list.len()));
    Ok(())
}

fn remove(list: &mut List, count: &Word, element: &Word) -> Result<(), Failure> {
    let count = integer(count)?;
    let count_max = if count == 0 { u64::MAX } else { count.unsigned_abs() };
    let mut found = if count < 0 {
        find(list, (0..list.len()).rev(), element, count_max)?
    } else {
        find(list, 0..list.len(), element, count_max)?
    };
    // Queues mostly remove one element near an end, which must not cost a pass over the list.
    if let [index] = found[..] {
        list.remove(index);
    } else {
        found.sort_unstable();
        let mut indexes = 0..;
        list.retain(|_| indexes.next().is_some_and(|index| found.binary_search(&index).is_err()));
    }
    Ok(())
}

/// Returns the first `count_max` of `indexes` at which the list has `element`.
fn find(
    list: &List,
    indexes: impl Iterator<Item = usize>,
    element: &Word,
    count_max: u64,
) -> io::Result<Vec<usize>> {
    let wanted = element.to_vec()?;
    let mut found = Vec::new();
    for index in indexes {
        if found.len() as u64 == count_max {
            break;
        }
        if list[index].equals(&wanted)? {
            found.push(index);
        }
    }
    Ok(found)
}
