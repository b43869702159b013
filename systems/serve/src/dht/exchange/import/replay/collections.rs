//! Replays the commands of the types that dht does not have, as far as they create, replace or delete keys.
//!
//! This matters for two reasons. Every such key must be reported, and a string that one of them has replaced must not be
//! imported.

use super::keyspace::{Failure, Keyspace, WRONG_TYPE, is_taken};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::record::{Collection, Entry, Kind, Value};

/// What a command does to the keys among its arguments.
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
        "SORT" => (Kind::List, StoreOption(1)),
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
        Effect::Add(index) => add(keyspace, key(index)?, kind),
        Effect::Remove => remove(keyspace, &key(0)?),
        Effect::Move => remove(keyspace, &key(0)?).and_then(|()| add(keyspace, key(1)?, kind)),
        Effect::Store => key(0).map(|key| store(keyspace, key, kind)),
        Effect::StoreOption(first) => match find_destination(arguments, first) {
            Some(index) => key(index).map(|key| store(keyspace, key, kind)),
            None => Ok(()),
        },
    };
    Some(apply())
}

/// Applies a command whose effect on its first argument is unknown.
pub(super) fn apply_module_command(keyspace: &mut Keyspace, key: &Word) -> Result<(), Failure> {
    let name = key.to_vec()?;
    match keyspace.current().get_mut(&name) {
        Some(Entry { value: Value::Collection(collection), .. }) => {
            collection.may_be_new |= collection.may_be_empty;
            collection.may_be_empty = true;
        }
        Some(_) => keyspace.mark_unknown(key, "strings that a module may have changed")?,
        None => store(keyspace, name, Kind::Module),
    }
    Ok(())
}

fn add(keyspace: &mut Keyspace, key: Vec<u8>, kind: Kind) -> Result<(), Failure> {
    if let Some(Entry { value: Value::Collection(collection), .. }) = keyspace.current().get_mut(&key)
        && collection.kind == kind
    {
        collection.may_be_new |= std::mem::take(&mut collection.may_be_empty);
    } else if is_taken(keyspace.current(), &key) {
        return Err(WRONG_TYPE);
    } else {
        keyspace.insert(key, Entry { value: Value::Collection(Collection::new(kind)), expiry: None });
    }
    Ok(())
}

fn remove(keyspace: &mut Keyspace, key: &[u8]) -> Result<(), Failure> {
    let entry = keyspace.current().get_mut(key).ok_or(Failure::MissingKey)?;
    let Value::Collection(collection) = &mut entry.value else { return Err(WRONG_TYPE) };
    collection.may_be_empty = true;
    Ok(())
}

fn store(keyspace: &mut Keyspace, key: Vec<u8>, kind: Kind) {
    let value = Value::Collection(Collection { may_be_empty: true, ..Collection::new(kind) });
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
        // The pattern after BY or GET could itself be the word STORE.
        index += if stores || option.is("BY") || option.is("GET") { 2 } else { 1 };
    }
    destination
}
