//! Replays the commands of an append-only file on an empty keyspace, as Redis does when it starts.
//!
//! Nothing expires during the replay, because a later command may extend a key's life or rename it. Redis logs a `DEL`
//! for each key that really expired. An unknown command could have changed any key, so it fails the whole import.

mod bits;
mod hashes;
mod keys;
mod keyspace;
mod lists;
mod opaque;
mod sort;
mod strings;

use super::command::Command;
use super::record::{Record, library_name};
use super::report::Report;
use keyspace::{Failure, Keyspace};
use reactor::ExitError;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Replay {
    keyspace: Keyspace,
    /// The names of the function libraries.
    libraries: BTreeSet<Vec<u8>>,
}

impl Replay {
    /// Applies a record of the file `name`.
    pub(super) fn apply(&mut self, record: Record, name: &str, report: &mut Report) -> Result<(), ExitError> {
        match record {
            Record::Select(database) => self.keyspace.selected = database,
            Record::Key(key, entry) => self.keyspace.insert(key, entry),
            Record::Library(name) => {
                self.libraries.insert(name);
            }
            Record::Note(note) => report.note(note),
            Record::Nothing => {}
            Record::Command(command) => {
                let place = || format!("{} at byte {} of {name}", command.name, command.position);
                let fatal =
                    |reason: &str| Err(ExitError::unreadable(format!("cannot replay {}: {reason}", place())));
                match self.execute(&command, report) {
                    Ok(()) => {}
                    Err(Failure::Rejected(reason)) => report.fail_command(|| format!("{} failed: {reason}", place())),
                    Err(Failure::MissingKey) => report.note(
                        "the input changes keys that it does not contain; those commands have no effect on the server"
                            .to_owned(),
                    ),
                    Err(Failure::Unsupported) => {
                        return fatal("the command or its arguments are not supported (import a snapshot instead)");
                    }
                    Err(Failure::Io(error)) => return fatal(&error.to_string()),
                }
            }
        }
        Ok(())
    }

    /// Returns the result of the replay, as the records of a snapshot.
    pub(super) fn into_records(self) -> impl Iterator<Item = Record> {
        self.libraries.into_iter().map(Record::Library).chain(self.keyspace.into_records())
    }

    fn execute(&mut self, command: &Command, report: &mut Report) -> Result<(), Failure> {
        let Command { name, arguments, .. } = command;
        let keyspace = &mut self.keyspace;
        // The last family also takes the commands on hashes and lists whose elements are unknown.
        let families = [
            strings::execute,
            keys::execute,
            hashes::execute,
            lists::execute,
            bits::execute,
            sort::execute,
            opaque::execute,
        ];
        for family in families {
            if let Some(result) = family(keyspace, name, arguments) {
                return result;
            }
        }
        match (&**name, &**arguments) {
            // PFCOUNT is logged because it updates a cache within the value. Skipping that update does not change the count.
            ("PING" | "ECHO" | "GET" | "PUBLISH" | "SCRIPT" | "PFCOUNT", _) => {}
            ("FUNCTION", [action, .., code]) if action.is("LOAD") => {
                self.libraries.insert(library_name(&code.text())?);
            }
            ("FUNCTION", [action, library]) if action.is("DELETE") => {
                self.libraries.remove(&library.to_vec()?);
            }
            ("FUNCTION", [action, ..]) if action.is("FLUSH") => self.libraries.clear(),
            ("FUNCTION", [action, ..]) if action.is("RESTORE") => {
                self.libraries.insert(b"(restored)".to_vec());
            }
            // By convention, the commands of a module have its name as a prefix, as in JSON.SET.
            _ if name.contains('.') => {
                report.leave_out(name.as_bytes(), "commands of modules");
                if let Some(key) = arguments.first() {
                    opaque::apply_module_command(keyspace, key)?;
                }
            }
            _ => return Err(Failure::Unsupported),
        }
        Ok(())
    }
}
