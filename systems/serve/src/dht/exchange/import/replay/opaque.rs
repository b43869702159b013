//! Replays the commands on collections whose elements are not tracked, but only their effects on keys: creation, replacement
//! and deletion. Such collections are the types that dht does not have, and the rare hashes and lists whose elements cannot
//! be computed.
//!
//! This matters for two reasons. Every such key must be reported, and a value that such a key has replaced must not be imported.

use super::keyspace::{Failure, Keyspace, WRONG_TYPE, is_taken};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::record::{Entry, Kind, Opaque, Value};

/// The effect of a command on the keys among its arguments.
#[derive(Clone, Copy)]
enum Effect {
    /// Creates or changes the key at this index, and never empties it.
    Add(usize),
    /// May empty the first key.
    Remove,
    /// Moves an element from the first key to the second.
    Move,
    /// Replaces the first key, whatever its type. An empty result deletes the key.
    Store,
    /// Like `Store`, for the key after a STORE option. The options begin at this index.
    StoreOption(usize),
}

/// Classifies the commands that Redis and Valkey log. Blocking commands, for example, are logged as non-blocking ones.
fn classify(name: &str) -> Option<(Kind, Effect)> {
    use Effect::{Add, Move, Remove, Store, StoreOption};
    Some(match name {
        "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" | "LINSERT" | "LSET" => (Kind::List, Add(0)),
        "LPOP" | "RPOP" | "LREM" | "LTRIM" => (Kind::List, Remove),
        "LMOVE" | "RPOPLPUSH" | "BLMOVE" | "BRPOPLPUSH" => (Kind::List, Move),
        "SADD" => (Kind::Set, Add(0)),
        "SREM" | "SPOP" => (Kind::Set, Remove),
        "SMOVE" => (Kind::Set, Move),
        "SDIFFSTORE" | "SINTERSTORE" | "SUNIONSTORE" => (Kind::Set, Store),
        "ZADD" | "ZINCRBY" | "GEOADD" => (Kind::SortedSet, Add(0)),
        "ZREM" | "ZPOPMAX" | "ZPOPMIN" | "ZREMRANGEBYLEX" | "ZREMRANGEBYRANK" | "ZREMRANGEBYSCORE" => {
            (Kind::SortedSet, Remove)
        }
        "ZDIFFSTORE" | "ZINTERSTORE" | "ZUNIONSTORE" | "ZRANGESTORE" | "GEOSEARCHSTORE" => {
            (Kind::SortedSet, Store)
        }
        "GEORADIUS" => (Kind::SortedSet, StoreOption(5)),
        "GEORADIUSBYMEMBER" => (Kind::SortedSet, StoreOption(4)),
        "HSET" | "HMSET" | "HSETNX" | "HSETEX" | "HINCRBY" | "HINCRBYFLOAT" | "HPERSIST" => {
            (Kind::Hash, Add(0))
        }
        "HDEL" | "HGETDEL" | "HGETEX" | "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT" => {
            (Kind::Hash, Remove)
        }
        // A stream exists even when it has no entries.
        "XADD" | "XDEL" | "XDELEX" | "XTRIM" | "XSETID" | "XACK" | "XACKDEL" | "XNACK" | "XCLAIM"
        | "XAUTOCLAIM" | "XCFGSET" | "XIDMPRECORD" => (Kind::Stream, Add(0)),
        "XGROUP" => (Kind::Stream, Add(1)),
        "ARSET" | "ARMSET" | "ARINSERT" | "ARRING" | "ARSEEK" => (Kind::Array, Add(0)),
        "ARDEL" | "ARDELRANGE" => (Kind::Array, Remove),
        "VADD" | "VSETATTR" => (Kind::Module, Add(0)),
        "VREM" => (Kind::Module, Remove),
        _ => return None,
    })
}

