//! Replays an append-only file on an empty keyspace, as Redis does when it starts.
//!
//! The engine of dht executes the commands. An unknown command could have changed any key, so it fails the whole import.

use super::reader::{Record, Role, library_name};
use super::report::{Report, shorten};
use dht::import::{Failure, Loader};
use machine::WallTime;
use reactor::ExitError;
use std::collections::BTreeSet;

pub(super) struct Replay {
    loader: Loader,
    /// The names of the function libraries.
    libraries: BTreeSet<Vec<u8>>,
    /// The first argument of the previous command, which is usually its key.
    previous_key: Vec<u8>,
}

impl Replay {
    pub(super) fn new(now: WallTime) -> Self {
        Self { loader: Loader::new(now), libraries: BTreeSet::new(), previous_key: Vec::new() }
    }

    /// Applies a record of the file `name`.
    pub(super) fn apply(
        &mut self,
        record: Record<'_>,
        name: &str,
        report: &mut Report,
    ) -> Result<(), ExitError> {
        match record {
            Record::Select(database) => {
                self.loader.select(database).map_err(|failure| unsupported("SELECT", &failure))?
            }
            Record::Key(key) => self.loader.insert(&key),
            Record::Library(name) => _ = self.libraries.insert(name),
            Record::Note(_) => {}
            Record::Command { words, position, role } => {
                let place = || {
                    format!(
                        "{} at byte {position} of {name}",
                        shorten(words[0]).to_ascii_uppercase().escape_ascii()
                    )
                };
                match self.execute(&words, role, report) {
                    Ok(()) => {}
                    Err(Failure::Rejected(reason)) => {
                        report.fail_command(|| format!("{} failed: {reason}", place()))
                    }
                    Err(failure) => return Err(unsupported(&place(), &failure)),
                }
            }
        }
        Ok(())
    }

    /// Reports the function libraries that still exist as not imported, and returns the loader that holds the keys.
    pub(super) fn finish(self, report: &mut Report) -> Loader {
        self.libraries.iter().for_each(|name| report.leave_out(name, "function libraries"));
        self.loader
    }

    fn execute(&mut self, words: &[&[u8]], role: Role, report: &mut Report) -> Result<(), Failure> {
        let is = |index: usize, word: &str| {
            words.get(index).is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
        };
        if is(0, "FUNCTION") {
            match words {
                [_, _, .., code] if is(1, "LOAD") => _ = self.libraries.insert(library_name(code)),
                [_, _, library] if is(1, "DELETE") => _ = self.libraries.remove(*library),
                _ if is(1, "FLUSH") => self.libraries.clear(),
                _ if is(1, "RESTORE") => _ = self.libraries.insert(b"(restored)".to_vec()),
                _ => return Err(Failure::Unsupported("the subcommand is unknown".to_owned())),
            }
            return Ok(());
        }
        if words[0].contains(&b'.') {
            report.leave_out(words[0], "commands of modules");
        }
        if let Some(key) = words.get(1) {
            // Redis can log a deletion right after a command that has already emptied the same key. Such a deletion needs no
            // note.
            let is_deletion =
                role == Role::Logged && (is(0, "DEL") || is(0, "UNLINK")) && *key != self.previous_key;
            if is_deletion && !words[1..].iter().any(|key| self.loader.contains(key)) {
                report.note("the input deletes keys that it does not contain; those commands have no effect on the server".to_owned());
            }
            (*key).clone_into(&mut self.previous_key);
        }
        self.loader.execute(words)
    }
}

/// Returns the error for a command that ends the import. `place` names the command and its position.
pub(super) fn unsupported(place: &str, failure: &Failure) -> ExitError {
    let (Failure::Rejected(reason) | Failure::Unsupported(reason)) = failure;
    ExitError::unreadable(format!("cannot replay {place}: {reason} (a snapshot of Redis needs no replay)"))
}
