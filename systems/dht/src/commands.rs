//! Commands: from the words of a request to a typed [`Command`].
//!
//! A command is a line in the [`table`], mostly with a function that reads its words, in the file of its family. The
//! variant of [`Command`] names who answers: the owner of one key, the owners of several, every core, or this core
//! alone. So the service routes requests without knowing any command's name.

mod cluster;
pub(crate) mod connection;
pub(crate) mod describe;
mod help;
mod keys;
mod server;
mod strings;
pub(crate) mod table;

use crate::clients::session::ReplyMode;
use crate::cluster::topology::ClusterQuery;
use crate::config::Limits;
use crate::keyspace::key_command::{KeyCommand, KeyOperation, TimeUnit};
use crate::message::{CoreQuery, Work};
use crate::multi_core::combined_reply::Combine;
use crate::persistence::snapshot::SnapshotRequest;
use crate::protocol::errors::{NOAUTH, RequestError};
use connection::{ClientCommand, Credentials, Hello};
use machine::WallTime;
use strings::ExpiryUnit;
use table::{COMMANDS, Flag};
use wire::resp::{Request, integer};

/// A command. The variant names who answers it.
#[derive(Debug)]
pub(crate) enum Command<'r> {
    /// The owner of its key.
    Key(KeyOperation<'r>),
    /// The owners of its keys, together.
    Keys(MultiKeyCommand<'r>),
    /// The owners of its two keys, together.
    Move(MoveCommand<'r>),
    /// The owners of all keys, or one of them.
    AllKeys(Work, Combine),
    /// Every core, about itself.
    EveryCore(CoreQuery, Combine),
    /// This core, from what it knows of the connection and itself.
    Local(LocalCommand<'r>),
}

/// One command on several keys.
#[derive(Debug)]
pub(crate) struct MultiKeyCommand<'r> {
    pub(crate) command: KeyCommand,
    /// The keys, or the keys each followed by a payload.
    words: Words<'r>,
    /// How many words a key has: 1, or 2 with a payload.
    stride: usize,
    pub(crate) combine: Combine,
    /// MSETNX: only if none of the keys exists; 1 if so, else 0.
    pub(crate) if_absent: bool,
}

impl MultiKeyCommand<'_> {
    /// How many keys it has.
    pub(crate) fn len(&self) -> usize {
        (self.words.len() - 1) / self.stride
    }

    /// The command on each key, in order.
    pub(crate) fn operations(&self) -> impl Iterator<Item = KeyOperation<'_>> + Clone {
        (0..self.len()).map(|index| {
            let at = 1 + index * self.stride;
            let payload = if self.stride == 2 { self.words.at(at + 1) } else { b"" };
            KeyOperation::new(self.words.database, self.words.at(at), payload, self.command)
        })
    }
}

/// RENAME, RENAMENX and COPY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MoveCommand<'r> {
    pub(crate) from: &'r [u8],
    pub(crate) to: &'r [u8],
    /// The first key is in the client's database.
    pub(crate) to_database: u8,
    /// The first key is removed, and it is an error if it does not exist.
    pub(crate) removes: bool,
    /// A value at the second key is replaced; else it stays.
    pub(crate) replaces: bool,
    /// The reply is 1 if it was done, else 0; else OK.
    pub(crate) counts: bool,
}

