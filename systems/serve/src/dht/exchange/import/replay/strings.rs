//! Replays the commands that write strings.

use super::keyspace::{Failure, Keyspace, check_length, empty, expiry, integer, is_taken, sum, unsigned};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::record::{Entry, Value};
use crate::dht::exchange::import::text::Text;
use std::io::{self, BufReader, Read as _};

/// Executes a command, or returns `None` if it is not of this family.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let if_free = SetOptions { condition: Condition::Free, ..SetOptions::default() };
    Some(match (name, arguments) {
        ("SET", [_, _, options @ ..]) => {
            SetOptions::parse(options).and_then(|options| set(keyspace, &arguments[..2], options))
        }
        ("GETSET", [_, _]) | ("MSET", _) => set(keyspace, arguments, SetOptions::default()),
        ("SETNX", [_, _]) | ("MSETNX", _) => set(keyspace, arguments, if_free),
        ("MSETEX", [count, rest @ ..]) => msetex(keyspace, count, rest),
        ("SETEX", [key, time, value]) => setex(keyspace, key, value, expiry("EX", time)),
        ("PSETEX", [key, time, value]) => setex(keyspace, key, value, expiry("PX", time)),
        ("APPEND", [key, value]) => write(keyspace, key, None, value),
        ("SETRANGE", [_, _, value]) if value.extent.len() == 0 => Ok(()),
        ("SETRANGE", [key, offset, value]) => {
            unsigned(offset).and_then(|offset| write(keyspace, key, Some(offset), value))
        }
        ("INCR", [key]) => add(keyspace, key, 1),
        ("DECR", [key]) => add(keyspace, key, -1),
        ("INCRBY", [key, amount]) => integer(amount).and_then(|amount| add(keyspace, key, amount.into())),
        ("DECRBY", [key, amount]) => {
            integer(amount).and_then(|amount| add(keyspace, key, -i128::from(amount)))
        }
        // Redis logs the result as a SET instead, because the rounding depends on the platform.
        ("INCRBYFLOAT", [key, _]) => keyspace.mark_unknown(key, "strings changed by INCRBYFLOAT"),
        ("PFADD" | "PFMERGE", [key, ..]) | ("PFDEBUG", [_, key]) => {
            keyspace.mark_unknown(key, "HyperLogLogs")
        }
        _ => return None,
    })
}

#[derive(Clone, Copy, Default)]
enum Condition<'a> {
    #[default]
    Always,
    Free,
    Exists,
    Equal(&'a Word),
    NotEqual(&'a Word),
}

#[derive(Clone, Copy, Default)]
struct SetOptions<'a> {
    condition: Condition<'a>,
    expiry: Option<i64>,
    keeps_expiry: bool,
}

impl<'a> SetOptions<'a> {
    fn parse(words: &'a [Word]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut argument = || words.next().ok_or(Failure::Unsupported);
            match &*word.keyword() {
                "GET" => {}
                "NX" => options.condition = Condition::Free,
                "XX" => options.condition = Condition::Exists,
                "IFEQ" => options.condition = Condition::Equal(argument()?),
                "IFNE" => options.condition = Condition::NotEqual(argument()?),
                // Digests are not computed. The comparison succeeded, or Redis would not have logged the command.
                "IFDEQ" => options.condition = argument().map(|_| Condition::Exists)?,
                "IFDNE" => options.condition = argument().map(|_| Condition::Always)?,
                "KEEPTTL" => options.keeps_expiry = true,
                unit => options.expiry = Some(expiry(unit, argument()?)?),
            }
        }
        Ok(options)
    }
}

/// Sets all key-value pairs if the condition holds for every key, and otherwise none.
fn set(keyspace: &mut Keyspace, pairs: &[Word], options: SetOptions<'_>) -> Result<(), Failure> {
    let (pairs @ [_, ..], []) = pairs.as_chunks::<2>() else { return Err(Failure::Unsupported) };
    for [key, _] in pairs {
        if !holds(keyspace, key, options.condition)? {
            return Ok(());
        }
    }
    for [key, value] in pairs {
        let key = key.to_vec()?;
        let mut entry = Entry { value: Value::String(value.text()), expiry: options.expiry };
        if options.keeps_expiry
            && let Some(old) = keyspace.current().get(&key)
        {
            match old.value {
                Value::Opaque(it) if old.expiry.is_some() && (it.may_be_empty || it.may_be_new) => {
                    entry.value = Value::Unknown(UNKNOWN_EXPIRY);
                }
                Value::Unknown(UNKNOWN_EXPIRY) => entry.value = Value::Unknown(UNKNOWN_EXPIRY),
                _ => entry.expiry = old.expiry,
            }
        }
        keyspace.insert(key, entry);
    }
    Ok(())
}

/// A string keeps the expiry of the collection that it replaces only if that collection still existed.
const UNKNOWN_EXPIRY: &str = "strings whose expiry is unknown";

fn holds(keyspace: &mut Keyspace, key: &Word, condition: Condition<'_>) -> Result<bool, Failure> {
    Ok(match condition {
        Condition::Always => true,
        Condition::Free => !is_taken(keyspace.current(), &key.to_vec()?),
        Condition::Exists | Condition::Equal(_) if !keyspace.current().contains_key(&key.to_vec()?) => {
            return Err(Failure::MissingKey);
        }
        Condition::Exists => true,
        Condition::Equal(other) => compare(keyspace, key, other)? != Some(false),
        Condition::NotEqual(other) => compare(keyspace, key, other)? != Some(true),
    })
}

/// Returns whether a key's value equals `other`, or `None` if the key has no known value.
fn compare(keyspace: &mut Keyspace, key: &Word, other: &Word) -> Result<Option<bool>, Failure> {
    let (Some(Entry { value: Value::String(text), .. }), scratch) = keyspace.string(&key.to_vec()?)? else {
        return Ok(None);
    };
    if text.len() != other.extent.len() {
        return Ok(Some(false));
    }
    let bytes = |extent| BufReader::new(extent).bytes();
    for (left, right) in bytes(scratch.view(text)?).zip(bytes(other.extent.clone())) {
        if left? != right? {
            return Ok(Some(false));
        }
    }
    Ok(Some(true))
}

fn msetex(keyspace: &mut Keyspace, count: &Word, rest: &[Word]) -> Result<(), Failure> {
    let (pairs, options) =
        rest.split_at_checked(2 * unsigned(count)? as usize).ok_or(Failure::Unsupported)?;
    set(keyspace, pairs, SetOptions::parse(options)?)
}

fn setex(
    keyspace: &mut Keyspace,
    key: &Word,
    value: &Word,
    expiry: Result<i64, Failure>,
) -> Result<(), Failure> {
    keyspace.insert(key.to_vec()?, Entry { value: Value::String(value.text()), expiry: Some(expiry?) });
    Ok(())
}

/// Writes `value` at `offset`, or at the end of the string if there is no offset.
fn write(keyspace: &mut Keyspace, key: &Word, offset: Option<u64>, value: &Word) -> Result<(), Failure> {
    keyspace.modify(key, empty(key), |text, scratch| {
        let offset = offset.unwrap_or_else(|| text.len());
        let length = value.extent.len();
        let whole = scratch.edit(text, check_length(offset + length)?)?;
        io::copy(&mut value.extent.clone(), &mut whole.slice(offset, length))?;
        Ok(())
    })
}

fn add(keyspace: &mut Keyspace, key: &Word, amount: i128) -> Result<(), Failure> {
    keyspace.modify(key, Text::Integer(0), |text, _| {
        *text = sum(text, amount)?;
        Ok(())
    })
}
