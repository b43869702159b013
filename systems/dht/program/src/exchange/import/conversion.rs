//! Converts the files of Redis into the first snapshot of a data directory. The snapshot is committed only if it holds all their data.

use super::input::{self, InputFile};
use super::redis_files::{FileSettings, RedisFile};
use super::report::Report;
use super::source::Source;
use dht::Config;
use dht::import::SnapshotWriter;
use reactor::{ExitError, FirstSnapshot};
use std::path::Path;
use std::sync::mpsc::{self, SyncSender};
use std::thread;

/// The most parts of the snapshot that wait to be written.
const QUEUED_PARTS_MAX: usize = 8;

/// Writes the snapshot, and returns the number of its keys. `begin` begins the snapshot again.
pub(crate) fn convert(
    file: &RedisFile,
    settings: FileSettings<'_>,
    mut snapshot: FirstSnapshot,
    begin: impl Fn() -> Result<Option<FirstSnapshot>, ExitError>,
    config: &Config,
) -> Result<u64, ExitError> {
    let path = file.path();
    // Nearly every dump has only keys and is intact, so it is first converted in one pass. The general way then reports any problem.
    if file.is_snapshot() {
        let source = Source::OnlyKeys(open(file)?);
        if let Ok(count) = write(source, path, snapshot, Report::silent(), config) {
            return Ok(count);
        }
        snapshot =
            begin()?.ok_or_else(|| ExitError::unreadable("another process has used the data directory"))?;
    }
    let mut report = Report::logged();
    let truncation_hint = (settings.flag("aof-load-truncated") == Some(false))
        .then_some("`aof-load-truncated yes` loads the complete part");
    let source = Source::verify(
        open(file)?,
        truncation_hint,
        &config.renamed_commands,
        config.settings.message_window,
        &mut report,
    )?;
    write(source, path, snapshot, report, config)
}

/// Encodes the keys on this thread, and writes them on another.
fn write(
    source: Source,
    path: &Path,
    mut snapshot: FirstSnapshot,
    report: Report,
    config: &Config,
) -> Result<u64, ExitError> {
    let (parts, received) = mpsc::sync_channel::<Vec<u8>>(QUEUED_PARTS_MAX);
    let (count, written) = thread::scope(|scope| {
        let writing = scope.spawn(|| received.into_iter().try_for_each(|part| snapshot.write(&part)));
        (encode(source, path, parts, report, config), writing.join())
    });
    written.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    count.and_then(|count| snapshot.commit().map(|()| count))
}

fn encode(
    source: Source,
    path: &Path,
    parts: SyncSender<Vec<u8>>,
    mut report: Report,
    config: &Config,
) -> Result<u64, ExitError> {
    let mut writer = SnapshotWriter::default();
    source.libraries().iter().for_each(|library| writer.add_library(library));
    // The writing thread stops only because of an error, which replaces this one.
    let send = |part: &[u8]| {
        parts.send(part.to_vec()).map_err(|_| ExitError::unreadable("the snapshot was not written"))
    };
    let mut written = Ok(());
    source.each_key(|loaded| {
        match report.count_if_missing(loaded) {
            Some(key) if key.database >= config.settings.limits.databases.into() => {
                report.leave_out(key.name(), &format!("keys of database {}", key.database));
            }
            Some(key) if key.name().len() > config.settings.limits.key_max => {
                report.leave_out(key.name(), "keys whose name is too long")
            }
            Some(key) => {
                report.imported += 1;
                writer.add(&key, |part| written = send(part));
            }
            None => {}
        }
        written.clone()
    })?;
    let problems = report.problems();
    if !problems.is_empty() {
        let sentence = format!(
            "dht cannot hold all data of {}: it read {} keys{problems}",
            path.display(),
            report.imported
        );
        return Err(ExitError::unreadable(sentence));
    }
    writer.flush(|part| written = send(part));
    written.map(|()| report.imported)
}

fn open(file: &RedisFile) -> Result<Vec<InputFile>, ExitError> {
    let open_part = |path: &Path| match input::open_file(path)? {
        // An empty append-only file is valid, because it stays empty until the first write.
        part if part.length == 0 && file.is_snapshot() => {
            Err(ExitError::unreadable(format!("{} is empty", part.name)))
        }
        part => Ok(part),
    };
    file.parts()?.iter().map(|path| open_part(path)).collect()
}
