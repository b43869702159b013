//! Writes, preallocation and syncs, which depend on the state of the disk. A write that stops early ends at the boundary of a sector.

use super::contents::random_part;
use super::requests::{DiskState, Execution};
use super::tree::{Entry, Inode};
use super::{FileKey, FileSystem, OpenFile, check_alignment};
use machine::errno::{EBADF, EIO, EISDIR, ENOSPC};
use machine::file_io::custom_flags::O_DSYNC;
use machine::file_io::{BLOCK, OpenFlags};
use std::io;
use std::path::Path;

/// Returns the flags with which a file is opened in order to replace its contents.
pub(super) fn replacing() -> OpenFlags {
    OpenFlags { write: true, create: true, truncate: true, ..OpenFlags::default() }
}

impl FileSystem {
    /// Empties or creates a file and then writes it, as `std::fs::write` does.
    pub(super) fn replace(
        &mut self,
        path: &Path,
        bytes: &[u8],
        execution: &mut Execution<'_>,
    ) -> io::Result<()> {
        let flags = replacing();
        let inode = self.open(path, flags, execution.time)?.file().ok_or(EISDIR)?;
        let count = self.write(inode, flags, 0, bytes, execution)?;
        if count < bytes.len() { Err(ENOSPC.into()) } else { Ok(()) }
    }

    pub(super) fn write_at(
        &mut self,
        OpenFile { entry, flags, .. }: OpenFile,
        offset: u64,
        bytes: &[u8],
        execution: &mut Execution<'_>,
    ) -> io::Result<usize> {
        let inode = entry.file().filter(|_| flags.write || flags.append).ok_or(EBADF)?;
        let offset = if flags.append { self.files[&inode].length() } else { offset };
        check_alignment(flags, offset, bytes.len())?;
        self.write(inode, flags, offset, bytes, execution)
    }

    /// As in write(2), a write that finds too little space is short, and only one that finds none fails. A direct write that fails may
    /// still have changed the file.
    fn write(
        &mut self,
        inode: Inode,
        flags: OpenFlags,
        offset: u64,
        bytes: &[u8],
        execution: &mut Execution<'_>,
    ) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        let contents = &self.files[&inode];
        let mut draw_part = || random_part(offset, bytes.len(), execution.rng);
        let mut count = match execution.disk {
            DiskState::Free(free) => contents.fitting_part(offset, bytes.len(), free),
            DiskState::Full => {
                let reserved = contents.reserved().saturating_sub(offset).min(bytes.len() as u64);
                draw_part().max(reserved as usize)
            }
            DiskState::Failed if !flags.direct => 0,
            DiskState::Failed | DiskState::Interrupted => draw_part(),
        };
        if flags.direct && matches!(execution.disk, DiskState::Free(_) | DiskState::Full) {
            count -= count % BLOCK;
        }
        self.store(inode, offset, &bytes[..count], execution);
        if flags.has(O_DSYNC) && matches!(execution.disk, DiskState::Free(_) | DiskState::Full) {
            self.contents(inode).sync_range(offset..offset + count as u64);
        }
        match count {
            _ if execution.disk == DiskState::Failed => Err(EIO.into()),
            0 => Err(ENOSPC.into()),
            _ => Ok(count),
        }
    }

    /// Linux lets reads, but no other writes, see a write in progress.
    fn store(&mut self, inode: Inode, offset: u64, bytes: &[u8], execution: &mut Execution<'_>) {
        let reads = self.take_some_reads(inode, execution.rng);
        let seen = if reads.is_empty() { 0 } else { random_part(offset, bytes.len(), execution.rng) };
        self.allocating(inode, |contents| contents.write(offset, &bytes[..seen], execution.time));
        reads.into_iter().for_each(|read| self.answer(read, execution));
        self.allocating(inode, |contents| {
            contents.write(offset + seen as u64, &bytes[seen..], execution.time)
        });
    }

    pub(super) fn allocate(&mut self, inode: Inode, length: u64, disk: DiskState) -> io::Result<()> {
        let contents = &self.files[&inode];
        match disk {
            _ if length <= contents.reserved() => {}
            DiskState::Free(free) if length.saturating_sub(contents.used_bytes()) <= free => {
                self.allocating(inode, |contents| contents.reserve(length))
            }
            DiskState::Failed => return Err(EIO.into()),
            DiskState::Free(_) | DiskState::Full | DiskState::Interrupted => return Err(ENOSPC.into()),
        }
        Ok(())
    }

    /// Makes the changes up to `version` durable. As in fsync(2), every descriptor that is open during a failure reports it once.
    pub(super) fn sync(
        &mut self,
        key: FileKey,
        version: u64,
        execution: &mut Execution<'_>,
    ) -> io::Result<()> {
        let entry = self.open[&key].entry;
        match (entry, execution.disk == DiskState::Failed) {
            (Entry::File(inode), false) => self.contents(inode).sync(version),
            (Entry::Directory(inode), false) => {
                self.names.sync(version, |(directory, _)| *directory == inode);
                if self.files.len() > 2 * self.files_after_freeing {
                    self.free_unreachable();
                }
            }
            (_, true) => {
                if let Entry::File(inode) = entry {
                    self.contents(inode).fail_sync(execution.rng);
                }
                let affected = self.open.values_mut().filter(|open| open.entry == entry);
                affected.for_each(|open| open.has_sync_error = true);
            }
        }
        if std::mem::take(&mut self.open_file(key).has_sync_error) { Err(EIO.into()) } else { Ok(()) }
    }
}