/// A command that needs no other core and no key.
#[derive(Debug)]
pub(crate) enum LocalCommand<'r> {
    Ping(Option<&'r [u8]>),
    Echo(&'r [u8]),
    Hello(Hello<'r>),
    Auth(Credentials<'r>),
    /// OK, and nothing changes.
    Ok,
    Select(u8),
    Quit,
    Reset,
    /// CLIENT, about this connection.
    Client(ClientCommand<'r>),
    /// COMMAND.
    Describe(Words<'r>),
    Cluster(ClusterQuery<'r>),
    Fixed(FixedReply),
    /// CLIENT REPLY.
    SetReplyMode(ReplyMode),
    TrackingInfo,
    Role,
    WhoAmI,
    LastSave,
    Snapshot(SnapshotRequest),
    Shutdown {
        /// With a snapshot first, or with none at all; else as the durability requires.
        saves: Option<bool>,
    },
    ConfigGet(Words<'r>),
    ConfigSet(Words<'r>),
    Time,
    Transaction(TransactionCommand),
    /// HELP of a command with subcommands, a line each.
    Help(&'static [&'static str]),
}

/// MULTI and its relatives. There are no transactions: what MULTI begins is queued and not kept, and EXEC refuses all of
/// it, so that a client's retry does not carry out a part of it twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionCommand {
    Multi,
    Exec,
    Discard,
    /// WATCH: without EXEC nothing depends on the keys.
    Watch,
}

/// A reply that never differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FixedReply {
    Integer(i64),
    Text(&'static str),
    EmptyArray,
    EmptyMap,
}

/// The words of one request, with what is needed to read them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Words<'r> {
    request: &'r Request<'r>,
    /// How many leading words are hidden: the name of a command whose subcommand is read.
    skip: usize,
    /// The database that the client has selected.
    database: u8,
    pub(crate) limits: &'r Limits,
    /// Clients give expiries as spans; they are stored as dates.
    pub(crate) now: WallTime,
}

impl<'r> Words<'r> {
    pub(crate) fn new(request: &'r Request<'r>, database: u8, limits: &'r Limits, now: WallTime) -> Self {
        Self { request, skip: 0, database, limits, now }
    }

    /// How many words there are, the command's name included.
    pub(crate) fn len(&self) -> usize {
        self.request.len() - self.skip
    }

    /// The word at `index`, 0 being the command's name. Panics beyond the last: the table has checked the arity.
    pub(crate) fn at(&self, index: usize) -> &'r [u8] {
        &self.request[self.skip + index]
    }

    pub(crate) fn get(&self, index: usize) -> Option<&'r [u8]> {
        self.request.get(self.skip + index)
    }

    /// The words from `first` on.
    pub(crate) fn from(&self, first: usize) -> impl ExactSizeIterator<Item = &'r [u8]> + use<'r> {
        self.request.arguments(self.skip + first)
    }

    /// The words of the subcommand: `CLIENT SETNAME x` as `SETNAME x`.
    fn inner(&self) -> Self {
        Self { skip: self.skip + 1, ..*self }
    }

    /// Whether the word at `index` is `word` (in capitals), in any case of letters.
    pub(crate) fn is(&self, index: usize, word: &str) -> bool {
        self.at(index).eq_ignore_ascii_case(word.as_bytes())
    }

    fn key(&self, index: usize) -> Result<&'r [u8], RequestError> {
        let key = self.at(index);
        if key.len() > self.limits.key_max {
            return Err(RequestError::KeyTooLong(self.limits.key_max));
        }
        Ok(key)
    }

    fn integer(&self, index: usize) -> Result<i64, RequestError> {
        integer(self.at(index)).ok_or(RequestError::NotAnInteger)
    }

    /// The wall time in milliseconds that the number at `index` means to the command `name`; it must be in range.
    fn at_ms(&self, index: usize, unit: ExpiryUnit, name: &'static str) -> Result<i64, RequestError> {
        let now_ms = self.now.millis() as i64;
        let (unit_ms, since_ms) = match unit {
            ExpiryUnit::Seconds => (1000, now_ms),
            ExpiryUnit::Millis => (1, now_ms),
            ExpiryUnit::AtSeconds => (1000, 0),
            ExpiryUnit::AtMillis => (1, 0),
        };
        let after_ms = self.integer(index)?.checked_mul(unit_ms);
        after_ms.and_then(|ms| ms.checked_add(since_ms)).ok_or(RequestError::InvalidExpiry(name))
    }

    /// Reads the number of a database.
    fn database_at(&self, index: usize) -> Result<u8, RequestError> {
        Err(match self.integer(index)? {
            number if (0..i64::from(self.limits.databases)).contains(&number) => return Ok(number as u8),
            number if i32::try_from(number).is_ok() => "ERR DB index is out of range",
            _ => "ERR value is out of range, value must between -2147483648 and 2147483647",
        }
        .into())
    }

    /// A command on the first argument.
    fn on_key(&self, command: KeyCommand) -> Parsed<'r> {
        Ok(Command::Key(KeyOperation::new(self.database, self.key(1)?, b"", command)))
    }

    /// A command on the first argument, with another one as its payload.
    fn on_key_with(&self, command: KeyCommand, payload: usize) -> Parsed<'r> {
        Ok(Command::Key(KeyOperation::new(self.database, self.key(1)?, self.at(payload), command)))
    }

    /// The same command on all keys.
    fn on_keys(&self, command: KeyCommand, stride: usize, combine: Combine) -> Parsed<'r> {
        for index in (1..self.len()).step_by(stride) {
            self.key(index)?;
        }
        Ok(Command::Keys(MultiKeyCommand { command, words: *self, stride, combine, if_absent: false }))
    }
}

