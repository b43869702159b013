//! The ways in which a file can be opened.

use super::file::File;
use machine::file_io::OpenFlags;
use machine::file_io::custom_flags::{O_APPEND, O_DIRECT, O_TRUNC};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The options with which a [`File`] is opened. They have the same meanings as in `std::fs::OpenOptions`.
#[derive(Clone, Debug, Default)]
pub struct OpenOptions(OpenFlags);

impl File {
    /// Opens a file for reading, or a directory for [`sync_all`](Self::sync_all).
    pub async fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().read(true).open(path).await
    }

    /// Creates or empties a file, and opens it for writing.
    pub async fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().write(true).create(true).truncate(true).open(path).await
    }

    /// Creates a file for reading and writing. Fails with `AlreadyExists` if the name is taken.
    pub async fn create_new(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::options().read(true).write(true).create_new(true).open(path).await
    }

    /// Returns [`OpenOptions::new`].
    #[must_use]
    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }
}

impl OpenOptions {
    /// Returns options that are all off.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Allows reads.
    pub fn read(&mut self, read: bool) -> &mut Self {
        self.0.read = read;
        self
    }

    /// Allows writes.
    pub fn write(&mut self, write: bool) -> &mut Self {
        self.0.write = write;
        self
    }

    /// Allows writes, which always go to the end of the file, even if it has other writers (`O_APPEND`). An append of up to 2 MiB is
    /// one write, so other appends cannot tear it.
    pub fn append(&mut self, append: bool) -> &mut Self {
        self.0.append = append;
        self
    }

    /// Empties an existing file.
    pub fn truncate(&mut self, truncate: bool) -> &mut Self {
        self.0.truncate = truncate;
        self
    }

    /// Creates the file if it is missing.
    pub fn create(&mut self, create: bool) -> &mut Self {
        self.0.create = create;
        self
    }

    /// Creates the file, and fails with `AlreadyExists` if the name is taken.
    pub fn create_new(&mut self, create_new: bool) -> &mut Self {
        self.0.create_new = create_new;
        self
    }

    /// Bypasses the page cache (`O_DIRECT`). Use [`File::read_aligned_at`] and [`File::write_aligned_at`], because the other reads and
    /// writes then fail with `InvalidInput`. So does opening, on a file system without direct I/O. Writes still need a sync.
    ///
    /// It cannot be combined with [`append`](Self::append), because file systems such as XFS let direct appends overwrite each other.
    pub fn direct(&mut self, direct: bool) -> &mut Self {
        self.0.direct = direct;
        self
    }

    /// Sets further flags of open(2), such as `libc::O_DSYNC` or `libc::O_NOFOLLOW`. The bits of the access mode are ignored.
    ///
    /// The simulator follows `O_SYNC`, `O_DSYNC`, `O_DIRECTORY` and the flags that have their own methods here. It refuses `O_PATH` and
    /// `O_TMPFILE` with `Unsupported`. The other flags make no difference there.
    pub fn custom_flags(&mut self, flags: i32) -> &mut Self {
        self.0.custom = flags;
        self
    }

    /// Opens a file. Fails with `InvalidInput` if the options contradict each other.
    pub async fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let mut flags = self.0;
        flags.direct |= flags.has(O_DIRECT);
        // Unlike the method, the flag does not allow writes, and does not exclude `truncate`.
        if flags.write && flags.has(O_APPEND) {
            flags.append = true;
            flags.custom |= if std::mem::take(&mut flags.truncate) { O_TRUNC } else { 0 };
        }
        if flags.append && flags.direct {
            let message = "a file cannot both append and use direct I/O, because its writes could overwrite each other: \
                           open it with `write`, and choose the offsets yourself";
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        File::open_with(path.as_ref(), flags).await
    }
}
