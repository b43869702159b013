//! The file system of a node. The [contents] of a file and its [name](names) become durable separately.

mod contents;
mod losses;
mod names;
mod requests;
mod tree;
mod writes;

pub(crate) use requests::DiskState;

use contents::Contents;
use machine::errno::{EAGAIN, EBADF, EEXIST, EINVAL, EISDIR, ENOTDIR, EOPNOTSUPP};
use machine::file_io::custom_flags::{O_CREAT, O_DIRECTORY, O_EXCL, O_PATH, O_TMPFILE, O_TRUNC};
use machine::file_io::{
    BLOCK, FileAccess, FileId, FileKind, FileLock, FileReply, FileRequest, FileStatus, OpenFlags, PathChange,
    PathQuery,
};
use machine::{CoreId, Rng, WallTime};
use names::Names;
use requests::{Execution, Pending};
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
const SOCKET_PATH_BYTES_MAX: usize = 107;
/// A simulated disk starts empty, but every real machine has these directories for sockets.
const SOCKET_DIRECTORIES: [&str; 5] = ["/tmp", "/run", "/var/run", "/var/tmp", "/dev/shm"];

/// While a disk has this many free bytes, no request can depend on their exact number.
const AMPLE_BYTES: u64 = 16 << 30;

type FileKey = (CoreId, FileId);

#[derive(Clone, Debug, Default)]
pub(crate) struct FileSystem {
    names: Names,
    files: BTreeMap<Inode, Contents>,
    open: BTreeMap<FileKey, OpenFile>,
    pending: BTreeMap<u64, Pending>,
    last_request: u64,
    /// The disk space that all files have ever taken.
    allocated_bytes: u64,
    /// The number of files after the unreachable ones were last freed.
    files_after_freeing: usize,
}

#[derive(Clone, Copy, Debug)]
struct OpenFile {
    entry: Entry,
    flags: OpenFlags,
    lock: Option<FileLock>,
    /// Whether the next sync must report the failure of a sync through another descriptor.
    has_sync_error: bool,
}

impl FileSystem {
    fn execute(&mut self, pending: Pending, execution: &mut Execution<'_>) -> io::Result<FileReply> {
        let Pending { core, version, .. } = pending;
        match pending.request {
            FileRequest::Open(id, path, flags) => {
                let entry = self.open(&path, flags, execution.time)?;
                self.open.insert((core, id), OpenFile { entry, flags, lock: None, has_sync_error: false });
                return Ok(FileReply::Opened(kind_of(entry), None));
            }
            FileRequest::Access(id, FileAccess::TryLock(lock)) => self.try_lock((core, id), lock)?,
            FileRequest::Access(id, FileAccess::Sync { .. }) => self.sync((core, id), version, execution)?,
            FileRequest::Access(id, access) => return self.access(self.open[&(core, id)], access, execution),
            // The file was closed when the request began.
            FileRequest::Close(_) => {}
            FileRequest::Query(path, query) => return self.query(&path, query, execution.rng),
            FileRequest::Change(path, change) => self.change(&path, change, execution)?,
        }
        Ok(FileReply::Done)
    }