/// What comes of reading a request.
type Parsed<'r> = Result<Command<'r>, RequestError>;
type ParseFn = for<'r> fn(Words<'r>) -> Parsed<'r>;

fn local(command: LocalCommand<'_>) -> Parsed<'_> {
    Ok(Command::Local(command))
}

macro_rules! parsers {
    ($($name:literal $arity:literal $flags:expr, $keys:ident, $group:literal, $parse:expr, $summary:literal;)*) => {
        /// The functions that read the words of commands, by their index in the table.
        const PARSERS: &[ParseFn] = &[$($parse),*];
    };
}
table::with_all_commands!(parsers);

/// The command that these words mean, with its index in the table if the name is known.
pub(crate) fn parse<'r>(words: Words<'r>) -> (Option<usize>, Parsed<'r>) {
    let Some(index) = table::find(words.at(0)) else {
        return (None, Err(unknown(&words)));
    };
    let entry = &COMMANDS[index];
    if !entry.takes(words.len()) {
        return (Some(index), Err(RequestError::Arity(entry.name.into())));
    }
    (Some(index), PARSERS[index](words))
}

/// The same for a client that has not authenticated: only what leads to that is read.
pub(crate) fn parse_unauthenticated<'r>(words: Words<'r>) -> (Option<usize>, Parsed<'r>) {
    match table::find(words.at(0)) {
        Some(index)
            if COMMANDS[index].takes(words.len()) && !COMMANDS[index].flags.contains(&Flag::NoAuth) =>
        {
            (Some(index), Err(NOAUTH.into()))
        }
        _ => parse(words),
    }
}

/// Whether these words begin an HTTP request: a browser can be made to send such to any port.
pub(crate) fn is_http(words: Words<'_>) -> bool {
    words.is(0, "POST") || words.is(0, "HOST:")
}

/// The name of a subcommand in small letters, its arity, and what reads its words. Both count from its own name on.
type Subcommand = (&'static str, i8, ParseFn);

/// Reads the subcommand of the command `name` (in capitals).
fn subcommand<'r>(words: Words<'r>, name: &str, all: &[Subcommand]) -> Parsed<'r> {
    let inner = words.inner();
    let wanted = inner.at(0);
    let found = all.iter().find(|(name, ..)| wanted.eq_ignore_ascii_case(name.as_bytes()));
    let Some((sub, arity, parse)) = found else {
        return Err(format!("ERR unknown subcommand '{}'. Try {name} HELP.", shown(wanted)).into());
    };
    if !table::fits(*arity, inner.len()) {
        return Err(RequestError::Arity(format!("{}|{sub}", name.to_ascii_lowercase()).into()));
    }
    parse(inner)
}

/// Bytes of a client's words that an error shows, as in Redis.
const SHOWN_MAX: usize = 128;

/// The beginning of a word, for an error.
pub(crate) fn shown(word: &[u8]) -> String {
    shown_up_to(SHOWN_MAX, word)
}

/// So many bytes of it, and as in Redis none after a zero byte.
fn shown_up_to(most: usize, word: &[u8]) -> String {
    let text = word[..word.len().min(most)].split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).into_owned()
}

fn unknown(words: &Words<'_>) -> RequestError {
    let mut arguments = String::new();
    for word in words.from(1) {
        if arguments.len() >= SHOWN_MAX {
            break;
        }
        let word = shown_up_to(SHOWN_MAX - arguments.len(), word);
        arguments += &format!("'{word}' ");
    }
    let name = shown(words.at(0));
    format!("ERR unknown command '{name}', with args beginning with: {arguments}").into()
}

#[cfg(test)]
mod tests;
