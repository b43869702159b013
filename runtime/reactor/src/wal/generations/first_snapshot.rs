//! Gives a new data directory its initial contents, before the service starts.
//!
//! A *generation* is a subdirectory with the logs of a fixed number of cores. The initial contents are stored as the snapshot of generation
//! 0, which has one core. The snapshot is written under a temporary name, and is renamed when it is complete.
//!
//! Cores create their logs before they serve clients. A directory without logs has therefore never served a client, and its initial
//! contents may safely be written again.

use super::{Generation, directory_name, list, lock_directory};
use crate::files::{create_private_folder, private_file};
use crate::lifecycle::fatal::ExitError;
use crate::wal::disk_format::{FileKind, Header};
use crate::wal::errors::unusable;
use crate::wal::file_names::{segment_name, snapshot_name, watermark_name};
use crate::wal::snapshot::Snapshot;
use crate::wal::watermark::Watermark;
use machine::{CoreId, NodeId, ShardInfo};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The initial contents of a data directory, for a service that runs with
/// [`RecoveryScope::All`](super::RecoveryScope::All). Dropping this value without calling [`commit`](Self::commit)
/// leaves the directory without data.
#[derive(Debug)]
pub struct FirstSnapshot {
    /// The directory of the generation.
    path: PathBuf,
    file: File,
    snapshot: Snapshot,
    /// A handle to the data directory. The directory stays locked until this handle is closed.
    data: File,
}

impl FirstSnapshot {
    /// Begins the snapshot. Returns `None` if a service has already used the directory. All methods of this type block.
    ///
    /// # Errors
    /// Returns exit status 5 if the directory cannot be written, or if another process uses it.
    pub fn begin(data: &Path, node: NodeId, system: &str, version: u32) -> Result<Option<Self>, ExitError> {
        let wrong = |error: io::Error| unusable(data, error);
        create_private_folder(data).map_err(wrong)?;
        let lock = lock_directory(data)?;
        if Self::is_used(data).map_err(wrong)? {
            return Ok(None);
        }
        let path = data.join(directory_name(0, 1));
        if path.exists() {
            fs::remove_dir_all(&path).map_err(wrong)?;
        }
        create_private_folder(&path).map_err(wrong)?;
        let file = private_file()
            .create_new(true)
            .write(true)
            .open(path.join(snapshot_name(0, true)))
            .map_err(wrong)?;
        let mut snapshot = Snapshot::new();
        let shard = ShardInfo { node, core: CoreId(0), cores: 1 };
        let header = Header {
            kind: FileKind::Snapshot,
            system: system.to_owned(),
            version,
            shard,
            base: 0,
            salt: snapshot.salt,
            number: 0,
        };
        snapshot.in_flight.extend(header.write());
        Ok(Some(Self { path, file, snapshot, data: lock }))
    }

    /// Whether a service has used the directory.
    pub fn is_used(data: &Path) -> io::Result<bool> {
        list(data)?.iter().try_fold(false, |is_used, generation| Ok(is_used || was_used(generation)?))
    }

    /// Appends a part of at most [`RECORD_MAX`](crate::wal::RECORD_MAX) bytes.
    ///
    /// # Errors
    /// Returns exit status 5 if the file cannot be written.
    pub fn write(&mut self, part: &[u8]) -> Result<(), ExitError> {
        self.snapshot.add_part(part);
        self.flush().map_err(|error| unusable(&self.path, error))
    }

    /// Makes the snapshot durable. The service recovers the snapshot at its next startup.
    ///
    /// # Errors
    /// Returns exit status 5 if the file cannot be written.
    pub fn commit(mut self) -> Result<(), ExitError> {
        self.snapshot.commit(0);
        self.publish().map_err(|error| unusable(&self.path, error))
    }

    /// Like [`commit`](Self::commit), but also creates an empty log, so that no later `FirstSnapshot` replaces this one.
    ///
    /// # Errors
    /// The errors of `commit`.
    pub fn commit_for_good(mut self) -> Result<(), ExitError> {
        self.snapshot.commit(0);
        self.publish()
            .and_then(|()| self.add_file(&segment_name(0, 0), ""))
            .map_err(|error| unusable(&self.path, error))
    }

    fn add_file(&self, name: &str, text: &str) -> io::Result<()> {
        let mut file = private_file().create_new(true).write(true).open(self.path.join(name))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        File::open(&self.path)?.sync_all()
    }

    fn publish(&mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync_all()?;
        fs::rename(self.path.join(snapshot_name(0, true)), self.path.join(snapshot_name(0, false)))?;
        File::open(&self.path)?.sync_all()?;
        self.add_file(
            &watermark_name(0),
            &Watermark { has_snapshot: true, ..Watermark::default() }.encode(),
        )?;
        self.data.sync_all()
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.snapshot.is_written() {
            self.snapshot.begin_write();
            let bytes = self.snapshot.next_bytes();
            self.file.write_all(bytes)?;
            self.snapshot.wrote(bytes.len());
        }
        Ok(())
    }
}

impl Drop for FirstSnapshot {
    fn drop(&mut self) {
        // Remove the unfinished snapshot. After a commit, that file no longer exists. If the removal fails, the next
        // call of `begin` removes the file.
        if fs::remove_file(self.path.join(snapshot_name(0, true))).is_ok() {
            drop(fs::remove_dir(&self.path));
        }
    }
}

/// Whether a service has written a log or a snapshot in this generation. The snapshot and the watermark of generation 0 do not count,
/// because `FirstSnapshot` writes them.
fn was_used(generation: &Generation) -> io::Result<bool> {
    for entry in fs::read_dir(&generation.path)? {
        let path = entry?.path();
        let kind = path.extension().unwrap_or_default();
        if kind == "log" || (generation.number > 0 && (kind == "snapshot" || kind == "watermark")) {
            return Ok(true);
        }
    }
    Ok(false)
}
