//! File operations in a worker's directory, which holds the large arguments that slots read and the large results that they
//! write.
//!
//! A user's function can put anything at the path where the worker expects its result, such as a symbolic link to a file that only the
//! worker may read, or a pipe that blocks. The worker therefore checks the real path of each file that it has opened, and accepts only
//! regular files.

use faas::worker::Files;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Linux's `O_NONBLOCK`, which has the same value on all supported architectures.
const NON_BLOCKING: i32 = 0o4000;

/// Implements [`Files`] on the real file system.
#[derive(Debug)]
pub(super) struct WorkerFiles;

impl Files for WorkerFiles {
    fn append(&self, path: &str, bytes: &[u8]) -> Result<(), String> {
        let append = || OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.write_all(bytes);
        append().map_err(|error| error.to_string())
    }

    fn publish(&self, from: &str, to: &str) -> Result<(), String> {
        let publish = || {
            std::fs::set_permissions(from, Permissions::from_mode(0o444))?;
            std::fs::rename(from, to)
        };
        publish().map_err(|error| error.to_string())
    }

    fn take(&self, path: &str) -> Result<Vec<u8>, String> {
        take(Path::new(path)).map_err(|error| error.to_string())
    }

    fn remove(&self, path: &str) {
        // The file may already be gone.
        let _ = std::fs::remove_file(path);
    }
}

/// Reads a file and then removes it. `path` has the form `SLOT_DIRECTORY/SUBDIRECTORY/NAME`.
fn take(path: &Path) -> io::Result<Vec<u8>> {
    let no_file = || io::Error::other("it is not a regular file in the slot's directory");
    let (folder, name) = path.parent().zip(path.file_name()).ok_or_else(no_file)?;
    let (slot, folder_name) = folder.parent().zip(folder.file_name()).ok_or_else(no_file)?;
    // A slot can replace entries in its directory, but not the directory itself. Symbolic links on the way to the slot's directory can
    // therefore be trusted, but links inside that directory cannot.
    let real_folder = slot.canonicalize()?.join(folder_name);
    let folder = open_exactly(folder, &real_folder)?;
    let path = fd_path(&folder).join(name);
    let mut file = open_exactly(&path, &real_folder.join(name))?;
    let found = file.metadata()?;
    if !found.is_file() {
        return Err(no_file());
    }
    let mut bytes = Vec::with_capacity(found.len() as usize);
    // Limit the read, because the file may still be growing.
    (&mut file).take(found.len()).read_to_end(&mut bytes)?;
    std::fs::remove_file(&path)?;
    Ok(bytes)
}

/// Opens `path`, and fails unless it resolves to `real_path`.
fn open_exactly(path: &Path, real_path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).custom_flags(NON_BLOCKING).open(path)?;
    if std::fs::read_link(fd_path(&file))? == real_path {
        Ok(file)
    } else {
        Err(io::Error::other("its path contains a link"))
    }
}

fn fd_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn published_arguments_are_complete_and_read_only() {
        let folder = tempfile::tempdir().expect("the directory is writable");
        let path = |name| folder.path().join(name).display().to_string();
        let (part, whole) = (path("a.part"), path("a"));
        assert_eq!(WorkerFiles.append(&part, b"12"), Ok(()));
        assert_eq!(WorkerFiles.append(&part, b"34"), Ok(()));
        assert_eq!(WorkerFiles.publish(&part, &whole), Ok(()));
        assert_eq!(std::fs::read(&whole).expect("the path exists"), b"1234");
        assert_eq!(std::fs::metadata(&whole).expect("the path exists").permissions().mode() & 0o777, 0o444);
        WorkerFiles.remove(&whole);
        assert!(!Path::new(&whole).exists());
    }

    #[test]
    fn take_accepts_only_regular_files_in_the_slot_directory() {
        let folder = tempfile::tempdir().expect("the directory is writable");
        let (slot, secret) = (folder.path().join("7"), folder.path().join("secret"));
        std::fs::create_dir_all(slot.join("data-out/folder")).expect("the path is unused");
        std::fs::create_dir(&secret).expect("the path is unused");
        for path in [slot.join("data-out/a"), secret.join("a")] {
            std::fs::write(path, "1234").expect("the directory is writable");
        }
        symlink(secret.join("a"), slot.join("data-out/link")).expect("the path is unused");
        symlink(&secret, slot.join("linked")).expect("the path is unused");
        let take = |path: &str| take(&slot.join(path)).map_err(|why| why.to_string());
        assert_eq!(take("data-out/a"), Ok(b"1234".to_vec()));
        assert!(!slot.join("data-out/a").exists(), "the file should have been removed");
        let refused = |path, words: &str| {
            let why = take(path).expect_err(path);
            assert!(why.contains(words), "{path}: {why}");
        };
        refused("data-out/a", "No such file");
        refused("data-out/folder", "not a regular file");
        refused("data-out/link", "a link");
        refused("linked/a", "a link");
        assert!(secret.join("a").exists());
    }
}
