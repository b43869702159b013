//! The file system of a node. The [contents] of a file and its [name](names) become durable separately.

mod contents;
mod names;

use contents::Contents;
use machine::file_io::{FileAccess, FileId, FileReply, FileRequest, OpenMode};
use machine::{CoreId, Rng};
use names::{Inode, Names};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The error of a write to a file that is open only for reading. It has no `ErrorKind`.
const EBADF: i32 = 9;

#[derive(Clone, Debug, Default)]
pub(crate) struct FileSystem {
    names: Names,
    files: BTreeMap<Inode, Contents>,
    last_inode: Inode,
    open_files: BTreeMap<(CoreId, FileId), (Inode, OpenMode)>,
    open_directories: BTreeMap<(CoreId, FileId), PathBuf>,
}

impl FileSystem {
    pub(crate) fn execute(&mut self, core: CoreId, request: FileRequest) -> io::Result<FileReply> {
        match request {
            FileRequest::Open(id, path, mode) => {
                let inode = self.open(&path, mode)?;
                self.open_files.insert((core, id), (inode, mode));
            }
            FileRequest::OpenDirectory(id, path) => {
                self.open_directories.insert((core, id), self.names.directory(&path)?);
            }
            FileRequest::Access(id, access) => match self.open_directories.get(&(core, id)) {
                Some(directory) => {
                    assert!(matches!(access, FileAccess::Sync { .. }), "a directory is only synced");
                    self.names.sync(|name| name.parent() == Some(directory));
                    self.free_unreachable();
                }
                None => return self.access(self.open_files[&(core, id)], access),
            },
            FileRequest::Close(id) => {
                self.open_files.remove(&(core, id));
                self.open_directories.remove(&(core, id));
            }
            FileRequest::Rename(from, to) => self.names.rename(&from, &to)?,
            FileRequest::Remove(path) => self.names.remove(&path)?,
            FileRequest::CreateDirectories(path) => self.names.create_directories(&path)?,
        }
        Ok(FileReply::default())
    }

    fn open(&mut self, path: &Path, mode: OpenMode) -> io::Result<Inode> {
        let (name, found) = self.names.look_up(path)?;
        match (found, mode) {
            (Some(_), OpenMode::CreateNew) => Err(ErrorKind::AlreadyExists.into()),
            (Some(inode), OpenMode::Truncate) => {
                self.contents(inode).set_length(0);
                Ok(inode)
            }
            (Some(inode), _) => Ok(inode),
            (None, OpenMode::Read | OpenMode::Write) => Err(ErrorKind::NotFound.into()),
            (None, _) => {
                self.last_inode += 1;
                self.files.insert(self.last_inode, Contents::default());
                self.names.change(vec![(name, Some(self.last_inode))]);
                Ok(self.last_inode)
            }
        }
    }

    fn access(&mut self, (inode, mode): (Inode, OpenMode), access: FileAccess) -> io::Result<FileReply> {
        let contents = self.contents(inode);
        match access {
            FileAccess::Write { .. } if mode == OpenMode::Read => {
                return Err(io::Error::from_raw_os_error(EBADF));
            }
            FileAccess::SetLength(_) if mode == OpenMode::Read => return Err(ErrorKind::InvalidInput.into()),
            FileAccess::Read { offset, length } => {
                return Ok(FileReply::of_bytes(contents.read(offset, length)));
            }
            FileAccess::Write { offset, bytes } => {
                contents.write(offset, &bytes);
                return Ok(FileReply::of_length(bytes.len() as u64));
            }
            FileAccess::Length => return Ok(FileReply::of_length(contents.length())),
            FileAccess::Sync { .. } => contents.sync(),
            FileAccess::SetLength(length) => contents.set_length(length),
        }
        Ok(FileReply::default())
    }

    /// Applies the damage of a failed sync. A directory suffers none.
    pub(crate) fn fail_sync(&mut self, core: CoreId, id: FileId, rng: &mut Rng) {
        if let Some(&(inode, _)) = self.open_files.get(&(core, id)) {
            self.contents(inode).fail_sync(rng);
        }
    }

    pub(crate) fn read(&self, path: &Path) -> Option<Vec<u8>> {
        Some(self.files[&self.names.look_up(path).ok()?.1?].read(0, usize::MAX))
    }

    /// Stores a file and its directories durably.
    pub(crate) fn install(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.names.create_directories(Path::new("/").join(path).parent().ok_or(ErrorKind::IsADirectory)?)?;
        let inode = self.open(path, OpenMode::Truncate)?;
        self.contents(inode).write(0, bytes);
        self.contents(inode).sync();
        let (installed, _) = self.names.look_up(path)?;
        self.names.sync(|name| name == installed);
        Ok(())
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.names.named().map(|inode| self.files[&inode].used_bytes()).sum()
    }

    /// Closes all files. Unsynced changes outlive the process, until the machine loses power.
    pub(crate) fn end_process(&mut self, is_power_cut: bool, rng: &mut Rng) {
        self.open_files.clear();
        self.open_directories.clear();
        if is_power_cut {
            self.names.cut_power(rng);
            self.free_unreachable();
            self.files.values_mut().for_each(|contents| contents.cut_power(rng));
        }
    }

    fn contents(&mut self, inode: Inode) -> &mut Contents {
        self.files.get_mut(&inode).expect("a reachable file is kept")
    }

    fn free_unreachable(&mut self) {
        let open = self.open_files.values().map(|(inode, _)| *inode);
        let reachable: BTreeSet<Inode> = self.names.reachable().chain(open).collect();
        self.files.retain(|inode, _| reachable.contains(inode));
    }
}
