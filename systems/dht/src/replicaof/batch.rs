//! Applies a batch of keys or commands to the stores of all cores. The batch comes from the primary, which is the Redis server that this
//! node follows with REPLICAOF.
//!
//! No key expires while a batch is applied, because a command that arrives late must find the same keys that it found on the primary. The
//! primary sends only commands that have succeeded, so an error here means that this node's copy would differ from the primary. Any error
//! therefore stops the replication.

use crate::log::import::logged_commands::{Translation, translate};
use crate::stats::Stats;
use dht_data::commands::args::Args;
use dht_data::commands::row::{CHANGES_USERS, Handler};
use dht_data::commands::table;
use dht_data::config::eviction_policy::EvictionPolicy;
use dht_data::config::renamed_commands::RenamedCommands;
use dht_data::config::{DATABASES, Limits};
use dht_data::keyspace::databases::BEFORE_ANY_EXPIRY;
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::upstream::{Contents, Position, Upstream};
use dht_data::keyspace::{Keyspace, expiry_at};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Error, SHOWN_MAX};
use dht_data::protocol::reply::{Reply, ReplyFormat};
use dht_data::rdb::crc64;
use dht_data::rdb::read::file::RdbKey;
use dht_data::rdb::read::pieces::Piece;
use dht_data::rdb::read::store::store_piece;
use machine::WallTime;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use wire::resp::{self, Reader};

/// After this many bytes of effects, the remaining commands are left for the next batch. A short command such as COPY can produce many
/// bytes of effects.
const EFFECTS_MAX: usize = 4 << 20;

const MODULE_DATA: &str =
    "the data that modules keep beside the keys, such as search indexes, are not copied";
const UNTRACKED_STATE: &str =
    "commands for state that dht does not have, such as that of modules, are skipped";
const OVER_MEMORY: &str = "the copy exceeds maxmemory, so keys will be evicted after REPLICAOF NO ONE";

#[derive(Debug)]
pub(crate) enum Work {
    Store(Upstream),
    /// A part of a snapshot. Before the first part is applied, all existing data are removed. In the last part, `end` is the stream
    /// position at which the snapshot was taken.
    Load {
        is_first: bool,
        /// Each key, or piece of a large key, with its database.
        keys: Vec<(u8, RdbKey<'static>, Piece)>,
        libraries: Vec<Vec<u8>>,
        has_module_data: bool,
        end: Option<Position>,
    },
    /// Complete commands and transactions from the primary's stream. `id` is the stream's replication ID.
    Commands {
        id: String,
        bytes: Vec<u8>,
    },
}

#[derive(Debug, Default)]
pub(crate) enum Outcome {
    #[default]
    Applied,
    /// The log accepts no writes, and nothing has changed.
    Refused(Error),
    Failed(String),
}

/// Work on its way from core 0 to the core that applies it, or the result on its way back.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The work that has not been applied yet.
    pub(super) work: Option<Work>,
    pub(crate) term: u64,
    pub(crate) outcome: Outcome,
    pub(super) needs_acknowledgement: bool,
    pub(super) warnings: BTreeSet<&'static str>,
}

impl Batch {
    pub(super) fn new(work: Work, term: u64) -> Box<Self> {
        Box::new(Self { work: Some(work), term, ..Self::default() })
    }

    pub(crate) fn apply(
        &mut self,
        stores: &mut Stores,
        journal: &mut Journal,
        limits: &Limits,
        renamed: &RenamedCommands,
        stats: &mut Stats,
        now: WallTime,
    ) {
        let memory = stores.size().bytes;
        let mut keyspace = Keyspace::new(stores, journal, BEFORE_ANY_EXPIRY);
        keyspace.clock_ms = now.millis();
        let work = self.work.take().expect("a batch has work");
        let mut applier = Applier {
            upstream: keyspace.upstream().clone(),
            keyspace,
            limits: Limits { request_max: usize::MAX / 2, reply_max: usize::MAX / 2, ..*limits },
            renamed,
            stats,
            replies: Buffer::default(),
            batch: self,
        };
        if let Err(why) = applier.apply(work, memory) {
            applier.upstream.mark_outdated();
            applier.batch.outcome = Outcome::Failed(why.replace(char::is_control, " "));
        }
        applier.keyspace.set_upstream(applier.upstream);
    }
}

