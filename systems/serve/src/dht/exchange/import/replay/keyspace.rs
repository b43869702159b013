//! The keys during a replay. Their names are in memory, and their strings are on disk.
//!
//! The elements of an opaque collection are not tracked, so the replay may not know whether its key still exists. Later
//! commands settle the question, because Redis logs only commands that succeeded: if a logged command requires the key to be
//! absent, the key was absent.

use crate::dht::exchange::connection::now;
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::record::{Entry, Record, Value};
use crate::dht::exchange::import::text::{Scratch, Text};
use std::collections::BTreeMap;
use std::io;

/// The longest string that a command may produce, in bytes. Redis allows an eighth of this by default.
const STRING_MAX: u64 = 4 << 30;

pub(super) const WRONG_TYPE: Failure = Failure::Rejected("the key holds another type");

/// Why a command had no effect.
#[derive(Debug)]
pub(super) enum Failure {
    /// Redis would reply with an error and continue.
    Rejected(&'static str),
    /// The command needs a key that does not exist. Redis hardly ever logs such a command, so the input may
    /// have been written for a server that already has keys.
    MissingKey,
    Unsupported,
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(super) type Database = BTreeMap<Vec<u8>, Entry>;

#[derive(Default)]
pub(super) struct Keyspace {
    pub(super) databases: BTreeMap<u64, Database>,
    pub(super) selected: u64,
    pub(super) scratch: Scratch,
    /// The collection that was emptied last. Valkey logs its deletion too, if its last field expired.
    pub(super) last_emptied: Option<Vec<u8>>,
}

impl Keyspace {
    pub(super) fn database(&mut self, number: u64) -> &mut Database {
        self.databases.entry(number).or_default()
    }

    pub(super) fn current(&mut self) -> &mut Database {
        self.database(self.selected)
    }

    pub(super) fn insert(&mut self, key: Vec<u8>, entry: Entry) {
        self.current().insert(key, entry);
    }

    /// Returns the entry of a string, or `None` if the key does not exist.
    pub(super) fn string(&mut self, key: &[u8]) -> Result<(Option<&mut Entry>, &mut Scratch), Failure> {
        let entry = self.databases.entry(self.selected).or_default().get_mut(key);
        match entry {
            Some(Entry { value: Value::Opaque(opaque), .. }) if !opaque.may_be_empty => Err(WRONG_TYPE),
            Some(Entry { value: Value::Opaque(_), .. }) => Ok((None, &mut self.scratch)),
            Some(Entry { value: Value::Hash(_) | Value::List(_), .. }) => Err(WRONG_TYPE),
            entry => Ok((entry, &mut self.scratch)),
        }
    }

    /// Modifies a string and keeps its expiry. If the key does not exist, the string starts as `initial`. A string whose
    /// content is unknown remains so.
    pub(super) fn modify(
        &mut self,
        key: &Word,
        mut initial: Text,
        change: impl FnOnce(&mut Text, &mut Scratch) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let key = key.to_vec()?;
        match self.string(&key)? {
            (Some(Entry { value: Value::String(text), .. }), scratch) => change(text, scratch),
            (Some(_), _) => Ok(()),
            (None, scratch) => {
                change(&mut initial, scratch)?;
                self.insert(key, Entry { value: Value::String(initial), expiry: None });
                Ok(())
            }
        }
    }

    /// Changes a hash or a list, and deletes the key if it is empty afterwards. A missing key starts as `initial`.
    pub(super) fn modify_collection<T>(
        &mut self,
        key: &Word,
        initial: Option<Value>,
        change: impl FnOnce(&mut Value) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let key = key.to_vec()?;
        let database = self.current();
        if !is_taken(database, &key) {
            database.insert(key.clone(), Entry { value: initial.ok_or(Failure::MissingKey)?, expiry: None });
        }
        let value = &mut database.get_mut(&key).expect("the key exists or was just created").value;
        let result = change(value);
        if value.is_empty_collection() {
            database.remove(&key);
            self.last_emptied = Some(key);
        }
        result
    }

    /// Records that a string's content cannot be computed.
    pub(super) fn mark_unknown(&mut self, key: &Word, description: &'static str) -> Result<(), Failure> {
        let key = key.to_vec()?;
        let expiry = self.string(&key)?.0.and_then(|entry| entry.expiry);
        self.insert(key, Entry { value: Value::Unknown(description), expiry });
        Ok(())
    }

    pub(super) fn into_records(self) -> impl Iterator<Item = Record> {
        self.databases.into_iter().flat_map(|(number, keys)| {
            let keys = keys.into_iter().map(|(key, entry)| Record::Key(key, entry));
            std::iter::once(Record::Select(number)).chain(keys)
        })
    }
}

/// Whether a key certainly exists.
pub(super) fn is_taken(database: &Database, key: &[u8]) -> bool {
    database.get(key).is_some_and(|entry| !matches!(entry.value, Value::Opaque(it) if it.may_be_empty))
}

/// Returns the empty string.
pub(super) fn empty(any_word: &Word) -> Text {
    Text::Plain(any_word.extent.slice(0, 0))
}

pub(super) fn integer(word: &Word) -> Result<i64, Failure> {
    word.integer().ok_or(Failure::Rejected("an argument is not an integer"))
}

pub(super) fn unsigned(word: &Word) -> Result<u64, Failure> {
    integer(word)?.try_into().map_err(|_| Failure::Rejected("an argument is negative"))
}

/// Adds `amount` to a value that must be an integer.
pub(super) fn sum(text: &Text, amount: i128) -> Result<Text, Failure> {
    let number = text.integer()?.ok_or(Failure::Rejected("the value is not an integer"))?;
    let sum = i64::try_from(i128::from(number) + amount);
    sum.map(Text::Integer).map_err(|_| Failure::Rejected("the result would overflow"))
}

/// Returns whether the conditions NX, XX, GT and LT allow an expiry to change from `old` to `new`.
pub(super) fn allows_expiry<'a>(
    conditions: impl IntoIterator<Item = &'a Word>,
    old: Option<i64>,
    new: Option<i64>,
) -> Result<bool, Failure> {
    let mut holds = true;
    for condition in conditions {
        holds &= match &*condition.keyword() {
            "NX" => old.is_none(),
            "XX" => old.is_some(),
            "GT" => old.is_some() && new > old,
            "LT" => old.is_none() || new < old,
            _ => return Err(Failure::Unsupported),
        };
    }
    Ok(holds)
}

pub(super) fn check_length(length: u64) -> Result<u64, Failure> {
    if length <= STRING_MAX { Ok(length) } else { Err(Failure::Rejected("the string would be too long")) }
}

/// Converts a time to milliseconds since 1970. `unit` is an option of `SET`: EX, PX, EXAT or PXAT.
pub(super) fn expiry(unit: &str, time: &Word) -> Result<i64, Failure> {
    let (unit_ms, base_ms) = match unit {
        "EX" => (1000, now().millis() as i64),
        "PX" => (1, now().millis() as i64),
        "EXAT" => (1000, 0),
        "PXAT" => (1, 0),
        _ => return Err(Failure::Unsupported),
    };
    let expiry = integer(time)?.checked_mul(unit_ms).and_then(|time_ms| time_ms.checked_add(base_ms));
    expiry.ok_or(Failure::Rejected("the expiry is out of range"))
}
