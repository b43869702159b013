//! `dht import`: a snapshot of Redis or the requests of a file go to a server, many at once. What the server refuses is
//! told, and the rest goes on; a file that is none, or is cut, is told with the byte, and what stood before it is done.
//!
//! The one hard thing is that nothing may land in another database than its own: while the server refuses to select
//! one, its keys are left out.

use super::expired::Expired;
use super::rdb::{Item, MAGIC, SnapshotReader, TOO_LONG};
use super::talk::{DEFAULT, Talk, now, refusal};
use crate::dht::client::connection::read_more;
use clap::Args;
use dht::export::{Outcome, Reader, Reply, requests, write_set};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::PathBuf;

/// Requests, and about how many bytes of them, that are under way at once.
const AHEAD: usize = 256;
const AHEAD_BYTES: usize = 256 * 1024;

/// Refusals that are told one by one.
const SHOWN: u64 = 10;

/// What is typed about it.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// A Redis snapshot (dump.rdb), from which only strings are imported, or RESP commands, such as the output of `dht
    /// export` or a Redis append-only file; - for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// HOST or HOST:PORT of the server
    #[arg(long, value_name = "HOST", default_value = DEFAULT)]
    to: String,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
}

/// Carries all of them out; a sentence on standard error says what came of it.
///
/// # Errors
/// Status 5, with a sentence, for a file that cannot be read, a server that is gone, and what was refused or left out.
pub fn run(asked: &Options) -> Result<(), ExitError> {
    let file: Box<dyn Read> = match asked.file.as_str() {
        "-" => Box::new(io::stdin().lock()),
        path => {
            let wrong = |error: io::Error| ExitError::unreadable(format!("cannot read {path}: {error}"));
            Box::new(File::open(path).map_err(wrong)?)
        }
    };
    let mut talk = Talk::open(&asked.to, asked.auth_file.as_deref())?;
    let value_max = talk.ask(&[b"CONFIG", b"GET", b"proto-max-bulk-len"], value_max)?;
    let mut import = Import {
        name: &asked.file,
        expired: Expired::new(now()),
        talk,
        value_max,
        batch: Vec::new(),
        waiting: 0,
        done: 0,
        refused: 0,
        database: b"0".to_vec(),
        unselected: None,
        left_out: BTreeMap::new(),
    };
    let all = import.all(file);
    let removed = import.expired.remove(&mut import.talk);
    all.and(removed)?;
    import.verdict()
}

/// What the server takes. A longer value would cost the connection.
fn value_max(reply: Reply<'_>) -> usize {
    let Reply::Array(both) = reply else { return usize::MAX };
    let Some(Reply::Bulk(digits)) = both.iter().nth(1) else { return usize::MAX };
    str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).unwrap_or(usize::MAX)
}

struct Import<'a> {
    /// The file's.
    name: &'a str,
    talk: Talk,
    value_max: usize,
    /// Whole requests that were not sent, and how many they are.
    batch: Vec<u8>,
    waiting: usize,
    done: u64,
    refused: u64,
    expired: Expired,
    /// What follows is of this database.
    database: Vec<u8>,
    /// What keys are called whose database the server did not select.
    unselected: Option<String>,
    /// How many were left out, by what they are called.
    left_out: BTreeMap<String, u64>,
}