/// Executes a command, or returns `None` if it is not of this family.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let (kind, effect) = classify(name)?;
    let key = |index: usize| Ok::<_, Failure>(arguments.get(index).ok_or(Failure::Unsupported)?.to_vec()?);
    let mut apply = || match effect {
        // A hash or list command with arguments that its own family does not understand.
        _ if matches!(kind, Kind::Hash | Kind::List) && !has_kind(keyspace, &key(0)?, kind) => {
            Err(Failure::Unsupported)
        }
        Effect::Add(index) => add(keyspace, key(index)?, kind),
        Effect::Remove => remove(keyspace, &key(0)?),
        Effect::Move => remove(keyspace, &key(0)?)
            .and_then(|()| forget_elements(keyspace, arguments.get(1).ok_or(Failure::Unsupported)?, kind)),
        Effect::Store => key(0).map(|key| store(keyspace, key, kind)),
        Effect::StoreOption(first) => match find_destination(arguments, first) {
            Some(index) => key(index).map(|key| store(keyspace, key, kind)),
            None => Ok(()),
        },
    };
    Some(apply())
}

/// Returns whether a command of the type `kind` finds an opaque collection of that type at `key`.
pub(super) fn is_opaque(keyspace: &mut Keyspace, name: &str, key: &Word, kind: Kind) -> bool {
    classify(name).is_some_and(|(family, _)| family == kind)
        && key.to_vec().is_ok_and(|key| has_kind(keyspace, &key, kind))
}

fn has_kind(keyspace: &mut Keyspace, key: &[u8], kind: Kind) -> bool {
    matches!(keyspace.current().get(key), Some(Entry { value: Value::Opaque(opaque), .. }) if opaque.kind == kind)
}

/// Adds an unknown element to a collection, which makes a hash or a list opaque.
pub(super) fn forget_elements(keyspace: &mut Keyspace, key: &Word, kind: Kind) -> Result<(), Failure> {
    let key = key.to_vec()?;
    if let Some(entry) = keyspace.current().get_mut(&key) {
        make_opaque(&mut entry.value, kind);
    }
    add(keyspace, key, kind)
}

/// Discards the elements of `value` if it is a hash or a list of this kind.
fn make_opaque(value: &mut Value, kind: Kind) {
    if let (Value::Hash(_), Kind::Hash) | (Value::List(_), Kind::List) = (&*value, kind) {
        *value = Value::Opaque(Opaque::new(kind));
    }
}

/// Applies a command whose effect on its first argument is unknown.
pub(super) fn apply_module_command(keyspace: &mut Keyspace, key: &Word) -> Result<(), Failure> {
    let name = key.to_vec()?;
    if let Some(entry) = keyspace.current().get_mut(&name) {
        make_opaque(&mut entry.value, Kind::Hash);
        make_opaque(&mut entry.value, Kind::List);
    }
    match keyspace.current().get_mut(&name) {
        Some(Entry { value: Value::Opaque(opaque), .. }) => {
            opaque.may_be_new |= opaque.may_be_empty;
            opaque.may_be_empty = true;
        }
        Some(_) => keyspace.mark_unknown(key, "strings that a module may have changed")?,
        None => store(keyspace, name, Kind::Module),
    }
    Ok(())
}

pub(super) fn add(keyspace: &mut Keyspace, key: Vec<u8>, kind: Kind) -> Result<(), Failure> {
    if let Some(Entry { value: Value::Opaque(opaque), .. }) = keyspace.current().get_mut(&key)
        && opaque.kind == kind
    {
        opaque.may_be_new |= std::mem::take(&mut opaque.may_be_empty);
    } else if is_taken(keyspace.current(), &key) {
        return Err(WRONG_TYPE);
    } else {
        keyspace.insert(key, Entry { value: Value::Opaque(Opaque::new(kind)), expiry: None });
    }
    Ok(())
}

fn remove(keyspace: &mut Keyspace, key: &[u8]) -> Result<(), Failure> {
    let entry = keyspace.current().get_mut(key).ok_or(Failure::MissingKey)?;
    let Value::Opaque(opaque) = &mut entry.value else { return Err(WRONG_TYPE) };
    opaque.may_be_empty = true;
    Ok(())
}

pub(super) fn store(keyspace: &mut Keyspace, key: Vec<u8>, kind: Kind) {
    let value = Value::Opaque(Opaque { may_be_empty: true, ..Opaque::new(kind) });
    keyspace.insert(key, Entry { value, expiry: None });
}

/// Returns the index of the key after the last STORE option.
fn find_destination(arguments: &[Word], mut index: usize) -> Option<usize> {
    let mut destination = None;
    while let Some(option) = arguments.get(index) {
        let stores = option.is("STORE") || option.is("STOREDIST");
        if stores {
            destination = Some(index + 1);
        }
        index += if stores { 2 } else { 1 };
    }
    destination
}
