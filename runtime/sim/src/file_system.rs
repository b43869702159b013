//! The file system of a node. The [contents] of a file and its [name](names) become durable separately.

mod contents;
mod names;
mod tree;

use contents::Contents;
use machine::errno::{EAGAIN, EBADF, EEXIST, EINVAL, EISDIR};
use machine::file_io::{
    BLOCK, FileAccess, FileId, FileKind, FileLock, FileReply, FileRequest, FileStatus, OpenFlags, OpenMode,
    PathChange, PathQuery,
};
use machine::{CoreId, Rng, WallTime};
use names::Names;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use tree::{Entry, Inode};

/// Permissions are not simulated. These are the modes that the usual umask yields.
const FILE_MODE: u32 = 0o100_644;
const DIRECTORY_MODE: u32 = 0o040_755;
/// The length of a small directory on ext4.
const DIRECTORY_BYTES: u64 = 4096;

#[derive(Clone, Debug, Default)]
pub(crate) struct FileSystem {
    names: Names,
    files: BTreeMap<Inode, Contents>,
    open: BTreeMap<(CoreId, FileId), (Entry, OpenFlags)>,
    locks: BTreeMap<(CoreId, FileId), (Entry, FileLock)>,
}

impl FileSystem {
    pub(crate) fn execute(
        &mut self,
        core: CoreId,
        request: FileRequest,
        time: WallTime,
        rng: &mut Rng,
    ) -> io::Result<FileReply> {
        match request {
            FileRequest::Open(id, path, flags) => {
                let entry = self.open(&path, flags, time)?;
                self.open.insert((core, id), (entry, flags));
                return Ok(FileReply::Opened(kind_of(entry), None));
            }
            FileRequest::Access(id, FileAccess::TryLock(lock)) => self.try_lock(core, id, lock)?,
            FileRequest::Access(id, access) => return self.access(self.open[&(core, id)], access, time),
            FileRequest::Close(id) => _ = self.open.remove(&(core, id)),
            FileRequest::Query(path, query) => return self.query(&path, query, rng),
            FileRequest::Change(path, change) => self.change(&path, change, time)?,
        }
        Ok(FileReply::Done)
    }

    fn open(&mut self, path: &Path, flags: OpenFlags, time: WallTime) -> io::Result<Entry> {
        let is_writable = flags.write || flags.append;
        // The standard library refuses these combinations without a system call.
        let lacks_access = !is_writable && (!flags.read || flags.changes_file());
        if lacks_access || (flags.append && flags.truncate && !flags.create_new) {
            return Err(ErrorKind::InvalidInput.into());
        }
        let at = self.names.current().locate(path)?;
        let may_create = flags.create || flags.create_new;
        if may_create && at.has_trailing_slash {
            return Err(EISDIR.into());
        }
        if may_create && at.entry.is_none() {
            let inode = self.names.create(at.name, Entry::File, time);
            self.files.insert(inode, Contents::new(time));
            return Ok(Entry::File(inode));
        }
        let entry = at.existing()?;
        match entry {
            _ if flags.create_new => return Err(EEXIST.into()),
            Entry::Directory(_) if is_writable || flags.regular_only => return Err(EISDIR.into()),
            Entry::Directory(_) if flags.direct => return Err(EINVAL.into()),
            Entry::File(inode) if flags.truncate => self.contents(inode).set_length(0, time),
            Entry::File(_) | Entry::Directory(_) => {}
        }
        Ok(entry)
    }

