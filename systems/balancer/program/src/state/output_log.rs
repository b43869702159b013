//! Stores the recent output of each application in two files, with one JSON object per line.
//!
//! When the current file is full, it is renamed to replace the older file. A reader's position consists of a file's
//! inode number and an offset, so the position stays valid after that rename, and can be used by another balancer
//! process.

use crate::access_log::lock;
use balancer::{Output, OutputLine, OutputQuery};
use cli::process::logs::{self, Level};
use reactor::create_private_folder;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::{Mutex, Once};

/// The size in bytes at which a file is rotated.
const FILE_MAX: u64 = 2 << 20;

#[derive(Debug)]
pub(super) struct OutputLog {
    directory: PathBuf,
    /// This lock keeps two threads from rotating the same file. A reader holds it while opening both files, because a rotation
    /// between the two opens would give the reader the same file twice.
    rotation: Mutex<()>,
    warning: Once,
}

impl OutputLog {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, rotation: Mutex::new(()), warning: Once::new() }
    }

    /// Returns the paths of the current file and of the older one.
    fn paths(&self, app: &str) -> [PathBuf; 2] {
        ["log", "old"].map(|extension| self.directory.join(format!("{app}.{extension}")))
    }

    /// Appends lines. If they cannot be written, for example because the disk is full, they are dropped so that the replica keeps
    /// running. Only the first such failure is logged.
    pub(super) fn append(&self, app: &str, lines: &[OutputLine]) {
        if let Err(error) = self.try_append(app, lines) {
            let message =
                format!("cannot store the output of replicas in {}: {error}", self.directory.display());
            crate::log_losses::report("the output of replicas", &message);
            self.warning.call_once(|| logs::say(Level::Warn, &message));
        }
    }

    fn try_append(&self, app: &str, lines: &[OutputLine]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for line in lines {
            serde_json::to_writer(&mut bytes, line)?;
            bytes.push(b'\n');
        }
        let [current, old] = self.paths(app);
        let _guard = lock(&self.rotation);
        match current.metadata() {
            Ok(metadata) if metadata.len() >= FILE_MAX => fs::rename(&current, old)?,
            Ok(_) => {}
            Err(_) => create_private_folder(&self.directory)?,
        }
        File::options().append(true).create(true).mode(0o600).open(current)?.write_all(&bytes)
    }

    pub(super) fn read(&self, app: &str, query: &OutputQuery) -> Output {
        let files = {
            let _guard = lock(&self.rotation);
            self.paths(app).map(File::open)
        };
        let mut output = Output::default();
        for file in files.into_iter().flatten() {
            if !read_backwards(file, query, &mut output).unwrap_or(false) {
                break;
            }
        }
        output.lines.reverse();
        output
    }
}

/// Adds a file's matching lines to `output`, newest first. Returns whether the older file is needed too.
fn read_backwards(mut file: File, query: &OutputQuery, output: &mut Output) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let prefix = format!("{}-", metadata.ino());
    let offset = query.after.as_ref().and_then(|after| after.strip_prefix(&prefix)?.parse().ok());
    let offset = offset.filter(|offset| *offset <= metadata.len());
    let start = file.seek(SeekFrom::Start(offset.unwrap_or(0)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
    if output.next.is_empty() {
        output.next = format!("{prefix}{}", start + bytes.len() as u64);
    }
    let lines = bytes.rsplit(|byte| *byte == b'\n').flat_map(serde_json::from_slice::<OutputLine>);
    let matching = lines.filter(|line| {
        line.time_ms >= query.since_ms && query.version.is_none_or(|version| version == line.version)
    });
    output.lines.extend(matching.take(query.lines - output.lines.len()));
    Ok(offset.is_none() && output.lines.len() < query.lines)
}
