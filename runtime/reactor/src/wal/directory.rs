//! The directory of one core's log, and the creation and removal of its files.
//!
//! - `core-N-SERIAL.log` is a *segment*, which holds a part of the log's records, or a *spare*. A spare is a file that is ready to become
//!   the next segment. It has been [given its size](Preparation) in advance, which the code calls *prewritten*.
//! - `core-N.snapshot` is the last complete snapshot.
//! - `core-N.snapshot.new` is a snapshot that is being written.
//! - `core-N.watermark` records [how far the log is durable](super::watermark).
//!
//! A `.log` file is never renamed. Its header, and not its name, determines whether it is a segment and where it
//! belongs in the log. The directory therefore does not change when a spare becomes a segment, or when an obsolete segment is reused as a
//! spare. If the name mattered, each such change would need a sequence of renames and syncs that survives a power cut at every step.

use super::calls::{Call, Calls};
use super::direct_writes::supports_direct_writes;
use super::disk_format::{FileKind, HEADER, Header, watermarked};
use super::errors::unusable;
use super::file_names::{segment_name, segment_names, serial_of, snapshot_name};
use super::operation::{DiskError, file_error};
use super::recovery::Source;
use crate::files::{create_private_folder, private_file, retry_lock};
use crate::lifecycle::fatal::ExitError;
use crate::syscall::{FileSystem, allocate};
use crate::thread_pool::SYSTEM_CALLS;
use machine::file_io::BLOCK;
use std::cell::{Cell, RefCell};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A spare takes at most this fraction of the free space, so that a small disk gets small segments.
const SPARE_DIVISOR: u64 = 8;

/// The location and identity of a core's log files.
#[derive(Debug)]
pub(super) struct LogDirectory {
    /// The handle through which the directory is synced.
    pub(super) file: File,
    pub(super) source: Source,
    /// The name of a snapshot that is being written.
    pub(super) new_snapshot: String,
    /// The size to which a segment is prewritten on a large disk, in bytes.
    pub(super) segment_bytes: u64,
    /// The number of logs that grow in this directory.
    pub(super) writers: u64,
    pub(super) has_watermark: bool,
    pub(super) preparation: Preparation,
    calls: Option<RefCell<Calls>>,
    /// Set once the disk has refused a direct write.
    is_buffered: Cell<bool>,
    next_serial: u32,
    /// This lock is held while the log is open, because two writers would corrupt the log.
    _lock: File,
}

/// How a new spare gets its size. Either way, it occupies its disk space and reads as zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preparation {
    /// Syncs are quickest, but the disk writes each block twice.
    ZeroFill,
    /// The blocks are only allocated, so each sync must also record which of them have been written.
    Allocate,
}

/// A file of the log that is open for writing.
#[derive(Debug)]
pub(super) struct LogFile {
    pub(super) name: String,
    pub(super) descriptor: File,
    /// Whether writes bypass the page cache.
    pub(super) is_direct: bool,
    /// The number of bytes that have been [prepared](Preparation) and synced. Overwriting them does not change the file's size.
    pub(super) prewritten: u64,
}

impl LogFile {
    /// Extends an empty file without writing it, if its disk can do that about as quickly as creating the file.
    pub(super) fn try_allocate(&mut self, bytes: u64) {
        if FileSystem::of(&self.descriptor) == FileSystem::LocalDisk
            && allocate(&self.descriptor, 0, 0..bytes).is_ok()
        {
            self.prewritten = bytes;
        }
    }

    /// Makes all further writes go through the page cache. No write may be in flight. If the kernel refuses, `is_direct` stays set.
    pub(super) fn use_page_cache(&mut self) {
        // SAFETY: the descriptor is open, and the other arguments are integers. `O_DIRECT` is its only status flag.
        self.is_direct &= unsafe { libc::fcntl(self.descriptor.as_raw_fd(), libc::F_SETFL, 0) } != 0;
    }
}

/// A segment that precedes the current one.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: u64,
    pub(super) name: String,
    /// Set if a write or sync of the file failed. It is then never reused.
    pub(super) is_given_up: bool,
}

/// Options for the write-ahead log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The size of a segment in bytes. On first startup, each core creates two files of this size.
    /// If a batch of records does not fit in the rest of a segment, that segment grows beyond this size. Segments are
    /// smaller if they would take more than an eighth of the free disk space, or if more than four cores append records.
    pub segment_bytes: u64,
    /// The path of a journal of disk operations, for tests.
    pub calls: Option<PathBuf>,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_bytes: 32 * 1024 * 1024, calls: None }
    }
}

