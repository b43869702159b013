//! Sends keys to the server as pipelined `SET` commands, and reports those that it cannot hold.
//!
//! No key may land in a database other than its own, so the keys of a database that the server refuses to select are
//! left out.

use super::record::{Entry, Record, Value};
use super::report::{Report, shorten};
use super::text::Text;
use crate::dht::exchange::connection::{Connection, error_text, now};
use dht::export::Reply;
use reactor::ExitError;
use std::io::{self, Write};

/// The most commands that are sent before their replies are read.
const PIPELINE_MAX: usize = 256;

pub(super) struct Target {
    server: Connection,
    report: Report,
    /// The server closes the connection at a longer key or value.
    length_max: u64,
    evicted_before: u64,
    now_ms: i64,
    /// The database of the following keys, and the one that the server was last asked to select.
    database: u64,
    selected: u64,
    /// The description of the keys of `selected`, if the server refused to select it.
    unavailable: Option<String>,
    /// The shortened keys of the commands whose replies have not been read.
    pending: Vec<Vec<u8>>,
}

impl Target {
    pub(super) fn new(mut server: Connection, report: Report) -> Result<Self, ExitError> {
        let length_max = server.call(&[b"CONFIG", b"GET", b"proto-max-bulk-len"], config_number)?;
        Ok(Self {
            evicted_before: evicted_keys(&mut server)?,
            server,
            report,
            length_max: length_max.unwrap_or(u64::MAX),
            now_ms: now().millis() as i64,
            database: 0,
            selected: 0,
            unavailable: None,
            pending: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, record: Record) -> Result<(), ExitError> {
        match record {
            Record::Select(database) => self.database = database,
            Record::Key(key, entry) => self.add_key(&key, entry)?,
            Record::Library(name) => self.report.leave_out(&name, "function libraries"),
            Record::Note(note) => self.report.note(note),
            Record::Nothing => {}
            Record::Command(_) => {
                return Err(ExitError::unreadable("the input changed after it was verified"));
            }
        }
        Ok(())
    }

    /// Waits for the remaining replies and reports the result. `sent` is the result of adding all records.
    pub(super) fn finish(mut self, sent: Result<(), ExitError>) -> Result<(), ExitError> {
        match sent.and_then(|()| self.receive_replies()).and_then(|()| evicted_keys(&mut self.server)) {
            Ok(evicted) => {
                self.report.evicted = evicted.saturating_sub(self.evicted_before);
                self.report.finish()
            }
            Err(error) => Err(ExitError::unreadable(format!(
                "{}; the import stopped after {} keys, and can be repeated",
                error.sentence, self.report.imported
            ))),
        }
    }

    fn add_key(&mut self, key: &[u8], entry: Entry) -> Result<(), ExitError> {
        let may_be_new = matches!(entry.value, Value::Collection(collection) if collection.may_be_new);
        if entry.expiry.is_some_and(|expiry| expiry <= self.now_ms) && !may_be_new {
            self.report.expired += 1;
            return Ok(());
        }
        self.select()?;
        let description = match (&self.unavailable, entry.value) {
            (Some(description), _) => description.clone(),
            (None, Value::String(text)) if text.len().max(key.len() as u64) <= self.length_max => {
                return self.set(key, &text, entry.expiry);
            }
            (None, Value::String(_)) => "strings that are too long".to_owned(),
            (None, Value::Unknown(description)) => description.to_owned(),
            (None, Value::Collection(collection)) if collection.may_be_empty => {
                format!("{} that may be empty", collection.kind.plural())
            }
            (None, Value::Collection(collection)) => collection.kind.plural().to_owned(),
        };
        self.report.leave_out(key, &description);
        Ok(())
    }

    fn select(&mut self) -> Result<(), ExitError> {
        if self.selected != self.database {
            self.receive_replies()?;
            self.selected = self.database;
            let number = self.database.to_string();
            let error = self.server.call(&[b"SELECT", number.as_bytes()], error_text)?;
            self.unavailable = error.map(|error| format!("keys of database {number} ({error})"));
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: &Text, expiry: Option<i64>) -> Result<(), ExitError> {
        self.server.send(|socket| write_set(socket, key, value, expiry))?;
        self.pending.push(shorten(key).to_vec());
        if self.pending.len() == PIPELINE_MAX { self.receive_replies() } else { Ok(()) }
    }

    fn receive_replies(&mut self) -> Result<(), ExitError> {
        for key in std::mem::take(&mut self.pending) {
            match self.server.receive(error_text)? {
                None => self.report.imported += 1,
                Some(error) => self.report.refuse(&key, &error),
            }
        }
        Ok(())
    }
}

/// Writes a `SET` command without holding its value in memory.
fn write_set(socket: &mut dyn Write, key: &[u8], value: &Text, expiry: Option<i64>) -> io::Result<()> {
    let count = if expiry.is_some() { 5 } else { 3 };
    write!(socket, "*{count}\r\n$3\r\nSET\r\n${}\r\n", key.len())?;
    socket.write_all(key)?;
    write!(socket, "\r\n${}\r\n", value.len())?;
    value.write_to(socket)?;
    match expiry.map(|expiry| expiry.to_string()) {
        Some(digits) => write!(socket, "\r\n$4\r\nPXAT\r\n${}\r\n{digits}\r\n", digits.len()),
        None => socket.write_all(b"\r\n"),
    }
}

/// Returns the value in a reply to `CONFIG GET`, if it is a number.
fn config_number(reply: Reply<'_>) -> Option<u64> {
    let Reply::Array(pair) = reply else { return None };
    let Reply::Bulk(digits) = pair.iter().nth(1)? else { return None };
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the number of keys that the server has evicted since its start, or 0 if it does not report that.
fn evicted_keys(server: &mut Connection) -> Result<u64, ExitError> {
    let count = server.call(&[b"INFO", b"stats"], |reply| {
        let Reply::Bulk(text) = reply else { return None };
        str::from_utf8(text).ok()?.lines().find_map(|line| line.strip_prefix("evicted_keys:")?.parse().ok())
    })?;
    Ok(count.unwrap_or(0))
}
