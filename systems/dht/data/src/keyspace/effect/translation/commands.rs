//! Encodes the commands of one batch. It selects their databases, joins additions to a collection, and makes the batch a transaction.

use super::{Requirement, text};
use smallvec::SmallVec;
use wire::resp::{Version, Writer, write_request};

/// A large collection is split over several requests. A request ends once it has `REQUEST_WORDS` words or `REQUEST_BYTES` bytes.
pub const REQUEST_WORDS: usize = 1024;
/// See [`REQUEST_WORDS`].
pub const REQUEST_BYTES: usize = 1024 * 1024;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";

pub(super) struct Commands<'o> {
    into: &'o mut Vec<u8>,
    /// The position of MULTI in `into`.
    start: usize,
    database: Option<u8>,
    /// The number of commands other than SELECT.
    count: usize,
    requirement: Requirement,
}

impl<'o> Commands<'o> {
    /// `database` is the one that earlier commands have selected.
    pub(super) fn begin(database: Option<u8>, into: &'o mut Vec<u8>) -> Self {
        let start = into.len();
        into.extend_from_slice(MULTI);
        Self { into, start, database, count: 0, requirement: Requirement::default() }
    }

    pub(super) fn database(&self) -> Option<u8> {
        self.database
    }

    pub(super) fn select(&mut self, database: u8) {
        if self.database.replace(database) != Some(database) {
            write_request(self.into, &[b"SELECT", &text(database)]);
        }
    }

    pub(super) fn write(&mut self, words: &[&[u8]]) {
        self.count += 1;
        write_request(self.into, words);
    }

    pub(super) fn on_key<'c>(&'c mut self, database: u8, name: &'c [u8]) -> KeyCommands<'c, 'o> {
        KeyCommands { commands: self, database, name, additions: Additions::default() }
    }

    pub(super) fn finish(self) -> Requirement {
        if self.count > 1 {
            write_request(self.into, &[b"EXEC"]);
        } else {
            self.into.drain(self.start..self.start + MULTI.len());
        }
        self.requirement
    }
}

/// Encodes commands on one key. The last call must be [`end_additions`](Self::end_additions).
pub(super) struct KeyCommands<'c, 'o> {
    commands: &'c mut Commands<'o>,
    database: u8,
    pub(super) name: &'c [u8],
    additions: Additions,
}

/// A command that may still get more arguments.
#[derive(Default)]
struct Additions {
    command: &'static str,
    /// The number of arguments after the key, and their encoding.
    count: usize,
    encoded: Vec<u8>,
}

impl KeyCommands<'_, '_> {
    pub(super) fn require(&mut self, requirement: Requirement) {
        self.commands.requirement = self.commands.requirement.max(requirement);
    }

    /// Writes a command whose first argument is the key.
    pub(super) fn write(&mut self, command: &str, arguments: &[&[u8]]) {
        let mut words = SmallVec::<&[u8], 8>::from([command.as_bytes(), self.name]);
        words.extend(arguments);
        self.write_words(&words);
    }

    pub(super) fn write_words(&mut self, words: &[&[u8]]) {
        self.end_additions();
        self.commands.select(self.database);
        self.commands.write(words);
    }

    /// Like [`write`](Self::write), but adds the arguments to the previous command if that has the same name.
    pub(super) fn add(&mut self, command: &'static str, arguments: &[&[u8]]) {
        let Additions { command: previous, count, encoded } = &self.additions;
        if *previous != command || *count >= REQUEST_WORDS || encoded.len() >= REQUEST_BYTES {
            self.end_additions();
        }
        self.additions.command = command;
        self.additions.count += arguments.len();
        let mut writer = Writer::new(&mut self.additions.encoded, Version::Two);
        arguments.iter().for_each(|argument| writer.bulk(argument));
    }

    pub(super) fn end_additions(&mut self) {
        let Additions { command, count: count @ 1.., encoded } = &mut self.additions else { return };
        self.commands.select(self.database);
        self.commands.count += 1;
        let mut writer = Writer::new(self.commands.into, Version::Two);
        writer.array(2 + core::mem::take(count));
        writer.bulk(command.as_bytes());
        writer.bulk(self.name);
        self.commands.into.append(encoded);
    }
}