struct Applier<'a> {
    keyspace: Keyspace<'a>,
    upstream: Upstream,
    limits: Limits,
    /// The primary sends a command under the name that its client used.
    renamed: &'a RenamedCommands,
    stats: &'a mut Stats,
    replies: Buffer,
    batch: &'a mut Batch,
}

impl Applier<'_> {
    fn apply(&mut self, work: Work, memory: u64) -> Result<(), String> {
        match work {
            Work::Store(upstream) => self.upstream = upstream,
            Work::Load { is_first, keys, libraries, has_module_data, end } => {
                if is_first {
                    self.clear()
                } else {
                    self.check_memory(memory)?
                }
                self.batch.warnings.extend(has_module_data.then_some(MODULE_DATA));
                for code in libraries {
                    self.call(&[b"FUNCTION", b"LOAD", &code])
                        .map_err(|why| format!("library {}: {why}", quoted(&code)))?;
                }
                for (database, RdbKey { name, value, expiry_ms }, piece) in keys {
                    let key = self.keyspace.key(&name).in_database(database);
                    let expiry = expiry_ms.map(|at_ms| expiry_at(at_ms.max(1)));
                    store_piece(&mut self.keyspace, key, &value, expiry, piece)
                        .map_err(|why| format!("the snapshot cannot be read: {why}"))?;
                }
                self.upstream.contents = end.map_or(Contents::Partial, Contents::Complete);
            }
            Work::Commands { id, bytes } => {
                self.check_memory(memory)?;
                self.keyspace.database =
                    self.upstream.position().expect("commands follow a snapshot").database;
                let used = self.execute_commands(&bytes)?;
                self.batch.work = (used < bytes.len())
                    .then(|| Work::Commands { id: id.clone(), bytes: bytes[used..].to_vec() });
                let offset = self.upstream.offset() + used as u64;
                self.upstream.contents =
                    Contents::Complete(Position { id, offset, database: self.keyspace.database });
            }
        }
        Ok(())
    }

    fn clear(&mut self) {
        (0..DATABASES).for_each(|database| self.keyspace.flush(database));
        self.keyspace.flush_libraries();
        self.keyspace.invalidate_all();
        self.upstream.contents = Contents::Partial;
    }

    /// Fails if the copy exceeds `maxmemory` under `noeviction`, because no write would fit after this node's promotion to a primary. Under
    /// any other policy, the copy may exceed the limit until the promotion, as on a Redis replica.
    fn check_memory(&mut self, memory: u64) -> Result<(), String> {
        if (1..memory).contains(&self.limits.memory_max) {
            if self.limits.policy == EvictionPolicy::NoEviction {
                return Err(format!("the copy exceeds maxmemory, which is {} bytes", self.limits.memory_max));
            }
            self.batch.warnings.insert(OVER_MEMORY);
        }
        Ok(())
    }

    /// Executes commands from the start of `bytes`, and returns the number of bytes that were consumed.
    fn execute_commands(&mut self, bytes: &[u8]) -> Result<usize, String> {
        let effects_max = self.keyspace.effect_bytes() + EFFECTS_MAX;
        let mut reader = command_reader();
        let mut changes_at_multi = None;
        let mut position = 0;
        while (changes_at_multi.is_some() || self.keyspace.effect_bytes() < effects_max)
            && let wire::Outcome::Done { value, used } = reader.next(&bytes[position..])
        {
            position += used;
            let mut words: SmallVec<&[u8], 16> = value.arguments(0).collect();
            if let Some(name) = words.first_mut() {
                *name = self.renamed.original(name).unwrap_or(name);
            }
            let changes = changes_at_multi.unwrap_or(self.keyspace.change_count());
            match words[..] {
                [] => {}
                [name] if name.eq_ignore_ascii_case(b"MULTI") => changes_at_multi = Some(changes),
                [name] if name.eq_ignore_ascii_case(b"EXEC") => changes_at_multi = None,
                _ => self.execute(&words).map_err(|why| {
                    if self.keyspace.change_count() != changes {
                        self.upstream.contents = Contents::Partial;
                    }
                    format!("command {}: {why}", quoted(&words[..words.len().min(2)].join(&b' ')))
                })?,
            }
        }
        Ok(position)
    }

    fn execute(&mut self, words: &[&[u8]]) -> Result<(), String> {
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        match *words {
            _ if is("PING") => {}
            [_, option, ..] if is("REPLCONF") => {
                self.batch.needs_acknowledgement |= option.eq_ignore_ascii_case(b"GETACK")
            }
            [_, database] if is("SELECT") => self.keyspace.database = self.database(database)?,
            _ if is("PUBLISH") || is("SPUBLISH") || is("SCRIPT") || is("PFDEBUG") => self.call(words)?,
            [_, key, database, option] if is("MOVE") && option.eq_ignore_ascii_case(b"REPLACE") => {
                self.keyspace.remove(self.keyspace.key(key).in_database(self.database(database)?));
                self.call(&words[..3])?;
            }
            // Redis 8 accepts a payload whose checksum is zero. Our RESTORE does not, so fill in the real checksum.
            [_, _, _, [body @ .., 0, 0, 0, 0, 0, 0, 0, 0], ..] if is("RESTORE") => {
                let payload = [body, &crc64(0, body).to_le_bytes()].concat();
                self.call(&[&words[..3], &[&payload], &words[4..]].concat())?;
            }
            _ => match translate(words) {
                Translation::Same => self.call(words)?,
                Translation::Words(words) => self.call(&words)?,
                Translation::Nothing => _ = self.batch.warnings.insert(UNTRACKED_STATE),
                Translation::OnUnsupported { description, .. } => {
                    return Err(format!("dht cannot store {description}"));
                }
            },
        }
        Ok(())
    }

    fn database(&self, word: &[u8]) -> Result<u8, String> {
        check_database(resp::integer(word).ok_or("the database is not a number")? as u64, &self.limits)
    }

    fn call(&mut self, words: &[&[u8]]) -> Result<(), String> {
        let command = table::find(words[0]).ok_or("dht does not have this command")?;
        let command = table::resolve(command, words).map_err(|error| error.text().to_owned())?;
        match command.handler {
            Handler::Keys(_) | Handler::Stores(..) | Handler::Blocking(_) if !command.has(CHANGES_USERS) => {}
            Handler::Script(_) => return Err("the primary must have lua-replicate-commands yes".to_owned()),
            _ => return Err("it is not a data command".to_owned()),
        }
        let longest = words.iter().map(|word| word.len()).max().unwrap_or(0);
        if longest > self.limits.key_max.min(self.limits.value_max) {
            let key = command.keys_of(words).map(<[u8]>::len).max().unwrap_or(0);
            // RESTORE checks the elements of its payload itself.
            check_lengths(key, if command.name == "restore" { 0 } else { longest }, &self.limits)?;
        }
        self.stats.command_called(command);
        let Self { keyspace, limits, replies, .. } = self;
        if keyspace.events().is_monitored() {
            let (now, database) = (WallTime::from_millis(keyspace.clock_ms), keyspace.database);
            let source = self.upstream.primary.as_ref().map(ToString::to_string).unwrap_or_default();
            keyspace.events().monitor(now, database, &source, words);
        }
        let args = Args { words: command.own_words(words), blob: None, first_key: None, limits };
        Reply::write(replies, ReplyFormat::Silent, |reply| command.execute(&args, keyspace, reply))
            .map_err(|error| error.text().to_owned())
    }
}

/// Returns a parser that accepts commands of any size. The size limits are checked after parsing, so that the error can say which command
/// exceeded them.
pub(super) fn command_reader() -> Reader {
    let max = i32::MAX as usize;
    Reader::new(resp::Limits {
        arguments_max: max,
        bulk_max: max,
        request_max: 2 * max,
        ..resp::Limits::default()
    })
}

pub(super) fn check_database(database: u64, limits: &Limits) -> Result<u8, String> {
    let known = u8::try_from(database).ok().filter(|database| *database < limits.databases);
    known.ok_or_else(|| {
        format!("the primary uses database {database}, but this node has {} databases", limits.databases)
    })
}

pub(super) fn check_lengths(key: usize, value: usize, limits: &Limits) -> Result<(), String> {
    if key > limits.key_max {
        Err(format!("a key of {key} bytes exceeds --max-key"))
    } else if value > limits.value_max {
        Err(format!("a value of {value} bytes exceeds --max-value"))
    } else {
        Ok(())
    }
}

/// Returns the beginning of some bytes from the primary, in a form that is safe for the log and for INFO.
pub(super) fn quoted(bytes: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_MAX)]))
}