impl LogDirectory {
    pub(super) fn open(source: Source, options: &WalOptions) -> Result<Self, ExitError> {
        let (path, core) = (&source.path, source.shard.core.0);
        let at = |error: io::Error| unusable(path, error);
        create_private_folder(path).map_err(at)?;
        let file = File::open(path).map_err(at)?;
        let lock_path = path.join(format!("core-{core}.lock"));
        let lock = private_file().create(true).truncate(false).write(true).open(&lock_path).map_err(at)?;
        retry_lock(|| lock.try_lock()).map_err(|error| match error {
            TryLockError::WouldBlock => unusable(path, "another process is using this data directory"),
            TryLockError::Error(error) => at(error),
        })?;
        let calls = options.calls.as_deref().map(Calls::append_to).transpose().map_err(at)?;
        Ok(Self {
            file,
            new_snapshot: snapshot_name(core, true),
            source,
            segment_bytes: options.segment_bytes.next_multiple_of(BLOCK as u64).max(BLOCK as u64),
            writers: 1,
            has_watermark: false,
            preparation: Preparation::ZeroFill,
            calls: calls.map(RefCell::new),
            is_buffered: Cell::new(false),
            next_serial: 0,
            _lock: lock,
        })
    }

    pub(super) fn header(&self, kind: FileKind, base: u64, salt: u64, number: u32) -> [u8; HEADER] {
        let Source { system, version, shard, .. } = self.source.clone();
        Header { kind, system, version, shard, base, salt, number }.write()
    }

    pub(super) fn note(&self, call: &Call<'_>) {
        if let Some(calls) = &self.calls {
            calls.borrow_mut().note(call);
        }
    }

    /// Returns a new salt for the checksums of records.
    pub(super) fn salt(&self) -> u64 {
        if self.has_watermark { watermarked(random_salt()) } else { random_salt() }
    }

    /// Returns the size for a new spare, which is 0 if the disk has no room for one.
    pub(super) fn spare_bytes(&self) -> u64 {
        (self.free_bytes() / SPARE_DIVISOR / BLOCK as u64 * BLOCK as u64).min(self.segment_bytes)
    }

    /// Returns this log's share of the free disk space, which is unlimited if the file system reports no size.
    pub(super) fn free_bytes(&self) -> u64 {
        // SAFETY: an all-zero `statvfs` is valid.
        let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
        // SAFETY: the descriptor is open, and `found` is valid for writes.
        let result = unsafe { libc::fstatvfs(self.file.as_raw_fd(), &raw mut found) };
        if result != 0 || found.f_blocks == 0 {
            return u64::MAX;
        }
        found.f_bavail.saturating_mul(found.f_frsize) / self.writers
    }

    /// Returns an unused name for a segment file.
    pub(super) fn new_name(&mut self) -> String {
        let name = segment_name(self.source.shard.core.0, self.next_serial);
        self.next_serial += 1;
        name
    }

    /// Scans the existing files, so that their serial numbers are not reused.
    pub(super) fn scan_names(&mut self) -> io::Result<()> {
        let names = segment_names(&self.source.path, self.source.shard.core.0)?;
        let serials = names.iter().filter_map(|name| serial_of(name));
        self.next_serial = serials.max().map_or(0, |last| last + 1);
        Ok(())
    }

    /// Creates an empty file. Its name is durable only after the directory has been synced.
    pub(super) fn create_file(&self, name: &str) -> io::Result<LogFile> {
        self.note(&Call::Make(name));
        let path = self.source.path.join(name);
        private_file().create(true).truncate(true).write(true).open(path)?;
        self.open_file(name, 0)
    }

    /// Opens a file for writing, with `O_DIRECT` if the file system supports it.
    pub(super) fn open_file(&self, name: &str, prewritten: u64) -> io::Result<LogFile> {
        let path = self.source.path.join(name);
        let open = |flags| OpenOptions::new().write(true).custom_flags(flags).open(&path);
        let name = name.to_owned();
        match open(libc::O_DIRECT) {
            Ok(descriptor)
                if !self.is_buffered.get() && supports_direct_writes(&descriptor) != Some(false) =>
            {
                Ok(LogFile { name, descriptor, is_direct: true, prewritten })
            }
            Err(error) if error.raw_os_error() != Some(libc::EINVAL) => Err(error),
            Ok(_) | Err(_) => Ok(LogFile { name, descriptor: open(0)?, is_direct: false, prewritten }),
        }
    }