    fn access(
        &mut self,
        (entry, flags): (Entry, OpenFlags),
        access: FileAccess,
        time: WallTime,
    ) -> io::Result<FileReply> {
        let is_writable = flags.write || flags.append;
        match (access, entry) {
            (FileAccess::Status, _) => return Ok(self.status(entry)),
            (FileAccess::Read { offset, length, mut buffer }, Entry::File(inode)) if flags.read => {
                buffer.extend(self.contents(inode).read(offset, length));
                return Ok(FileReply::Bytes(buffer));
            }
            (FileAccess::Write { offset, bytes }, _) => {
                return self.write_at(entry, flags, offset, &bytes, time).map(FileReply::Written);
            }
            (FileAccess::WriteParts { offset, parts }, _) => {
                let bytes = Vec::from_iter(parts.iter().map(|part| &part[..])).concat();
                return self.write_at(entry, flags, offset, &bytes, time).map(FileReply::Written);
            }
            (FileAccess::Blocks { is_write: true, offset, buffer, range }, _) => {
                let count = self.write_at(entry, flags, offset, &buffer.bytes()[range], time)?;
                return Ok(FileReply::Blocks(buffer, count));
            }
            (FileAccess::Blocks { offset, mut buffer, range, .. }, Entry::File(inode)) if flags.read => {
                check_alignment(flags, offset, range.len())?;
                let bytes = self.contents(inode).read(offset, range.len());
                buffer.bytes_mut()[range][..bytes.len()].copy_from_slice(&bytes);
                return Ok(FileReply::Blocks(buffer, bytes.len()));
            }
            (FileAccess::Allocate(length), Entry::File(inode)) if is_writable => {
                self.contents(inode).reserve(length)
            }
            (FileAccess::SetLength(length), Entry::File(inode)) if is_writable => {
                self.contents(inode).set_length(length, time);
            }
            (FileAccess::Sync { .. }, Entry::File(inode)) => self.contents(inode).sync(),
            (FileAccess::Sync { .. }, Entry::Directory(inode)) => {
                self.names.sync(|(directory, _)| *directory == inode);
                self.free_unreachable();
            }
            (FileAccess::Read { .. } | FileAccess::Blocks { .. }, Entry::Directory(_)) => {
                return Err(EISDIR.into());
            }
            (FileAccess::Read { .. } | FileAccess::Blocks { .. } | FileAccess::Allocate(_), _) => {
                return Err(EBADF.into());
            }
            (FileAccess::SetLength(_), _) => return Err(EINVAL.into()),
            (FileAccess::TryLock(_), _) => unreachable!("`execute` handles locks"),
        }
        Ok(FileReply::Done)
    }

    fn write_at(
        &mut self,
        entry: Entry,
        flags: OpenFlags,
        offset: u64,
        bytes: &[u8],
        time: WallTime,
    ) -> io::Result<usize> {
        let contents = self.contents(entry.file().filter(|_| flags.write || flags.append).ok_or(EBADF)?);
        let offset = if flags.append { contents.length() } else { offset };
        check_alignment(flags, offset, bytes.len())?;
        contents.write(offset, bytes, time);
        Ok(bytes.len())
    }

    pub(crate) fn reserved_bytes(&self, core: CoreId, id: FileId) -> u64 {
        self.open[&(core, id)].0.file().map_or(0, |inode| self.files[&inode].reserved())
    }

    /// Returns whether a write of this length stays within the space that its file has reserved.
    pub(crate) fn is_reserved(&self, core: CoreId, request: &FileRequest, length: usize) -> bool {
        let FileRequest::Access(
            id,
            FileAccess::Write { offset, .. }
            | FileAccess::WriteParts { offset, .. }
            | FileAccess::Blocks { offset, .. },
        ) = *request
        else {
            return false;
        };
        let offset = match self.open[&(core, id)] {
            (Entry::File(inode), flags) if flags.append => self.files[&inode].length(),
            _ => offset,
        };
        offset + length as u64 <= self.reserved_bytes(core, id)
    }

    pub(crate) fn unlock(&mut self, core: CoreId, id: FileId) {
        self.locks.remove(&(core, id));
    }

    fn try_lock(&mut self, core: CoreId, id: FileId, lock: Option<FileLock>) -> io::Result<()> {
        self.unlock(core, id);
        let Some(lock) = lock else { return Ok(()) };
        let (entry, _) = self.open[&(core, id)];
        let mut others = self.locks.values().filter(|(locked, _)| *locked == entry);
        if others.any(|(_, held)| [*held, lock].contains(&FileLock::Exclusive)) {
            return Err(EAGAIN.into());
        }
        self.locks.insert((core, id), (entry, lock));
        Ok(())
    }

    fn query(&self, path: &Path, query: PathQuery, rng: &mut Rng) -> io::Result<FileReply> {
        let tree = self.names.current();
        match query {
            PathQuery::Contents => self.read(path).map(FileReply::Bytes),
            PathQuery::Status { .. } => Ok(self.status(tree.locate(path)?.existing()?)),
            PathQuery::Listing => {
                let children = tree.children(tree.locate(path)?.directory()?);
                let mut listing = Vec::from_iter(children.map(|((_, name), entry)| (name, kind_of(entry))));
                // A real listing has no particular order either.
                listing.sort_by_cached_key(|_| rng.next_u64());
                Ok(FileReply::Listing(listing))
            }
        }
    }

