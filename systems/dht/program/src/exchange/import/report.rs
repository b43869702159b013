//! Counts the keys that were imported, left out or refused, and derives the summary and the exit status from the counts.

use cli::process::logs::{self, Level};
use dht::import::{Loaded, LoadedKey};
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of keys or commands that are listed on standard error for each kind of problem. The rest are only counted.
const SHOWN_MAX: u64 = 5;

/// The maximum number of bytes of a key that a message shows.
const KEY_SHOWN_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Report {
    pub(super) imported: u64,
    /// The function libraries that were imported.
    pub(super) libraries: u64,
    expired: u64,
    /// The keys that the server evicted during the import.
    pub(super) evicted: u64,
    refused: u64,
    failed_commands: u64,
    /// The number of items that were left out, keyed by a description such as "arrays".
    left_out: BTreeMap<String, u64>,
    notes: BTreeSet<String>,
    output: Output,
}

/// Where the messages of a report go.
#[derive(Clone, Copy, Debug, Default)]
enum Output {
    #[default]
    StandardError,
    Log,
    Nowhere,
}

impl Report {
    /// Returns a report for a server that is starting.
    pub(super) fn logged() -> Self {
        Self { output: Output::Log, ..Self::default() }
    }

    /// Returns a report that only counts.
    pub(super) fn silent() -> Self {
        Self { output: Output::Nowhere, ..Self::default() }
    }

    /// Prints a note, unless it was printed before.
    pub(super) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            show(self.output, &note);
            self.notes.insert(note);
        }
    }

    /// Returns the key if it can be imported. Otherwise counts it as expired or unsupported.
    pub(super) fn count_if_missing<'a>(&mut self, loaded: Loaded<'a>) -> Option<LoadedKey<'a>> {
        match loaded {
            Loaded::Key(key) => return Some(key),
            Loaded::Unsupported { name, description } => self.leave_out(name, description),
            Loaded::Expired => self.expired += 1,
        }
        None
    }

    /// Counts an item, such as a key or a library, that is not imported. `description` is a plural noun for this kind of item, for
    /// example "commands of modules".
    pub(super) fn leave_out(&mut self, name: &[u8], description: &str) {
        let count = self.left_out.entry(description.to_owned()).or_default();
        count_and_show(self.output, count, || {
            format!("left out \"{}\" ({description})", shorten(name).escape_ascii())
        });
    }

    /// Counts a key that the server did not accept.
    pub(super) fn refuse(&mut self, key: &[u8], error: &str) {
        count_and_show(self.output, &mut self.refused, || {
            format!("the server refused \"{}\": {error}", key.escape_ascii())
        });
    }

    /// Counts a command of the input that would also fail in Redis.
    pub(super) fn fail_command(&mut self, message: impl FnOnce() -> String) {
        count_and_show(self.output, &mut self.failed_commands, message);
    }

    /// Returns the text that follows the number of imported keys in the summary. It is empty if nothing went wrong.
    pub(super) fn problems(&self) -> String {
        let mut problems = String::new();
        if !self.left_out.is_empty() {
            let counts = self.left_out.iter().map(|(description, count)| format!("{count} {description}"));
            problems += &format!(", and left out {}", counts.collect::<Vec<_>>().join(", "));
        }
        if self.refused > 0 {
            problems += &format!("; the server refused {}", self.refused);
        }
        if self.failed_commands > 0 {
            problems += &format!("; {} commands of the input failed", self.failed_commands);
        }
        if self.evicted > 0 {
            problems +=
                &format!("; the server evicted {} keys meanwhile, so raise its memory limit", self.evicted);
        }
        problems
    }

    /// Prints the summary if everything was imported, and otherwise returns it as the error.
    pub(super) fn finish(&self) -> Result<(), ExitError> {
        if self.libraries > 0 {
            eprintln!("loaded {} function libraries", self.libraries);
        }
        if self.expired > 0 {
            eprintln!("skipped {} keys that have expired", self.expired);
        }
        let problems = self.problems();
        let summary = format!("imported {} keys{problems}", self.imported);
        if !problems.is_empty() {
            return Err(ExitError::unreadable(summary));
        }
        eprintln!("{summary}");
        Ok(())
    }
}

/// Returns the part of a key that messages show.
pub(super) fn shorten(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_SHOWN_MAX)]
}

fn count_and_show(output: Output, count: &mut u64, message: impl FnOnce() -> String) {
    *count += 1;
    if *count <= SHOWN_MAX {
        show(output, &message());
    }
}

fn show(output: Output, message: &str) {
    match output {
        Output::StandardError => eprintln!("{message}"),
        Output::Log => logs::say(Level::Warn, message),
        Output::Nowhere => {}
    }
}
