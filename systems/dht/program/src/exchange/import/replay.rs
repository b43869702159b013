//! Replays an append-only file on an empty keyspace, as Redis does when it starts.
//!
//! The engine of dht executes the commands. If dht does not know a command, the whole import fails, because that command could have
//! changed any key.

use super::reader::{Record, Role};
use super::report::{Report, shorten};
use dht::import::{Failure, Loader};
use reactor::ExitError;

pub(super) struct Replay {
    loader: Loader,
    /// The first argument of the previous command, which is usually its key.
    previous_key: Vec<u8>,
}

impl Replay {
    pub(super) fn new(loader: Loader) -> Self {
        Self { loader, previous_key: Vec::new() }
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
            Record::Key(key, piece) => {
                self.loader.insert_piece(&key, piece).map_err(|reason| inconsistent(name, reason))?
            }
            Record::Library(code) => load_library(&mut self.loader, &code, report),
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

    /// Returns the loader that holds the keys and libraries.
    pub(super) fn finish(self) -> Loader {
        self.loader
    }

    fn execute(&mut self, words: &[&[u8]], role: Role, report: &mut Report) -> Result<(), Failure> {
        let is = |index: usize, word: &str| {
            words.get(index).is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
        };
        if is(0, "FUNCTION") {
            match words {
                [_, _, .., code] if is(1, "LOAD") => load_library(&mut self.loader, code, report),
                // Errors are ignored. The deletion fails if the import has left the library out, and such a library has already been
                // reported.
                [_, _, _] if is(1, "DELETE") => _ = self.loader.execute(words),
                _ => self.loader.execute(words)?,
            }
            return Ok(());
        }
        if words[0].contains(&b'.') {
            report.leave_out(words[0], "commands of modules");
        }
        if let Some(key) = words.get(1) {
            // The user gets a note if a command deletes keys but none of those keys exists in the replayed data. One case needs no
            // note: Redis can log a deletion right after a command that has already emptied the same key.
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

/// Adds or replaces a function library. A library that dht cannot load is reported as left out.
pub(super) fn load_library(loader: &mut Loader, code: &[u8], report: &mut Report) {
    if let Err(Failure::Rejected(reason) | Failure::Unsupported(reason)) =
        loader.execute(&[b"FUNCTION", b"LOAD", b"REPLACE", code])
    {
        let name = code.split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name="));
        report.leave_out(name.unwrap_or_default(), &format!("function libraries ({reason})"));
    }
}

/// Returns the error for a value in the file `name` whose pieces conflict.
pub(super) fn inconsistent(name: &str, reason: &str) -> ExitError {
    ExitError::unreadable(format!("{name} cannot be read: {reason}"))
}

/// Returns the error for a command that ends the import. `place` contains the command's name and its position in the input.
pub(super) fn unsupported(place: &str, failure: &Failure) -> ExitError {
    let (Failure::Rejected(reason) | Failure::Unsupported(reason)) = failure;
    ExitError::unreadable(format!("cannot replay {place}: {reason} (a snapshot of Redis needs no replay)"))
}
