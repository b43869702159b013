//! Replays the commands that write hashes. Like keys, fields do not expire during the replay.

use super::keyspace::{
    Failure, Keyspace, WRONG_TYPE, allows_expiry, expiry, integer, is_taken, sum, unsigned,
};
use super::opaque::{self, is_opaque};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::elements::Hash;
use crate::dht::exchange::import::record::{Kind, Value};
use crate::dht::exchange::import::text::Text;

/// Executes a command, or returns `None` if it is not of this family or the fields of its hash are unknown.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let if_new = Options { fields_exist: Some(false), ..Options::default() };
    let (key, arguments) = arguments.split_first()?;
    Some(match (name, arguments) {
        _ if is_opaque(keyspace, name, key, Kind::Hash) => return None,
        ("HSET" | "HMSET", fields) => set(keyspace, key, &Options { fields, ..Options::default() }),
        ("HSETNX", fields @ [_, _]) => set(keyspace, key, &Options { fields, ..if_new }),
        ("HSETEX", words) => Options::parse(words, 2).and_then(|options| set(keyspace, key, &options)),
        ("HDEL", fields @ [_, ..]) => delete(keyspace, key, fields),
        ("HGETDEL", words) => {
            Options::parse(words, 1).and_then(|options| delete(keyspace, key, options.fields))
        }
        ("HINCRBY", [field, amount]) => add(keyspace, key, field, amount),
        // Servers log the result instead, because the rounding depends on the platform.
        ("HINCRBYFLOAT", [_, _]) => opaque::forget_elements(keyspace, key, Kind::Hash),
        ("HEXPIRE", [time, words @ ..]) => expire(keyspace, key, expiry("EX", time).map(Some), words),
        ("HPEXPIRE", [time, words @ ..]) => expire(keyspace, key, expiry("PX", time).map(Some), words),
        ("HEXPIREAT", [time, words @ ..]) => expire(keyspace, key, expiry("EXAT", time).map(Some), words),
        ("HPEXPIREAT", [time, words @ ..]) => expire(keyspace, key, expiry("PXAT", time).map(Some), words),
        ("HPERSIST", words) => expire(keyspace, key, Ok(None), words),
        ("HGETEX", words) => Options::parse(words, 1).and_then(|options| match options.expiry {
            Some(new) => expire(keyspace, key, Ok(new), words),
            None => Ok(()),
        }),
        _ => return None,
    })
}

/// The `FIELDS` block of a command, and the options that Redis accepts before or after it.
#[derive(Default)]
struct Options<'a> {
    /// Names, or names and values in turn.
    fields: &'a [Word],
    /// `Some(None)` stands for PERSIST.
    expiry: Option<Option<i64>>,
    keeps_expiry: bool,
    /// Whether all fields must exist (FXX), or none may (FNX).
    fields_exist: Option<bool>,
    /// NX, XX, GT and LT. They compare expiries, except in Valkey's HSETEX, where they concern the key.
    conditions: Vec<&'a Word>,
}

impl<'a> Options<'a> {
    fn parse(mut words: &'a [Word], words_per_field: usize) -> Result<Self, Failure> {
        let mut options = Self::default();
        while let Some(word) = words.split_off_first() {
            match &*word.keyword() {
                "NX" | "XX" | "GT" | "LT" => options.conditions.push(word),
                "FNX" => options.fields_exist = Some(false),
                "FXX" => options.fields_exist = Some(true),
                "KEEPTTL" => options.keeps_expiry = true,
                "PERSIST" => options.expiry = Some(None),
                "FIELDS" => {
                    let count = unsigned(words.split_off_first().ok_or(Failure::Unsupported)?)? as usize;
                    let fields = words.split_off(..count.saturating_mul(words_per_field));
                    options.fields = fields.ok_or(Failure::Unsupported)?;
                }
                unit => {
                    let time = words.split_off_first().ok_or(Failure::Unsupported)?;
                    options.expiry = Some(Some(expiry(unit, time)?));
                }
            }
        }
        if options.fields.is_empty() { Err(Failure::Unsupported) } else { Ok(options) }
    }
}

/// Changes a hash, and deletes its key if it is empty afterwards.
fn modify(
    keyspace: &mut Keyspace,
    key: &Word,
    creates: bool,
    change: impl FnOnce(&mut Hash) -> Result<(), Failure>,
) -> Result<(), Failure> {
    keyspace.modify_collection(key, creates.then(|| Value::Hash(Box::default())), |value| match value {
        Value::Hash(hash) => change(hash),
        _ => Err(WRONG_TYPE),
    })
}

fn set(keyspace: &mut Keyspace, key: &Word, options: &Options<'_>) -> Result<(), Failure> {
    let (pairs @ [_, ..], []) = options.fields.as_chunks::<2>() else { return Err(Failure::Unsupported) };
    for condition in &options.conditions {
        if is_taken(keyspace.current(), &key.to_vec()?) != condition.is("XX") {
            return Ok(());
        }
    }
    modify(keyspace, key, true, |hash| {
        if let Some(must_exist) = options.fields_exist {
            for [name, _] in pairs {
                if hash.get(&name.to_vec()?).is_some() != must_exist {
                    return Ok(());
                }
            }
        }
        for [name, value] in pairs {
            let name = name.to_vec()?;
            let expiry = if options.keeps_expiry {
                hash.get(&name).and_then(|field| field.expiry)
            } else {
                options.expiry.flatten()
            };
            hash.set(name, value.element(), expiry);
        }
        Ok(())
    })
}

fn delete(keyspace: &mut Keyspace, key: &Word, names: &[Word]) -> Result<(), Failure> {
    modify(keyspace, key, false, |hash| {
        for name in names {
            hash.remove(&name.to_vec()?);
        }
        Ok(())
    })
}

fn add(keyspace: &mut Keyspace, key: &Word, name: &Word, amount: &Word) -> Result<(), Failure> {
    let (name, amount) = (name.to_vec()?, integer(amount)?);
    modify(keyspace, key, true, |hash| {
        match hash.get(&name) {
            Some(field) => field.value = sum(&field.value, amount.into())?,
            None => drop(hash.set(name, Text::Integer(amount), None)),
        }
        Ok(())
    })
}

/// Sets or removes the expiry of each field of `words` that exists and meets the conditions.
fn expire(
    keyspace: &mut Keyspace,
    key: &Word,
    new: Result<Option<i64>, Failure>,
    words: &[Word],
) -> Result<(), Failure> {
    let (new, options) = (new?, Options::parse(words, 1)?);
    modify(keyspace, key, false, |hash| {
        for name in options.fields {
            if let Some(field) = hash.get(&name.to_vec()?)
                && allows_expiry(options.conditions.iter().copied(), field.expiry, new)?
            {
                field.expiry = new;
            }
        }
        Ok(())
    })
}