    /// Opens an obsolete segment as a spare, unless its size differs too much from that of a new spare.
    pub(super) fn reuse_file(&self, name: &str) -> Option<LogFile> {
        let size = fs::metadata(self.source.path.join(name)).ok()?.len() / BLOCK as u64 * BLOCK as u64;
        let wanted = self.spare_bytes();
        let fits = (wanted / 2..=2 * wanted).contains(&size);
        fits.then(|| self.open_file(name, size.min(self.segment_bytes)).ok())?
    }

    /// Checks whether a write's result means that the disk rejects direct writes. If so, switches this file and all
    /// later ones to the page cache, and returns true. The caller must then repeat the write.
    pub(super) fn fall_back_to_page_cache(&self, file: &mut LogFile, result: i32) -> Result<bool, DiskError> {
        let is_refused = result == -libc::EINVAL && file.is_direct;
        if is_refused {
            self.is_buffered.set(true);
            *file = self.open_file(&file.name, file.prewritten).map_err(|error| file_error(&error))?;
        }
        Ok(is_refused)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        self.note(&Call::Remove(name));
        let path = self.source.path.join(name);
        free_in_background(&path, || fs::remove_file(&path))
    }

    pub(super) fn create_snapshot(&self) -> io::Result<File> {
        self.note(&Call::Make(&self.new_snapshot));
        let path = self.source.path.join(&self.new_snapshot);
        private_file().create(true).truncate(true).write(true).open(path)
    }

    /// Removes the incomplete snapshot, if there is one.
    pub(super) fn remove_unfinished_snapshot(&self) {
        if self.source.path.join(&self.new_snapshot).exists() {
            // If this fails, the next snapshot overwrites the file.
            drop(self.remove(&self.new_snapshot));
        }
    }

    /// Replaces the previous snapshot with the new one, which must be complete and synced.
    pub(super) fn publish_snapshot(&self) -> io::Result<()> {
        let (path, to) = (&self.source.path, snapshot_name(self.source.shard.core.0, false));
        self.note(&Call::Rename(&self.new_snapshot, &to));
        let to = path.join(to);
        free_in_background(&to, || fs::rename(path.join(&self.new_snapshot), &to))
    }
}

/// Calls `unlink`, which removes or replaces the file at `path`, and lets another thread free the file's space.
///
/// The kernel frees a file's blocks and cached pages when its last reference is dropped. For a file of 150 MB, that
/// takes 30 to 90 ms (measured), during which the core would serve no request. This function therefore keeps the file
/// open during `unlink`, and closes it on another thread.
fn free_in_background(path: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    /// A file smaller than this is freed by the calling thread.
    const BYTES_MIN: u64 = 2 * 1024 * 1024;
    let file =
        File::open(path).ok().filter(|file| file.metadata().is_ok_and(|found| found.len() >= BYTES_MIN));
    unlink()?;
    if let Some(file) = file {
        // If the pool refuses the job, the job is dropped, which closes the file on this thread.
        let _ = SYSTEM_CALLS.try_run(move || drop(file));
    }
    Ok(())
}

/// Evicts a directory's logs from the page cache, so that recovery reads what is really on the disk. After a failed
/// sync, the kernel marks pages as clean even though they never reached the disk.
pub(super) fn drop_page_cache(directory: &Path) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in entries.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        // Skip a file that cannot be opened. Recovery will report that error.
        let Ok(file) = File::open(path) else { continue };
        // Sync first, because only clean pages can be evicted. An error can be ignored, because data that is still
        // unsynced was never reported as durable.
        drop(file.sync_data());
        // SAFETY: the descriptor is open, and the other arguments are integers.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }
}

pub(super) fn has_snapshot(directory: &Path, core: u16) -> bool {
    directory.join(snapshot_name(core, false)).exists()
}

/// Returns an unpredictable salt for the checksums of records.
pub(super) fn random_salt() -> u64 {
    let mut bytes = [0; 8];
    // SAFETY: `bytes` is valid for its length. If the call fails, the salt stays 0, which only removes the protection
    // against deliberately forged records.
    unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    u64::from_ne_bytes(bytes)
}
