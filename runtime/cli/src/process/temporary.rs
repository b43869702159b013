//! Private directories in the shared temporary directory. Their names are random, so that no other user can create them
//! in advance.
//!
//! Directories left behind by killed programs are removed, but those of running programs must stay. A process ID cannot show
//! whether a directory's owner is still running, because containers may share the temporary directory without sharing a PID
//! namespace. Each directory therefore contains a file that its owner keeps locked. The kernel releases the lock when the last
//! process that holds it exits, so an unlocked file means that the directory is abandoned.

use super::logs::{self, Level};
use reactor::ExitError;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use tempfile::TempDir;

/// Container runtimes keep this directory writable when the root is read-only.
pub const SHARED_MEMORY: &str = "/dev/shm";

/// The file that is locked while a directory is in use. The cleanup of abandoned directories skips any directory that lacks this file.
const LOCK: &str = ".in-use";

/// The maximum number of attempts to create a directory. An attempt fails if another process mistakes the new directory for an
/// abandoned one, and removes it before this process has locked it.
const ATTEMPTS_MAX: usize = 10;

/// A temporary directory that is removed with its contents on drop.
#[derive(Debug)]
pub struct TemporaryFolder {
    folder: TempDir,
    /// The locks on the file `LOCK`, and on the directory itself, which systemd-tmpfiles then leaves alone.
    _locks: [File; 2],
}

impl TemporaryFolder {
    /// Creates a directory whose name starts with `prefix`, and removes abandoned directories with the same prefix.
    /// `mode` is 0o711 if other users must traverse the directory, and 0o700 otherwise. If the disk is full, or if `/tmp` is unusable and
    /// `TMPDIR` is not set, the directory is created in shared memory.
    ///
    /// # Errors
    /// Fails with exit status 3 if the directory cannot be created.
    pub fn new(prefix: &str, mode: u32) -> Result<Self, ExitError> {
        Self::with_fallbacks(prefix, mode, &[Some(Path::new(SHARED_MEMORY))])
    }

    /// Like [`new`](Self::new), but tries `fallbacks` in turn in place of an unusable `/tmp`.
    ///
    /// # Errors
    /// Fails like `new`.
    pub fn with_fallbacks(prefix: &str, mode: u32, fallbacks: &[Option<&Path>]) -> Result<Self, ExitError> {
        let parent = std::env::temp_dir();
        Self::within(&parent, prefix, mode).or_else(|error| {
            let others = match error.kind() {
                io::ErrorKind::StorageFull => &[Some(Path::new(SHARED_MEMORY))],
                _ if std::env::var_os("TMPDIR").is_none() => fallbacks,
                _ => &[],
            };
            let problem = format!("cannot create a directory in {}: {error}", parent.display());
            let advice = "set TMPDIR to use another location";
            let found = others.iter().flatten().find_map(|other| Self::within(other, prefix, mode).ok());
            let folder = found.ok_or_else(|| ExitError::machine(format!("{problem}; {advice}")))?;
            logs::say(
                Level::Warn,
                &format!("{problem}; using {} instead; {advice}", folder.path().display()),
            );
            Ok(folder)
        })
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Like [`new`](Self::new), but creates the directory in `parent`.
    ///
    /// # Errors
    /// Fails if `parent` is not writable.
    pub fn within(parent: &Path, prefix: &str, mode: u32) -> io::Result<Self> {
        remove_abandoned(parent, prefix);
        for _ in 0..ATTEMPTS_MAX {
            let folder = tempfile::Builder::new()
                .prefix(prefix)
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(parent)?;
            let lock = File::create(folder.path().join(LOCK))?;
            lock.lock()?;
            if folder.path().exists() {
                // Set the mode in a separate call, because the umask could clear bits of a mode that is given at creation.
                std::fs::set_permissions(folder.path(), Permissions::from_mode(mode))?;
                let directory = File::open(folder.path())?;
                // Some network file systems cannot lock a directory.
                let _ = directory.try_lock_shared();
                return Ok(Self { folder, _locks: [lock, directory] });
            }
        }
        Err(io::Error::other("another process keeps removing it"))
    }
}

/// Removes this user's directories whose lock is not held. Errors are ignored.
fn remove_abandoned(parent: &Path, prefix: &str) {
    let Ok(own_uid) = std::fs::metadata("/proc/self").map(|process| process.uid()) else { return };
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(prefix)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == own_uid);
        let Some(lock) = is_ours.then(|| File::open(entry.path().join(LOCK)).ok()).flatten() else {
            continue;
        };
        if lock.try_lock().is_ok() {
            // Hold the lock during the removal. If another process has only just created this directory, that process waits for
            // the lock, finds that the directory is gone, and creates a new one.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_abandoned_directories_and_keeps_those_in_use() {
        let parent = tempfile::tempdir().expect("the directory is writable");
        let make = |mode| {
            TemporaryFolder::within(parent.path(), "ringwise-test-", mode).expect("the directory is writable")
        };
        let used = make(0o711);
        let abandoned = parent.path().join("ringwise-test-1");
        std::fs::create_dir_all(abandoned.join("within")).expect("the path is unused");
        File::create(abandoned.join(LOCK)).expect("the path is unused");
        let unrelated = parent.path().join("ringwise-test-notes");
        std::fs::create_dir(&unrelated).expect("the path is unused");
        let next = make(0o700);
        let mode =
            |folder: &TemporaryFolder| folder.path().metadata().expect("the path exists").mode() & 0o777;
        assert_eq!((mode(&used), mode(&next)), (0o711, 0o700));
        assert!(!abandoned.exists() && unrelated.exists());
        let path_of_next = next.path().to_owned();
        drop(next);
        assert!(!path_of_next.exists() && used.path().exists());
    }
}