    fn open(&mut self, path: &Path, flags: OpenFlags, time: WallTime) -> io::Result<Entry> {
        let is_writable = flags.write || flags.append;
        // The standard library refuses these combinations without a system call.
        let lacks_access = !is_writable && (!flags.read || OpenFlags { custom: 0, ..flags }.changes_file());
        if lacks_access || (flags.append && flags.truncate && !flags.create_new) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if flags.has(O_PATH) || flags.has(O_TMPFILE) {
            return Err(EOPNOTSUPP.into());
        }
        let at = self.names.current().locate(path)?;
        let may_create = flags.create || flags.create_new || flags.has(O_CREAT);
        if may_create && flags.has(O_DIRECTORY) {
            return Err(EINVAL.into());
        }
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
            _ if flags.create_new || (may_create && flags.has(O_EXCL)) => return Err(EEXIST.into()),
            Entry::File(_) if flags.has(O_DIRECTORY) => return Err(ENOTDIR.into()),
            Entry::Directory(_) if is_writable || flags.changes_file() => return Err(EISDIR.into()),
            Entry::Directory(_) if flags.direct => return Err(EINVAL.into()),
            Entry::File(inode) if flags.truncate || flags.has(O_TRUNC) => {
                self.contents(inode).set_length(0, time)
            }
            Entry::File(_) | Entry::Directory(_) => {}
        }
        Ok(entry)
    }

    fn access(
        &mut self,
        file: OpenFile,
        access: FileAccess,
        execution: &mut Execution<'_>,
    ) -> io::Result<FileReply> {
        let OpenFile { entry, flags, .. } = file;
        let is_writable = flags.write || flags.append;
        match (access, entry) {
            (FileAccess::Status, _) => return Ok(self.status(entry)),
            (FileAccess::Read { offset, length, mut buffer }, Entry::File(inode)) if flags.read => {
                buffer.extend(self.contents(inode).read(offset, length));
                return Ok(FileReply::Bytes(buffer));
            }
            (FileAccess::Write { offset, bytes }, _) => {
                return self.write_at(file, offset, &bytes, execution).map(FileReply::Written);
            }
            (FileAccess::WriteParts { offset, parts }, _) => {
                let bytes = Vec::from_iter(parts.iter().map(|part| &part[..])).concat();
                return self.write_at(file, offset, &bytes, execution).map(FileReply::Written);
            }
            (FileAccess::Blocks { is_write: true, offset, buffer, range }, _) => {
                let count = self.write_at(file, offset, &buffer.bytes()[range], execution)?;
                return Ok(FileReply::Blocks(buffer, count));
            }
            (FileAccess::Blocks { offset, mut buffer, range, .. }, Entry::File(inode)) if flags.read => {
                check_alignment(flags, offset, range.len())?;
                let bytes = self.contents(inode).read(offset, range.len());
                buffer.bytes_mut()[range][..bytes.len()].copy_from_slice(&bytes);
                return Ok(FileReply::Blocks(buffer, bytes.len()));
            }
            (FileAccess::Allocate(length), Entry::File(inode)) if is_writable => {
                self.allocate(inode, length, execution.disk)?;
            }
            (FileAccess::PunchHole(range), Entry::File(inode)) if is_writable => {
                self.contents(inode).punch_hole(range, execution.time);
            }
            (FileAccess::SetLength(length), Entry::File(inode)) if is_writable => {
                self.contents(inode).set_length(length, execution.time);
            }
            (FileAccess::Read { .. } | FileAccess::Blocks { .. }, Entry::Directory(_)) => {
                return Err(EISDIR.into());
            }
            (
                FileAccess::Read { .. }
                | FileAccess::Blocks { .. }
                | FileAccess::Allocate(_)
                | FileAccess::PunchHole(_),
                _,
            ) => {
                return Err(EBADF.into());
            }
            (FileAccess::SetLength(_), _) => return Err(EINVAL.into()),
            (FileAccess::TryLock(_) | FileAccess::Sync { .. }, _) => unreachable!("`execute` handles these"),
        }
        Ok(FileReply::Done)
    }

    fn try_lock(&mut self, key: FileKey, lock: Option<FileLock>) -> io::Result<()> {
        self.open_file(key).lock = None;
        let Some(lock) = lock else { return Ok(()) };
        let entry = self.open[&key].entry;
        let mut held = self.open.values().filter(|open| open.entry == entry).filter_map(|open| open.lock);
        if held.any(|held| [held, lock].contains(&FileLock::Exclusive)) {
            return Err(EAGAIN.into());
        }
        self.open_file(key).lock = Some(lock);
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

    fn change(&mut self, path: &Path, change: PathChange, execution: &mut Execution<'_>) -> io::Result<()> {
        let time = execution.time;
        let names = &mut self.names;
        match change {
            PathChange::Write(bytes) => self.replace(path, &bytes, execution),
            PathChange::Rename { to } => names.rename(path, &to, time),
            PathChange::CreateDirectory => names.create_directory(path, time),
            PathChange::CreateDirectories { is_durable } => names.create_directories(path, is_durable, time),
            PathChange::RemoveFile => names.remove_file(path, time),
            PathChange::RemoveDirectory => names.remove_directory(path, time),
            PathChange::RemoveRecursively if execution.disk == DiskState::Interrupted => {
                names.remove_descendants(path, time, |count| execution.rng.between(0, count as u64) as usize)
            }
            PathChange::RemoveRecursively => {
                names.remove_descendants(path, time, |count| count)?;
                names.remove_directory(path, time)
            }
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

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let inode = self.names.current().locate(path)?.existing()?.file().ok_or(EISDIR)?;
        Ok(self.files[&inode].read(0, usize::MAX))
    }

    /// Checks that a Unix socket can be created at this path. The socket itself gets no name here.
    pub(crate) fn check_socket_path(&self, path: &str) -> io::Result<()> {
        if path.len() > SOCKET_PATH_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::InvalidInput, "path must be shorter than SUN_LEN"));
        }
        let is_usual = |parent: &Path| SOCKET_DIRECTORIES.iter().any(|usual| parent == Path::new(usual));
        match self.names.current().locate(Path::new(path)) {
            Ok(at) if at.entry.is_some() => Err(io::Error::other("the path exists and is not a socket")),
            Err(error) if !path.starts_with('\0') && !Path::new(path).parent().is_some_and(is_usual) => {
                Err(error)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Stores a file and its directories durably.
    pub(crate) fn install(&mut self, path: &Path, bytes: &[u8], time: WallTime) -> io::Result<()> {
        self.names.create_directories(path.parent().ok_or(EISDIR)?, true, time)?;
        let inode = self.open(path, writes::replacing(), time)?.file().ok_or(EISDIR)?;
        self.allocating(inode, |contents| contents.write(0, bytes, time));
        self.contents(inode).sync(u64::MAX);
        let installed = self.names.current().locate(path)?.name;
        self.names.sync(u64::MAX, |name| *name == installed);
        Ok(())
    }

    /// A removed file keeps its space until it is closed. Counting visits every file, so the result is only an upper bound while the
    /// disk has ample room.
    pub(crate) fn used_bytes(&self, disk_bytes: u64) -> u64 {
        if self.allocated_bytes + AMPLE_BYTES <= disk_bytes {
            return self.allocated_bytes;
        }
        self.open_files_and(self.names.current().entries())
            .iter()
            .map(|inode| self.files[inode].used_bytes())
            .sum()
    }

    /// Closes all files. Unsynced changes outlive the process, until the machine loses power.
    pub(crate) fn end_process(&mut self, is_power_cut: bool, rng: &mut Rng) {
        self.interrupt_requests(rng);
        self.open.clear();
        if is_power_cut {
            self.names.cut_power(rng);
            self.free_unreachable();
            self.files.values_mut().for_each(|contents| contents.cut_power(rng));
        }
    }

    fn contents(&mut self, inode: Inode) -> &mut Contents {
        self.files.get_mut(&inode).expect("a reachable file is kept")
    }

    /// Makes a change that may take disk space.
    fn allocating(&mut self, inode: Inode, change: impl FnOnce(&mut Contents)) {
        let contents = self.contents(inode);
        let before = contents.used_bytes();
        change(contents);
        self.allocated_bytes += contents.used_bytes() - before;
    }

    fn open_file(&mut self, key: FileKey) -> &mut OpenFile {
        self.open.get_mut(&key).expect("only an open file is accessed")
    }

    fn open_files_and(&self, entries: impl Iterator<Item = Entry>) -> BTreeSet<Inode> {
        self.open.values().map(|open| open.entry).chain(entries).filter_map(Entry::file).collect()
    }

    fn free_unreachable(&mut self) {
        let reachable = self.open_files_and(self.names.reachable());
        self.files.retain(|inode, _| reachable.contains(inode));
        self.files_after_freeing = self.files.len();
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
