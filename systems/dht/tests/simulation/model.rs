//! The reference model, which defines the expected behaviour. It is a single-threaded imitation of Redis that stores its data in sorted
//! maps and implements only the commands that `workload` generates.
//!
//! Time stands still except when a test moves the wall clock by an hour. Every expiry deadline lies halfway between two such jumps, so the
//! model knows exactly which deadlines have passed.

mod database;
mod hashes;
mod keys;
mod lists;
pub(crate) mod scripts;
mod sets;
mod sorted_sets;
mod streams;
mod strings;

use crate::resp::{Bytes, Command, Reply, Request};
pub(crate) use database::{Database, Entry, Field, Value};
use std::collections::BTreeMap;
pub(crate) use streams::{Group, Stream};

/// The databases that the workload uses.
pub(crate) const DATABASES: usize = 3;
pub(crate) const HOUR_MS: i64 = 3_600_000;

pub(crate) type Data = [Database; DATABASES];
/// A reply, or the text of an error reply.
type Outcome<T = Reply> = Result<T, &'static str>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Model {
    pub(crate) data: Data,
    now_ms: i64,
    /// Whether the server may hold expired items that it has not removed yet. The server includes such items in its counts, and their
    /// removal may abort a transaction.
    has_expired: bool,
    sessions: BTreeMap<usize, Session>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Session {
    database: usize,
    watched: Vec<(usize, Bytes)>,
    conflict: Conflict,
}

/// Whether the keys that a client watches have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Conflict {
    #[default]
    None,
    /// `EXEC` may either run or abort. This happens, for example, when a write command has a watched key as an argument but does not change
    /// it.
    Possible,
    Certain,
}

