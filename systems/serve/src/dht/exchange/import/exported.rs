//! Converts the commands of an export into keys.
//!
//! A string is one `SET`. A hash or a list is a `DEL`, the commands that fill it, and a `PEXPIREAT` if it expires. Nothing
//! marks its end, so it is complete only when another key, a `SELECT` or the end marker follows.

use super::command::Command;
use super::cursor::invalid;
use super::elements::List;
use super::record::{Entry, Record, Value};
use std::io;

const UNEXPECTED: &str = "an export of this version cannot contain this command";

/// The key that an export is describing.
pub(super) struct ExportedKey {
    /// The position of the key's first command in its file.
    pub(super) position: u64,
    key: Vec<u8>,
    entry: Entry,
}

impl ExportedKey {
    /// Returns whether a command adds to the key before it.
    pub(super) fn is_continued_by(command: &Command) -> bool {
        matches!(&*command.name, "HSET" | "HPEXPIREAT" | "RPUSH" | "PEXPIREAT")
    }

    pub(super) fn begin(command: &Command) -> io::Result<Self> {
        let (key, value, expiry) = match (&*command.name, &*command.arguments) {
            ("SET", [key, value]) => (key, Value::String(value.text()), None),
            ("SET", [key, value, unit, at]) if unit.is("PXAT") && at.integer().is_some() => {
                (key, Value::String(value.text()), at.integer())
            }
            ("DEL", [key]) => (key, Value::List(List::new()), None),
            _ => return invalid(UNEXPECTED),
        };
        Ok(Self { position: command.position, key: key.to_vec()?, entry: Entry { value, expiry } })
    }

    /// Returns whether further commands may belong to the key.
    pub(super) fn is_collection(&self) -> bool {
        !matches!(self.entry.value, Value::String(_))
    }

    pub(super) fn add(&mut self, command: &Command) -> io::Result<()> {
        let [key, arguments @ ..] = &*command.arguments else { return invalid(UNEXPECTED) };
        if key.to_vec()? != self.key {
            return invalid("a command does not belong to the key before it");
        }
        if command.name == "HSET" && self.entry.value.is_empty_collection() {
            self.entry.value = Value::Hash(Box::default());
        }
        match (&*command.name, arguments, &mut self.entry.value) {
            ("PEXPIREAT", [at], _) if at.integer().is_some() => self.entry.expiry = at.integer(),
            ("RPUSH", elements, Value::List(list)) => list.extend(elements.iter().map(|word| word.element())),
            ("HSET", pairs, Value::Hash(hash)) if pairs.len() % 2 == 0 => {
                for [name, value] in pairs.as_chunks().0 {
                    hash.set(name.to_vec()?, value.element(), None);
                }
            }
            ("HPEXPIREAT", [at, keyword, _, names @ ..], Value::Hash(hash))
                if at.integer().is_some() && keyword.is("FIELDS") =>
            {
                for name in names {
                    let Some(field) = hash.get(&name.to_vec()?) else { return invalid(UNEXPECTED) };
                    field.expiry = at.integer();
                }
            }
            _ => return invalid(UNEXPECTED),
        }
        Ok(())
    }

    pub(super) fn into_record(self) -> Record {
        Record::of_key(self.key, self.entry)
    }
}
