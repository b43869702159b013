//! Sends keys to the server in pipelines, and reports the keys that the server cannot store.
//!
//! A transaction replaces a hash or a list, so a key that the server refuses keeps its old value. A large collection
//! takes several transactions. If the server refuses a later one, the incomplete key is deleted.
//!
//! No key may land in a database other than its own, so the keys of a database that the server refuses to select are
//! left out.

use super::record::{Entry, Record, Value};
use super::report::{Report, shorten};
use super::requests::{Batch, Collection, write_set};
use crate::dht::exchange::connection::{Connection, error_text, now};
use dht::export::Reply;
use reactor::ExitError;

/// The replies are read when this many are outstanding.
const PIPELINE_MAX: usize = 256;

pub(super) struct Target {
    server: Connection,
    report: Report,
    /// The maximum length of a key or value, in bytes. The server closes the connection if it receives a longer one.
    length_max: u64,
    evicted_before: u64,
    now_ms: i64,
    /// The database of the following keys, and the one that the server was last asked to select.
    database: u64,
    selected: u64,
    /// Set if the server refused to select the database `selected`. The text describes that database's keys in the report.
    unavailable: Option<String>,
    /// The keys (shortened) whose replies have not been read, each with its number of replies. `pending_replies` is the total.
    pending: Vec<(Vec<u8>, usize)>,
    pending_replies: usize,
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
            pending_replies: 0,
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

    fn add_key(&mut self, key: &[u8], Entry { value, expiry }: Entry) -> Result<(), ExitError> {
        let may_be_new = matches!(value, Value::Opaque(opaque) if opaque.may_be_new);
        if expiry.is_some_and(|expiry| expiry <= self.now_ms) && !may_be_new {
            self.report.expired += 1;
            return Ok(());
        }
        self.select()?;
        let description = match (&self.unavailable, value) {
            (Some(description), _) => description.clone(),
            (None, Value::String(text)) if text.len().max(key.len() as u64) <= self.length_max => {
                self.server.send(|socket| write_set(socket, key, &text, expiry))?;
                return self.expect_replies(key, 1);
            }
            (None, Value::String(_)) => "strings that are too long".to_owned(),
            (None, Value::Hash(hash)) => {
                return self.replace(key, &Collection::Hash(hash.into_live_fields(self.now_ms)), expiry);
            }
            (None, Value::List(list)) => return self.replace(key, &Collection::List(list.into()), expiry),
            (None, Value::Unknown(description)) => description.to_owned(),
            (None, Value::Opaque(opaque)) if opaque.may_be_empty => {
                format!("{} that may be empty", opaque.kind.plural())
            }
            (None, Value::Opaque(opaque)) => opaque.kind.plural().to_owned(),
        };
        self.report.leave_out(key, &description);
        Ok(())
    }

    fn replace(&mut self, key: &[u8], collection: &Collection, expiry: Option<i64>) -> Result<(), ExitError> {
        if collection.longest().max(key.len() as u64) > self.length_max {
            self.report.leave_out(key, &format!("{} with an element that is too long", collection.plural()));
            return Ok(());
        }
        match &*collection.batches(key, expiry) {
            [] => self.report.expired += 1,
            [batch] => {
                let replies = self.server.send(|socket| batch.write(socket))?;
                self.expect_replies(key, replies)?;
            }
            batches => self.send_in_turn(key, batches)?,
        }
        Ok(())
    }

    /// Sends each batch only after the previous one has succeeded, so a collection never has a gap.
    fn send_in_turn(&mut self, key: &[u8], batches: &[Batch<'_>]) -> Result<(), ExitError> {
        self.receive_replies()?;
        for (index, batch) in batches.iter().enumerate() {
            let replies = self.server.send(|socket| batch.write(socket))?;
            let Outcome { mut error, was_missing } = self.receive_outcome(replies)?;
            // A hash is also missing if all fields so far have expired, and then nothing is lost.
            if index > 0 && was_missing && evicted_keys(&mut self.server)? > self.evicted_before {
                error.get_or_insert_with(|| "it was evicted before all its parts were sent".to_owned());
            }
            if let Some(error) = error {
                if index > 0 {
                    self.server.call(&[b"DEL", key], |_| ())?;
                }
                self.report.refuse(shorten(key), &error);
                return Ok(());
            }
        }
        self.report.imported += 1;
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

    fn expect_replies(&mut self, key: &[u8], replies: usize) -> Result<(), ExitError> {
        self.pending.push((shorten(key).to_vec(), replies));
        self.pending_replies += replies;
        if self.pending_replies >= PIPELINE_MAX { self.receive_replies() } else { Ok(()) }
    }

    fn receive_replies(&mut self) -> Result<(), ExitError> {
        self.pending_replies = 0;
        for (key, replies) in std::mem::take(&mut self.pending) {
            match self.receive_outcome(replies)?.error {
                None => self.report.imported += 1,
                Some(error) => self.report.refuse(&key, &error),
            }
        }
        Ok(())
    }

    fn receive_outcome(&mut self, replies: usize) -> Result<Outcome, ExitError> {
        let mut outcome = Outcome::default();
        for _ in 0..replies {
            let (error, was_missing) = self.server.receive(|reply| match reply {
                Reply::Array(results) => (
                    results.iter().find_map(error_text),
                    matches!(results.iter().next(), Some(Reply::Integer(0))),
                ),
                _ => (error_text(reply), false),
            })?;
            outcome = Outcome { error: outcome.error.or(error), was_missing };
        }
        Ok(outcome)
    }
}

/// The result of a `SET` or a [`Batch`].
#[derive(Default)]
struct Outcome {
    /// The first error among the replies, or within the reply to `EXEC`.
    error: Option<String>,
    /// The key did not exist before the batch.
    was_missing: bool,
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
