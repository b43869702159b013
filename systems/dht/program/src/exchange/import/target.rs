//! Sends keys to the server in pipelines, and reports the keys that the server cannot store.
//!
//! Each collection is replaced within a transaction, so a key that the server refuses keeps its old value. A large collection
//! takes several transactions. If the server refuses any transaction after the first, the incomplete key is deleted.
//!
//! A key must never be stored in the wrong database. If the server refuses to select a database, the keys of that database are
//! therefore left out.

use super::report::{Report, shorten};
use crate::exchange::connection::{Connection, config_number, error_text};
use crate::exchange::refusal::Refusal;
use dht::import::{Loaded, LoadedKey, LoadedLibrary};
use reactor::ExitError;
use wire::resp::{Reply, write_request};

/// When this many replies are outstanding, the import reads them before it sends more keys.
const PIPELINE_MAX: usize = 1024;

/// No more requests are added to a transaction once it has this many bytes.
const BATCH_BYTES: usize = 512 * 1024;

pub(super) struct Target {
    server: Connection,
    report: Report,
    /// The maximum length of a key or value, in bytes. The server closes the connection if it receives a longer one.
    length_max: u64,
    evicted_before: u64,
    /// Whether the server accepts RESTORE for a stream, or `None` if that is not known yet.
    can_restore: Option<bool>,
    /// The requests of the transaction that is being assembled, and their number.
    batch: Vec<u8>,
    batch_requests: usize,
    /// The database that the server was last asked to select.
    selected: u64,
    /// Set if the server refused to select the database `selected`. The string is the label under which the report lists the skipped keys.
    unavailable: Option<String>,
    /// The keys whose replies have not been read yet. Each entry has the key's name, shortened for messages, and the number of replies
    /// to expect. `pending_replies` is the sum of these numbers.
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
            can_restore: None,
            batch: Vec::new(),
            batch_requests: 0,
            selected: 0,
            unavailable: None,
            pending: Vec::new(),
            pending_replies: 0,
        })
    }

    /// Adds or replaces a function library. Call this method before the first key is added. Otherwise the replies to earlier requests
    /// could still be outstanding, and this method would read one of them as its own reply.
    pub(super) fn add_library(&mut self, library: &LoadedLibrary) -> Result<(), ExitError> {
        if library.code().len() as u64 > self.length_max {
            self.report.leave_out(library.name(), "function libraries that are too long");
            return Ok(());
        }
        match self.server.call(&[b"FUNCTION", b"LOAD", b"REPLACE", library.code()], error_text)? {
            Some(error) => self.report.refuse(shorten(library.name()), &error),
            None => self.report.libraries += 1,
        }
        Ok(())
    }

    pub(super) fn add(&mut self, loaded: Loaded<'_>) -> Result<(), ExitError> {
        let Some(key) = self.report.count_if_missing(loaded) else { return Ok(()) };
        self.select(key.database)?;
        let is_short = |word: &&[u8]| word.len() as u64 <= self.length_max;
        if let Some(description) = &self.unavailable {
            self.report.leave_out(key.name(), description);
        } else if key.bytes() as u64 > self.length_max
            && !key.each_request(|words| words.iter().all(is_short))
        {
            let problem = if key.plural() == "strings" { "that are" } else { "with an element that is" };
            self.report.leave_out(key.name(), &format!("{} {problem} too long", key.plural()));
        } else if !((key.has_groups() || key.has_producers()) && self.restore(&key)?) {
            self.rebuild(&key)?;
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

    /// Sends a stream with groups or producers as one RESTORE, if the server supports that command and the payload is not too long.
    /// Returns whether the stream was sent this way.
    fn restore(&mut self, key: &LoadedKey<'_>) -> Result<bool, ExitError> {
        // A stream that is far too large is not serialized, because that would double the memory of the import.
        if self.can_restore != Some(false)
            && key.bytes() as u64 / 2 <= self.length_max
            && let payload = key.payload()
            && payload.len() as u64 <= self.length_max
        {
            let expiry = key.expiry().map_or(0, |expiry| expiry.millis()).to_string();
            let words = [b"RESTORE", key.name(), expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
            if self.can_restore.is_some() {
                self.push(&words);
                return self
                    .send_batch()
                    .and_then(|replies| self.expect_replies(key.name(), replies))
                    .map(|()| true);
            }
            self.receive_replies()?;
            let error = self.server.call(&words, error_text)?;
            // `ERR` and `NOPERM` show that the server does not accept RESTORE. Other errors, such as `MOVED`, concern only this
            // key.
            if matches!(
                error.as_deref().map(Refusal::of),
                None | Some(Refusal::General(_) | Refusal::NoPermission)
            ) {
                self.can_restore = Some(error.is_none());
            }
            if error.is_none() {
                self.report.imported += 1;
                return Ok(true);
            }
        }
        let note = "some streams were sent as commands instead of with RESTORE, which resets the idle times of their consumers";
        self.report.note(note.to_owned());
        Ok(false)
    }

    /// Sends the requests that rebuild a key. Each transaction is sent only after the previous one has succeeded, so a collection
    /// never has a gap. The expiry is set last. Otherwise the key could expire between two transactions, and the second
    /// transaction would recreate it with only some of its elements.
    fn rebuild(&mut self, key: &LoadedKey<'_>) -> Result<(), ExitError> {
        let mut parts_sent = 0;
        let mut outcome = Ok(true);
        key.each_request(|words| {
            if self.batch.len() >= BATCH_BYTES {
                outcome = self.send_part(key.name(), parts_sent);
                parts_sent += 1;
                if !matches!(outcome, Ok(true)) {
                    return false;
                }
                self.push(&[b"MULTI"]);
                self.push(&[b"EXISTS", key.name()]);
            } else if words[0] == b"DEL" {
                self.push(&[b"MULTI"]);
            }
            self.push(words);
            true
        });
        match outcome? {
            true if parts_sent == 0 => {
                if self.batch_requests > 1 {
                    self.push(&[b"EXEC"]);
                }
                self.send_batch().and_then(|replies| self.expect_replies(key.name(), replies))
            }
            true => self
                .send_part(key.name(), parts_sent)
                .map(|is_stored| self.report.imported += u64::from(is_stored)),
            false => Ok(()),
        }
    }

    /// Sends the transaction with the part `index` of a large collection, and returns whether the server stored it.
    fn send_part(&mut self, key: &[u8], index: usize) -> Result<bool, ExitError> {
        self.receive_replies()?;
        self.push(&[b"EXEC"]);
        let replies = self.send_batch()?;
        let Outcome { mut error, was_missing } = self.receive_outcome(replies)?;
        // If earlier parts were sent but the key did not exist when this part arrived, the server may have evicted the key. There is also a
        // harmless explanation: the key is a hash, and the server deleted it because all fields sent so far had expired. So report an error
        // only if the server has evicted keys during the import.
        if index > 0 && was_missing && evicted_keys(&mut self.server)? > self.evicted_before {
            error.get_or_insert_with(|| "it was evicted before all its parts were sent".to_owned());
        }
        let Some(error) = error else { return Ok(true) };
        if index > 0 {
            self.server.call(&[b"DEL", key], |_| ())?;
        }
        self.report.refuse(shorten(key), &error);
        Ok(false)
    }

    fn push(&mut self, words: &[&[u8]]) {
        write_request(&mut self.batch, words);
        self.batch_requests += 1;
    }

    /// Queues the assembled requests for sending, and returns their number.
    fn send_batch(&mut self) -> Result<usize, ExitError> {
        self.server.send(|socket| socket.write_all(&self.batch))?;
        self.batch.clear();
        Ok(std::mem::take(&mut self.batch_requests))
    }

    fn select(&mut self, database: u64) -> Result<(), ExitError> {
        if self.selected != database {
            self.receive_replies()?;
            self.selected = database;
            let number = database.to_string();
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

/// The result of a single request or a transaction.
#[derive(Default)]
struct Outcome {
    /// The first error among the replies, or within the reply to `EXEC`.
    error: Option<String>,
    /// Whether the key did not exist before the transaction.
    was_missing: bool,
}

/// Returns the number of keys that the server has evicted since its start, or 0 if it does not report that.
fn evicted_keys(server: &mut Connection) -> Result<u64, ExitError> {
    let count = server.call(&[b"INFO", b"stats"], |reply| {
        let Reply::Bulk(text) = reply else { return None };
        str::from_utf8(text).ok()?.lines().find_map(|line| line.strip_prefix("evicted_keys:")?.parse().ok())
    })?;
    Ok(count.unwrap_or(0))
}
