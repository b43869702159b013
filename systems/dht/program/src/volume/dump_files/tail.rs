//! Appends commands to the base of the append-only files, behind its dump.
//!
//! While a rewrite is in progress, the commands after its state go both to the old base and to a *spool*, which is a file without a name.
//! The spool is copied behind the new dump, and one rename then replaces the base. A reader thus always finds a complete history.

use super::room::Room;
use super::temporary::SYNC_BYTES;
use crate::volume::append_only::AppendOnlyFiles;
use crate::volume::own_log::OwnLog;
use dht::dumps::AppendOnlySizes;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// A spool is copied in pieces of this size.
pub(super) const PIECE_BYTES: usize = 1024 * 1024;

/// The files that receive commands.
#[derive(Debug, Default)]
pub(super) struct Tail {
    base: Option<Base>,
    spool: Option<Spool>,
    /// The number of the last dump that was committed or has failed.
    last_ended: u64,
}

/// The base as this server has left it. It is open only during an append, so that a lease still reveals other writers.
#[derive(Debug)]
pub(super) struct Base {
    dump: u64,
    path: PathBuf,
    inode: u64,
    manifest: Vec<u8>,
    sizes: AppendOnlySizes,
    synced: u64,
    /// The uncompressed size of the dump's keys, if the appends must leave room for a log.
    data_bytes: Option<u64>,
}

#[derive(Debug)]
struct Spool {
    dump: u64,
    /// This is `None` if a write has failed.
    file: Option<File>,
}

impl Tail {
    /// See [`DumpDirectory::append`](dht::dumps::DumpDirectory::append).
    pub(super) fn append(
        &mut self,
        commands: &[u8],
        dumps: RangeInclusive<u64>,
        files: &AppendOnlyFiles,
        volume: &Path,
    ) -> io::Result<Option<AppendOnlySizes>> {
        let (first, last) = dumps.into_inner();
        let data_bytes = self.base.as_ref().map_or(Some(0), |base| base.data_bytes);
        let room = data_bytes.filter(|_| !commands.is_empty()).map_or(Ok(()), |data_bytes| {
            let log = OwnLog(volume);
            let copies = 1 + u64::from(last > self.last_ended);
            Room::measure(copies, 0, log)
                .map_or(Ok(()), |mut room| room.take(commands.len() as u64, data_bytes, log))
        });
        if last > self.last_ended && !commands.is_empty() {
            self.spool.take_if(|spool| spool.dump != last);
            let spool = self
                .spool
                .get_or_insert_with(|| Spool { dump: last, file: tempfile::tempfile_in(volume).ok() });
            spool.file.take_if(|file| room.is_err() || file.write_all(commands).is_err());
        }
        let Some(mut base) = self.base.take().filter(|base| base.dump >= first) else { return Ok(None) };
        // A later dump has these commands already.
        if base.dump <= last && !commands.is_empty() {
            room.and_then(|()| base.append(commands, files)).map_err(|error| {
                io::Error::other(format!("cannot append to {}: {error}", base.path.display()))
            })?;
        }
        Ok(Some(self.base.insert(base).sizes))
    }

    /// Returns the piece of this dump's spool that begins at `offset`. Only the last piece is shorter than [`PIECE_BYTES`]. Returns `None` if
    /// the spool lacks commands.
    pub(super) fn read_spool(&self, dump: u64, offset: u64) -> Option<Vec<u8>> {
        let Some(spool) = self.spool.as_ref().filter(|spool| spool.dump == dump) else {
            return Some(Vec::new());
        };
        let file = spool.file.as_ref()?;
        let mut piece = vec![0; (file.metadata().ok()?.len() - offset).min(PIECE_BYTES as u64) as usize];
        file.read_exact_at(&mut piece, offset).ok().map(|()| piece)
    }

    /// Must be called when the base has been replaced. Without a new `base`, nothing is appended until the next rewrite.
    pub(super) fn set_base(&mut self, base: Option<Base>) {
        self.base = base;
    }

    /// Returns the spool, so that the caller can free it without holding the lock.
    pub(super) fn end_dump(&mut self, dump: u64) -> Option<File> {
        self.last_ended = dump;
        self.spool.take_if(|spool| spool.dump <= dump)?.file
    }
}

impl Base {
    /// Describes the base at `path`, which the dump with this number has just replaced.
    pub(super) fn new(
        dump: u64,
        path: PathBuf,
        data_bytes: Option<u64>,
        files: &AppendOnlyFiles,
    ) -> io::Result<Self> {
        let file = path.metadata()?;
        let sizes = AppendOnlySizes { rewritten: file.len(), current: file.len() };
        let manifest = fs::read(files.manifest().path())?;
        Ok(Self { dump, path, inode: file.ino(), manifest, sizes, synced: file.len(), data_bytes })
    }

    fn append(&mut self, commands: &[u8], files: &AppendOnlyFiles) -> io::Result<()> {
        let is_own = |file: fs::Metadata| (file.ino(), file.len()) == (self.inode, self.sizes.current);
        let mut file = File::options().append(true).open(&self.path)?;
        if !is_own(file.metadata()?) || fs::read(files.manifest().path())? != self.manifest {
            return Err(io::Error::other("another program has changed the append-only files"));
        }
        file.write_all(commands).inspect_err(|_| drop(file.set_len(self.sizes.current)))?;
        self.sizes.current += commands.len() as u64;
        if self.sizes.current - self.synced >= SYNC_BYTES as u64 {
            file.sync_data()?;
            self.synced = self.sizes.current;
        }
        Ok(())
    }
}
