//! Permissions and locking for the data directory. Only one process may use the directory at a time. The directory holds clients' data, so
//! only the user who owns it has access.

use std::fs::{self, DirBuilder, DirEntry, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long to retry a lock that may be released soon. A killed process holds its lock until the kernel has finished
/// terminating it, and a newly forked process shares its parent's lock until it calls `exec`.
const LOCK_RETRY_FOR: Duration = Duration::from_secs(1);
const LOCK_RETRY_EVERY: Duration = Duration::from_millis(10);

/// The permission bits for the group and for other users.
const FOR_OTHERS: u32 = 0o077;
/// The sticky bit, which marks shared directories such as /tmp.
const STICKY: u32 = 0o1000;

/// The name prefixes of the files that Ringwise creates in a data directory.
const OWN_FILE_PREFIXES: [&str; 8] =
    ["core-", "era-", "node-", "log-", "cluster.key", "members", "crashed-", "blobs"];

/// Creates a directory and its missing parents, accessible only to their owner. An existing directory is made private
/// too, unless it is shared (like /tmp) or contains unrelated files.
///
/// The parent of each new directory is synced. Otherwise a power cut could lose the directory together with all its synced files.
///
/// # Errors
/// Fails if the directory cannot be created or synced.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    let path = &std::path::absolute(path)?;
    let new_count = path.ancestors().take_while(|folder| !folder.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    // A parent that may be written but not read cannot be opened, and so cannot be synced.
    for parent in path.ancestors().skip(1).take(new_count).flat_map(File::open) {
        parent.sync_all()?;
    }
    if entries(path).all(|entry| is_ours(&entry)) {
        make_private(path);
    }
    Ok(())
}

/// Returns options that create a file that only its owner can access.
pub(crate) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Makes Ringwise's files in `folder` private. Files that an earlier release has created may be readable by other
/// users.
pub(crate) fn make_files_private(folder: &Path) {
    entries(folder).filter(is_ours).for_each(|entry| make_private(&entry.path()));
}

fn entries(folder: &Path) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

fn is_ours(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    OWN_FILE_PREFIXES.iter().any(|begin| name.as_encoded_bytes().starts_with(begin.as_bytes()))
}

/// Removes all permissions for the group and for other users. Does nothing if `path` belongs to another user, is a
/// symlink, or has the sticky bit.
fn make_private(path: &Path) {
    let Ok(found) = fs::symlink_metadata(path) else { return };
    let mode = found.mode() & 0o7777;
    // SAFETY: `geteuid` has no preconditions.
    let is_own = found.uid() == unsafe { libc::geteuid() };
    if is_own && !found.is_symlink() && mode & STICKY == 0 && mode & FOR_OTHERS != 0 {
        let _ = fs::set_permissions(path, Permissions::from_mode(mode & !FOR_OTHERS));
    }
}

/// Tries to take a lock, and retries briefly while it is held elsewhere. Returns the last result.
pub(crate) fn retry_lock(attempt: impl Fn() -> Result<(), TryLockError>) -> Result<(), TryLockError> {
    let until = Instant::now() + LOCK_RETRY_FOR;
    loop {
        match attempt() {
            Err(TryLockError::WouldBlock) if Instant::now() < until => std::thread::sleep(LOCK_RETRY_EVERY),
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_with_unrelated_files_keeps_its_permissions() {
        let folder = std::env::temp_dir().join(format!("private-test-shared-{}", std::process::id()));
        let mode = || fs::metadata(&folder).unwrap().mode() & 0o777;
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("notes"), "of the owner").unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        create_private_folder(&folder).unwrap();
        assert_eq!(mode(), 0o755);
        fs::rename(folder.join("notes"), folder.join("era-0001-of-2")).unwrap();
        create_private_folder(&folder).unwrap();
        assert_eq!(mode(), 0o700);
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn new_and_existing_data_is_made_private() {
        let shared = std::env::temp_dir().join(format!("private-test-{}", std::process::id()));
        let folder = shared.join("above/data");
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        create_private_folder(&folder).unwrap();
        assert_eq!((mode(&folder), mode(&shared.join("above"))), (0o700, 0o700));
        let (old, new) = (folder.join("core-0-old.log"), folder.join("core-0-new.log"));
        fs::write(&old, "kept").unwrap();
        for (path, open) in [(&old, 0o644), (&folder, 0o755), (&shared, 0o1777)] {
            fs::set_permissions(path, Permissions::from_mode(open)).unwrap();
        }
        create_private_folder(&shared).unwrap();
        create_private_folder(&folder).unwrap();
        make_files_private(&folder);
        private_file().write(true).create(true).truncate(true).open(&new).unwrap();
        assert_eq!((mode(&folder), mode(&old), mode(&new)), (0o700, 0o600, 0o600));
        assert_eq!(mode(&shared), 0o1777, "a shared directory should keep its permissions");
        fs::remove_dir_all(&shared).unwrap();
    }
}