impl Model {
    pub(crate) fn new(now_ms: i64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// Executes a request of the connection `client`. If `EXEC` may either run or abort, `prefers_abort` chooses the outcome.
    pub(crate) fn execute(&mut self, client: usize, request: &Request, prefers_abort: bool) -> Reply {
        match request {
            Request::Command(command) => self.execute_command(client, command),
            Request::Transaction(commands) => match (self.unwatch(client), prefers_abort) {
                (Conflict::Certain, _) | (Conflict::Possible, true) => Reply::NilArray,
                (Conflict::None, _) | (Conflict::Possible, false) => Reply::Array(
                    commands.iter().map(|command| self.execute_command(client, command)).collect(),
                ),
            },
        }
    }

    /// Records that the server refused a request without executing it. A refused transaction still clears the client's watched keys.
    pub(crate) fn refuse(&mut self, client: usize, request: &Request) {
        if matches!(request, Request::Transaction(_)) {
            self.unwatch(client);
        }
    }

    /// Sets the time, and removes the keys and fields whose deadline has passed.
    pub(crate) fn advance_to(&mut self, now_ms: i64) {
        if now_ms == self.now_ms {
            return;
        }
        self.now_ms = now_ms;
        self.has_expired = true;
        let before = self.data.clone();
        self.data.iter_mut().for_each(|database| database.expire(now_ms));
        for session in self.sessions.values_mut() {
            for (database, key) in &session.watched {
                // As in Redis, the expiry of a field need not count as a change until the field is removed.
                let has_expired = before[*database].get(key).is_some_and(|entry| entry.is_expired(now_ms));
                session.conflict.raise(if has_expired { Conflict::Certain } else { Conflict::Possible });
            }
        }
    }

    fn unwatch(&mut self, client: usize) -> Conflict {
        let session = self.sessions.entry(client).or_default();
        session.watched.clear();
        std::mem::take(&mut session.conflict)
    }

    fn execute_command(&mut self, client: usize, command: &Command) -> Reply {
        if *command.0[0] == *b"EVAL" {
            let selected = self.sessions.entry(client).or_default().database;
            let reply = scripts::run(command, |call| self.execute_command(client, call));
            // A SELECT in a script does not affect its client.
            self.sessions.entry(client).or_default().database = selected;
            return reply;
        }
        let before = self.data.clone();
        let reply = self.dispatch(client, &command.words()).unwrap_or_else(|text| Reply::Error(text.into()));
        if !is_read_only(command) {
            // A deadline in the past removes its key or field at once.
            self.data.iter_mut().for_each(|database| database.expire(self.now_ms));
            self.record_conflicts(command, &before);
        }
        reply
    }

    fn record_conflicts(&mut self, command: &Command, before: &Data) {
        let names_all_keys = match &*command.0[0] {
            b"WATCH" | b"UNWATCH" | b"SELECT" => return,
            name => matches!(name, b"FLUSHDB" | b"FLUSHALL" | b"SWAPDB"),
        };
        // As in Redis, a change of a consumer group need not count as a change of its key.
        let is_on_group = is_among(&command.0[0], "XGROUP XREADGROUP XACK");
        for session in self.sessions.values_mut() {
            for (database, key) in &session.watched {
                if !is_on_group && before[*database].get(key) != self.data[*database].get(key) {
                    session.conflict.raise(Conflict::Certain);
                } else if names_all_keys || command.0.contains(key) {
                    session.conflict.raise(Conflict::Possible);
                }
            }
        }
    }

    fn dispatch(&mut self, client: usize, words: &[&[u8]]) -> Outcome {
        let session = self.sessions.entry(client).or_default();
        let selected = session.database;
        let database = &mut self.data[selected];
        match *words {
            [b"ECHO", text] => return Ok(Reply::Bulk(Bytes::new(text))),
            [b"SELECT", index] => session.database = integer(index) as usize,
            [b"WATCH", ref keys @ ..] => {
                session.watched.extend(keys.iter().map(|key| (selected, Bytes::new(key))));
                session.conflict.raise(if self.has_expired { Conflict::Possible } else { Conflict::None });
            }
            [b"UNWATCH"] => drop(self.unwatch(client)),
            [b"FLUSHDB", ..] => *database = Database::default(),
            [b"FLUSHALL", ..] => self.data = Data::default(),
            [b"SWAPDB", one, other] => self.data.swap(integer(one) as usize, integer(other) as usize),
            [b"DBSIZE"] => return Ok(count(database.len(), self.has_expired)),
            [b"HLEN", key] => return Ok(count(database.hash(key)?.len(), self.has_expired)),
            [[b'H', ..], ..] => return hashes::execute(database, words, self.now_ms),
            [[b'L', ..] | [b'R', b'P', ..] | [b'B', b'L', ..], ..] => return lists::execute(database, words),
            [[b'Z', ..], ..] => return sorted_sets::execute(database, words),
            [[b'X', ..], ..] => return streams::execute(database, words),
            [name, ..] if is_among(name, sets::COMMANDS) => return sets::execute(database, words),
            [name, ..] if keys::COMMANDS.contains(&name) => {
                return keys::execute(&mut self.data, selected, words);
            }
            _ => return strings::execute(database, words),
        }
        Ok(Reply::ok())
    }
}

impl Conflict {
    fn raise(&mut self, to: Self) {
        *self = to.max(*self);
    }
}

/// Whether a command changes neither the data nor its session.
pub(crate) fn is_read_only(command: &Command) -> bool {
    const READS: &str = "ECHO DBSIZE EXISTS TOUCH TYPE PEXPIRETIME GET MGET STRLEN GETRANGE HGET HMGET HGETALL HLEN \
                         HPEXPIRETIME LLEN LINDEX LRANGE BITCOUNT SCARD SISMEMBER SMEMBERS SINTER SINTERCARD ZCARD ZSCORE \
                         ZRANK ZRANGE XLEN XRANGE";
    is_among(&command.0[0], READS)
}

fn is_among(name: &[u8], names: &str) -> bool {
    names.split(' ').any(|other| other.as_bytes() == name)
}

fn count(live: usize, has_expired: bool) -> Reply {
    if has_expired { Reply::AtLeast(live as i64) } else { Reply::count(live) }
}

/// Parses an argument that the workload generates as a number.
fn integer(word: &[u8]) -> i64 {
    stored_integer(word).expect("the argument is a number")
}

/// Parses a number, but only if it is in canonical form. For example, APPEND can produce `0657`, which Redis does not treat as a number.
fn stored_integer(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value).ok()?;
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

fn unknown(words: &[&[u8]]) -> ! {
    panic!("the model lacks {:?}", words.iter().map(Bytes::new).collect::<Vec<_>>())
}
