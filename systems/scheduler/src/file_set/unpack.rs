//! Writes the entries of a file set (a job's input or output files) into a directory.
//!
//! Every name is created relative to an open directory, and no symbolic link is followed. A write therefore cannot be
//! redirected, either by a link in the set or by a process that changes the directory concurrently.

use super::{EntryKind, FileEntry, Sink};
use rustix::fs::{AtFlags, Mode, OFlags, fchmod, mkdirat, openat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::fchown;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The mode of a parent directory that has no entry of its own.
const PARENT_MODE: u32 = 0o755;

/// What to do if an entry's path already exists. A directory entry is always merged with an existing directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnClash {
    Fail,
    Skip,
    /// The old file is replaced once the new file is complete.
    Replace,
}

/// A [`Sink`] that creates files.
#[derive(Debug)]
pub struct Unpacker {
    root: Arc<File>,
    /// The subdirectory of `root` that receives the entries.
    prefix: PathBuf,
    /// The user and group ID of new files. With `None`, they belong to this process's user.
    owner: Option<u32>,
    on_clash: OnClash,
    /// The directory of the last entry, and its path.
    parent: (PathBuf, Arc<File>),
    /// The file that is being written, and its name.
    file: Option<(File, OsString)>,
    /// If set, each file is written under this temporary name, and is renamed once it is complete.
    draft: Option<OsString>,
}

impl Unpacker {
    /// Unpacks into the open directory `root`, and replaces existing files. Each file is written under the temporary name `draft`, and is
    /// renamed once it is complete.
    #[must_use]
    pub fn replacing(root: File, draft: OsString) -> Self {
        let mut unpacker = Self::new(Arc::new(root), PathBuf::new(), None, OnClash::Replace);
        unpacker.draft = Some(draft);
        unpacker
    }

    pub(crate) fn new(root: Arc<File>, prefix: PathBuf, owner: Option<u32>, on_clash: OnClash) -> Self {
        Self {
            parent: (PathBuf::new(), root.clone()),
            root,
            prefix,
            owner,
            on_clash,
            file: None,
            draft: None,
        }
    }

    /// Opens a subdirectory, and creates it first if necessary.
    fn enter(&self, parent: &File, name: &OsStr, mode: u32) -> io::Result<File> {
        let is_new = match mkdirat(parent, name, Mode::RWXU) {
            Err(Errno::EXIST) => false,
            created => created.map(|()| true)?,
        };
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = match openat(parent, name, flags, Mode::empty()) {
            Err(Errno::NOTDIR | Errno::LOOP) => {
                return Err(io::Error::other(format!("{name:?} exists as a file or a symbolic link")));
            }
            opened => File::from(opened?),
        };
        if is_new {
            // The owner must be able to fill the directory, and to remove it later.
            self.set_access(&directory, mode | 0o700)?;
        }
        Ok(directory)
    }

    fn set_access(&self, file: &File, mode: u32) -> io::Result<()> {
        fchmod(file, Mode::from_raw_mode(mode))?;
        self.owner.map_or(Ok(()), |owner| fchown(file, Some(owner), Some(owner)))
    }

    fn open_parent(&mut self, path: &Path) -> io::Result<Arc<File>> {
        if self.parent.0 != path {
            let enter = |parent: Arc<File>, name| self.enter(&parent, name, PARENT_MODE).map(Arc::new);
            self.parent = (path.into(), path.iter().try_fold(self.root.clone(), enter)?);
        }
        Ok(self.parent.1.clone())
    }

    /// Gives a complete draft its final name.
    fn publish(&self, name: &OsStr) -> io::Result<()> {
        let parent = &self.parent.1;
        Ok(self.draft.as_ref().map_or(Ok(()), |draft| renameat(parent, draft, parent, name))?)
    }
}

impl Sink for Unpacker {
    fn begin(&mut self, entry: &FileEntry) -> io::Result<bool> {
        let path = self.prefix.join(&entry.path);
        let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let parent = self.open_parent(directory)?;
        let first_name = self.draft.as_deref().unwrap_or(name);
        let created = match &entry.kind {
            EntryKind::Directory => return self.enter(&parent, name, entry.mode).map(|_| false),
            EntryKind::Link(target) => symlinkat(target, &parent, first_name).map(|()| None),
            EntryKind::File { .. } => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                openat(&parent, first_name, flags, Mode::RUSR).map(|file| Some(File::from(file)))
            }
        };
        match (created, self.on_clash) {
            (Ok(Some(file)), _) => {
                self.set_access(&file, entry.mode)?;
                self.file = Some((file, name.into()));
                Ok(true)
            }
            (Ok(None), _) => self.publish(name).map(|()| false),
            (Err(Errno::EXIST), OnClash::Skip) => Ok(false),
            (Err(Errno::EXIST), OnClash::Fail) => Err(io::Error::other(
                "another prerequisite has an output with the same path; rename one of them",
            )),
            (Err(error), _) => Err(error.into()),
        }
    }

    fn write(&mut self, bytes: &[u8], is_last: bool) -> io::Result<()> {
        let (file, _) = self.file.as_mut().ok_or(io::ErrorKind::InvalidInput)?;
        file.write_all(bytes)?;
        self.file.take_if(|_| is_last).map_or(Ok(()), |(_, name)| self.publish(&name))
    }
}

impl Drop for Unpacker {
    fn drop(&mut self) {
        if let Some(draft) = &self.draft {
            let _ = unlinkat(&self.parent.1, draft, AtFlags::empty());
        }
    }
}
