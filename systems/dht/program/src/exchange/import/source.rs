//! Verifies the input, and then yields its keys.

use super::input::InputFile;
use super::reader::{self, Record, Role, Stop};
use super::replay::{Replay, inconsistent, load_library, unsupported};
use super::report::Report;
use crate::exchange::connection::now;
use dht::import::{Loaded, LoadedLibrary, Loader};
use dht::{MessageWindow, RenamedCommands};
use reactor::ExitError;

/// The input of an import.
pub(super) enum Source {
    /// Snapshots and exports. They describe one key after another, so only one key is in memory at a time.
    Files(Vec<InputFile>, Vec<LoadedLibrary>),
    /// Files that have not been verified, and that are read only once. Reading them fails at anything but keys of a snapshot.
    OnlyKeys(Vec<InputFile>),
    /// The keys that result from replaying any other input, such as an append-only file.
    Replayed(Box<Loader>),
}

impl Source {
    /// Reads all files and checks that they are valid. `truncation_hint` decides what happens if the last file is truncated. With
    /// `None`, the complete part of that file is used. With a hint, truncation is an error, and the hint is added to the error message.
    pub(super) fn verify(
        mut files: Vec<InputFile>,
        truncation_hint: Option<&str>,
        renamed: &RenamedCommands,
        window: MessageWindow,
        report: &mut Report,
    ) -> Result<Self, ExitError> {
        let mut contents = Contents::default();
        let count = files.len();
        for (index, file) in files.iter_mut().enumerate() {
            // Only the last file can be torn by a crash. Using only the complete part of an earlier file would leave a gap, and the
            // commands after the gap would give wrong results.
            match (contents.scan(file, report), truncation_hint) {
                (Ok(()), _) => {}
                (Err(Stop { error, complete_length: Some(length) }), None) if index + 1 == count => {
                    report.note(format!("{}; only the first {length} bytes are imported", error.sentence));
                    (file.length, file.is_cut) = (length, true);
                }
                (Err(Stop { error, complete_length: Some(_) }), Some(hint)) if index + 1 == count => {
                    return Err(ExitError::unreadable(format!("{} ({hint})", error.sentence)));
                }
                (Err(stop), _) => return Err(stop.error),
            }
        }
        if contents.has_logged_commands {
            let mut replay = Replay::new(Loader::with_window(now(), window));
            for file in &files {
                reader::read(file, |record| {
                    replay.apply(with_original_name(record, renamed), &file.name, report)
                })
                .map_err(|stop| stop.error)?;
            }
            return Ok(Self::Replayed(Box::new(replay.finish())));
        }
        if contents.has_divided_keys {
            stream(&files, false, |_| Ok(()))?;
        }
        let mut loader = Loader::new(now());
        contents.libraries.iter().for_each(|code| load_library(&mut loader, code, report));
        Ok(Self::Files(files, loader.libraries()))
    }

    pub(super) fn libraries(&self) -> Vec<LoadedLibrary> {
        match self {
            Self::Files(_, libraries) => libraries.clone(),
            Self::OnlyKeys(_) => Vec::new(),
            Self::Replayed(loader) => loader.libraries(),
        }
    }

    pub(super) fn each_key(
        self,
        visit: impl FnMut(Loaded<'_>) -> Result<(), ExitError>,
    ) -> Result<(), ExitError> {
        match self {
            Self::Files(files, _) => stream(&files, false, visit),
            Self::OnlyKeys(files) => stream(&files, true, visit),
            Self::Replayed(loader) => loader.take_all(visit),
        }
    }
}

/// Redis logs a renamed command under the name that its client used.
fn with_original_name<'a>(mut record: Record<'a>, renamed: &'a RenamedCommands) -> Record<'a> {
    if let Record::Command { words, .. } = &mut record {
        words[0] = renamed.original(words[0]).unwrap_or(words[0]);
    }
    record
}

/// A summary of the input.
#[derive(Default)]
struct Contents {
    has_logged_commands: bool,
    /// Whether a key consists of several commands or pieces. Only storing them shows whether they fit together.
    has_divided_keys: bool,
    /// The code of each function library.
    libraries: Vec<Vec<u8>>,
}

impl Contents {
    fn scan(&mut self, file: &InputFile, report: &mut Report) -> Result<(), Stop> {
        reader::read(file, |record| {
            match record {
                Record::Command { words, position, role: Role::Logged } => {
                    self.has_logged_commands = true;
                    // An append-only file begins with SELECT. A file that begins with SET is probably an export from an earlier release
                    // of dht, which did not mark the beginning and the end of an export.
                    if position == 0 && words[0] == b"SET" {
                        report.note(format!(
                            "{} has no markers of its beginning and end, so the import cannot verify that it is complete",
                            file.name
                        ));
                    }
                }
                Record::Command { .. } => self.has_divided_keys = true,
                Record::Library(code) => self.libraries.push(code),
                Record::Note(note) => report.note(note),
                Record::Key(_, piece) => self.has_divided_keys |= !piece.is_last,
                Record::Select(_) => {}
            }
            Ok(())
        })
    }
}

/// Reads files that are snapshots or exports, and passes each key to `visit` as soon as the whole key has been read.
fn stream(
    files: &[InputFile],
    has_only_keys: bool,
    mut visit: impl FnMut(Loaded<'_>) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    let mut loader = Loader::new(now());
    // The name of the key that is being loaded.
    let mut current: Option<Vec<u8>> = None;
    for file in files {
        let read = reader::read(file, |record| {
            if !matches!(record, Record::Command { role: Role::ContinuesKey, .. }) {
                current.take().map_or(Ok(()), |name| loader.take(&name, &mut visit))?;
            }
            match record {
                Record::Select(database) => {
                    loader.select(database).map_err(|failure| unsupported("SELECT", &failure))
                }
                Record::Key(key, piece) => {
                    loader.assemble(&key, piece, |reason| inconsistent(&file.name, reason), &mut visit)
                }
                _ if has_only_keys => {
                    Err(ExitError::unreadable("the input has more than the keys of a snapshot"))
                }
                Record::Command { role: Role::Logged, .. } => {
                    Err(ExitError::unreadable("the input changed after it was verified"))
                }
                Record::Command { words, position, role } => {
                    if role == Role::BeginsKey {
                        current = Some(words[1].to_vec());
                    }
                    let place = || format!("{} at byte {position} of {}", words[0].escape_ascii(), file.name);
                    loader.execute(&words).map_err(|failure| unsupported(&place(), &failure))
                }
                Record::Library(_) | Record::Note(_) => Ok(()),
            }
        });
        read.map_err(|stop| stop.error)?;
    }
    current.map_or(Ok(()), |name| loader.take(&name, visit))
}