impl Import<'_> {
    /// A snapshot, or requests, or one and then the others, as an append-only file of Redis 4 to 6 has them.
    fn all(&mut self, mut file: impl Read) -> Result<(), ExitError> {
        let mut head = Vec::new();
        let read = file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut head);
        read.map_err(|error| self.unreadable(&error))?;
        let is_snapshot = head == MAGIC;
        let mut file = BufReader::new(head.chain(file));
        let at = if is_snapshot { self.snapshot(&mut file)? } else { 0 };
        self.requests(file, at)
    }

    /// Gives how many bytes it has.
    fn snapshot(&mut self, file: impl Read) -> Result<u64, ExitError> {
        let mut reader = SnapshotReader::new(file, self.value_max);
        loop {
            match reader.next() {
                Ok(Item::Database(number)) => self.select(number.to_string().as_bytes())?,
                Ok(Item::String { key, value, mut expiry }) => {
                    if expiry.is_some_and(|expiry| self.expired.has(expiry)) {
                        if !reader.is_continued {
                            continue;
                        }
                        self.expired.add(&self.database, &key);
                        expiry = Some(self.expired.later);
                    }
                    self.add(|batch| write_set(batch, &key, &value, expiry))?;
                }
                Ok(Item::LeftOut(name)) => self.leave_out(name),
                Ok(Item::End) => {
                    // Requests begin there anew.
                    self.select(b"0")?;
                    return Ok(reader.at());
                }
                Err(error) => {
                    self.send()?;
                    let (name, began, done) = (self.name, reader.began, self.done);
                    return Err(match error.kind() {
                        ErrorKind::UnexpectedEof => self.cut("key", began),
                        ErrorKind::InvalidData => ExitError::unreadable(format!(
                            "{name} cannot be read at byte {began}: {error}; {done} keys before it were imported"
                        )),
                        _ => self.unreadable(&error),
                    });
                }
            }
        }
    }

    /// The first of these bytes is the file's at `at`.
    fn requests(&mut self, mut file: impl Read, mut at: u64) -> Result<(), ExitError> {
        let (mut bytes, mut reader) = (Vec::new(), requests());
        loop {
            let used = self.some(&bytes, at, &mut reader)?;
            bytes.drain(..used);
            at += used as u64;
            match read_more(&mut file, 1 << 20, &mut bytes) {
                Ok(0) if bytes.is_empty() => return self.send(),
                Ok(0) => {
                    self.send()?;
                    return Err(self.cut("request", at));
                }
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.unreadable(&error)),
            }
        }
    }

    /// Carries out the whole requests at the front of these bytes; how many bytes they are.
    fn some(&mut self, bytes: &[u8], at: u64, reader: &mut Reader) -> Result<usize, ExitError> {
        let mut used_up = 0;
        loop {
            let rest = &bytes[used_up..];
            let outcome = if rest.is_empty() { Outcome::Partial { need: 1 } } else { reader.next(rest) };
            match outcome {
                Outcome::Partial { .. } => return Ok(used_up),
                // A line of words is a request too, but no file of ours has one: this is some other file.
                Outcome::Done { used, value } if rest[0] == b'*' => {
                    let name = value.get(0).unwrap_or_default().to_ascii_uppercase();
                    match &*name {
                        b"SELECT" if value.len() == 2 => self.select(&value[1])?,
                        // All requests between them are to happen at one moment, which an import is not. A server
                        // without transactions would refuse them all.
                        b"" | b"MULTI" | b"EXEC" => {}
                        _ if value.arguments(1).any(|word| word.len() > self.value_max) => {
                            self.leave_out(TOO_LONG)
                        }
                        _ => {
                            let put_off = self.expired.put_off(&self.database, &value);
                            let request = put_off.as_deref().unwrap_or(&rest[..used]);
                            self.add(|batch| batch.extend_from_slice(request))?;
                        }
                    }
                    used_up += used;
                }
                Outcome::Done { .. } | Outcome::Fault(_) => {
                    self.send()?;
                    return Err(ExitError::unreadable(format!(
                        "{} is no file of requests at byte {}: export writes such; {} keys before it were imported",
                        self.name,
                        at + used_up as u64,
                        self.done
                    )));
                }
            }
        }
    }

    /// What follows is of that database.
    fn select(&mut self, database: &[u8]) -> Result<(), ExitError> {
        self.send()?;
        self.database = database.to_vec();
        let refused = self.talk.ask(&[b"SELECT", database], refusal)?;
        self.unselected = refused.map(|why| format!("keys of database {} ({why})", database.escape_ascii()));
        Ok(())
    }

    fn leave_out(&mut self, name: &str) {
        let name = self.unselected.as_deref().unwrap_or(name);
        *self.left_out.entry(name.to_owned()).or_default() += 1;
    }

    /// Adds a request to those that are sent next, if its database is selected.
    fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), ExitError> {
        if let Some(name) = self.unselected.clone() {
            self.leave_out(&name);
            return Ok(());
        }
        write(&mut self.batch);
        self.waiting += 1;
        if self.waiting >= AHEAD || self.batch.len() >= AHEAD_BYTES { self.send() } else { Ok(()) }
    }

    fn send(&mut self) -> Result<(), ExitError> {
        self.talk.send(&self.batch)?;
        self.batch.clear();
        for _ in 0..std::mem::take(&mut self.waiting) {
            match self.talk.hear(refusal)? {
                None => self.done += 1,
                Some(why) => {
                    self.refused += 1;
                    if self.refused <= SHOWN {
                        eprintln!("request {} was refused: {why}", self.done + self.refused);
                    }
                }
            }
        }
        Ok(())
    }

    fn verdict(&self) -> Result<(), ExitError> {
        let mut sentence = format!("imported {} keys", self.done);
        if !self.left_out.is_empty() {
            let counted: Vec<String> =
                self.left_out.iter().map(|(name, count)| format!("{count} {name}")).collect();
            sentence += &format!(", and left out {}", counted.join(", "));
        }
        if self.refused > 0 {
            sentence += &format!("; the server refused {}", self.refused);
        }
        if self.left_out.is_empty() && self.refused == 0 {
            eprintln!("{sentence}");
            return Ok(());
        }
        Err(ExitError::unreadable(sentence))
    }

    fn cut(&self, what: &str, at: u64) -> ExitError {
        ExitError::unreadable(format!(
            "{} ends in the middle of the {what} that begins at byte {at}: it is cut; {} keys before it were imported",
            self.name, self.done
        ))
    }

    fn unreadable(&self, error: &io::Error) -> ExitError {
        ExitError::unreadable(format!("cannot read {}: {error}", self.name))
    }
}
