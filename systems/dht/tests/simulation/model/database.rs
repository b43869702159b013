//! The keys of one database of the model. Entries are shared between copies, because the serializability check in `history` copies the
//! model at every step of its search.

use super::Outcome;
use super::streams::Stream;
use crate::resp::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database(BTreeMap<Bytes, Rc<Entry>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) deadline_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    String(Bytes),
    Hash(BTreeMap<Bytes, Field>),
    List(Vec<Bytes>),
    Set(BTreeSet<Bytes>),
    SortedSet(BTreeMap<Bytes, i64>),
    Stream(Stream),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) value: Bytes,
    pub(crate) deadline_ms: Option<i64>,
}

impl Entry {
    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
    }
}

impl Field {
    fn is_expired(&self, now_ms: i64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
    }
}

impl Database {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.keys()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Rc<Entry>> {
        self.0.get(key)
    }

    pub(crate) fn insert(&mut self, key: &[u8], entry: impl Into<Rc<Entry>>) {
        self.0.insert(Bytes::new(key), entry.into());
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.0.remove(key).is_some()
    }

    pub(super) fn deadline_ms(&self, key: &[u8]) -> Option<i64> {
        self.get(key)?.deadline_ms
    }

    /// Sets or clears a deadline, and returns whether the key exists.
    pub(super) fn set_deadline(&mut self, key: &[u8], deadline_ms: Option<i64>) -> bool {
        self.0.get_mut(key).map(|entry| Rc::make_mut(entry).deadline_ms = deadline_ms).is_some()
    }

    /// Stores a value and keeps the key's deadline. An empty collection removes the key.
    pub(super) fn update(&mut self, key: &[u8], value: Value) {
        let is_empty = match &value {
            Value::String(_) | Value::Stream(_) => false,
            Value::Set(members) => members.is_empty(),
            Value::SortedSet(scores) => scores.is_empty(),
            Value::Hash(fields) => fields.is_empty(),
            Value::List(elements) => elements.is_empty(),
        };
        if is_empty {
            self.remove(key);
        } else {
            self.insert(key, Entry { value, deadline_ms: self.deadline_ms(key) });
        }
    }

    /// Like [`update`](Self::update), but the key loses its deadline.
    pub(super) fn replace(&mut self, key: &[u8], value: Value) {
        self.remove(key);
        self.update(key, value);
    }

    pub(super) fn string(&self, key: &[u8]) -> Outcome<Option<Bytes>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::String(value)) => Ok(Some(value.clone())),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Returns a copy of a hash, which is empty if the key does not exist.
    pub(super) fn hash(&self, key: &[u8]) -> Outcome<BTreeMap<Bytes, Field>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(BTreeMap::new()),
            Some(Value::Hash(fields)) => Ok(fields.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Returns a copy of a list, which is empty if the key does not exist.
    pub(super) fn list(&self, key: &[u8]) -> Outcome<Vec<Bytes>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(Vec::new()),
            Some(Value::List(elements)) => Ok(elements.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Returns a copy of a set, which is empty if the key does not exist.
    pub(super) fn set(&self, key: &[u8]) -> Outcome<BTreeSet<Bytes>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(BTreeSet::new()),
            Some(Value::Set(members)) => Ok(members.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Returns a copy of a sorted set, which is empty if the key does not exist.
    pub(super) fn sorted_set(&self, key: &[u8]) -> Outcome<BTreeMap<Bytes, i64>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(BTreeMap::new()),
            Some(Value::SortedSet(members)) => Ok(members.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    pub(super) fn stream(&self, key: &[u8]) -> Outcome<Option<Stream>> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Stream(stream)) => Ok(Some(stream.clone())),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Removes the keys and fields whose deadline has passed.
    pub(super) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, entry| {
            if let Value::Hash(fields) = &entry.value
                && fields.values().any(|field| field.is_expired(now_ms))
            {
                let mut fields = fields.clone();
                fields.retain(|_, field| !field.is_expired(now_ms));
                if fields.is_empty() {
                    return false;
                }
                Rc::make_mut(entry).value = Value::Hash(fields);
            }
            !entry.is_expired(now_ms)
        });
    }
}