    fn change(&mut self, path: &Path, change: PathChange, time: WallTime) -> io::Result<()> {
        let names = &mut self.names;
        match change {
            PathChange::Write(bytes) => self.write(path, &bytes, time).map(drop),
            PathChange::Rename { allows_directory: false, .. }
                if names.current().locate(path)?.existing()?.is_directory() =>
            {
                Err(EISDIR.into())
            }
            PathChange::Rename { to, .. } => names.rename(path, &to, time),
            PathChange::CreateDirectory => names.create_directory(path, time),
            PathChange::CreateDirectories { is_durable } => names.create_directories(path, is_durable, time),
            PathChange::RemoveFile => names.remove_file(path, time),
            PathChange::RemoveDirectory => names.remove_directory(path, time),
            PathChange::RemoveRecursively => names.remove_recursively(path, time),
        }
    }

    fn status(&self, entry: Entry) -> FileReply {
        let (length, mode, modified) = match entry {
            Entry::File(inode) => (self.files[&inode].length(), FILE_MODE, self.files[&inode].modified()),
            Entry::Directory(inode) => {
                (DIRECTORY_BYTES, DIRECTORY_MODE, self.names.current().modified(inode))
            }
        };
        let modified = UNIX_EPOCH + Duration::from_micros(modified.micros());
        FileReply::Status(Box::new(FileStatus { kind: kind_of(entry), length, mode, modified }))
    }

    /// Applies the damage of a request that the disk has refused.
    ///
    /// # Errors
    /// Fails if the request would not have reached the disk.
    pub(crate) fn fail(
        &mut self,
        core: CoreId,
        request: &FileRequest,
        time: WallTime,
        rng: &mut Rng,
    ) -> io::Result<()> {
        if let FileRequest::Change(path, PathChange::Write(_)) = request {
            self.write(path, &[], time)?;
        } else if let FileRequest::Access(id, FileAccess::Sync { .. }) = request
            && let (Entry::File(inode), _) = self.open[&(core, *id)]
        {
            self.contents(inode).fail_sync(rng);
        }
        Ok(())
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let inode = self.names.current().locate(path)?.existing()?.file().ok_or(EISDIR)?;
        Ok(self.files[&inode].read(0, usize::MAX))
    }

    fn write(&mut self, path: &Path, bytes: &[u8], time: WallTime) -> io::Result<Inode> {
        let inode = self.open(path, OpenFlags::of_mode(OpenMode::Truncate), time)?.file().ok_or(EISDIR)?;
        self.contents(inode).write(0, bytes, time);
        Ok(inode)
    }

    /// Stores a file and its directories durably.
    pub(crate) fn install(&mut self, path: &Path, bytes: &[u8], time: WallTime) -> io::Result<()> {
        self.names.create_directories(path.parent().ok_or(EISDIR)?, true, time)?;
        let inode = self.write(path, bytes, time)?;
        self.contents(inode).sync();
        let installed = self.names.current().locate(path)?.name;
        self.names.sync(|name| *name == installed);
        Ok(())
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.names
            .current()
            .entries()
            .filter_map(Entry::file)
            .map(|inode| self.files[&inode].used_bytes())
            .sum()
    }

    /// Closes all files. Unsynced changes outlive the process, until the machine loses power.
    pub(crate) fn end_process(&mut self, is_power_cut: bool, rng: &mut Rng) {
        self.open.clear();
        self.locks.clear();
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
        let open = self.open.values().map(|(entry, _)| *entry);
        let reachable: BTreeSet<Inode> = self.names.reachable().chain(open).filter_map(Entry::file).collect();
        self.files.retain(|inode, _| reachable.contains(inode));
    }
}

fn kind_of(entry: Entry) -> FileKind {
    if entry.is_directory() { FileKind::Directory } else { FileKind::Regular }
}

/// The simulated disk has the largest blocks that are common, so a program that passes here also works with smaller ones.
fn check_alignment(flags: OpenFlags, offset: u64, length: usize) -> io::Result<()> {
    let is_aligned = offset.is_multiple_of(BLOCK as u64) && length.is_multiple_of(BLOCK);
    if flags.direct && !is_aligned { Err(EINVAL.into()) } else { Ok(()) }
}
