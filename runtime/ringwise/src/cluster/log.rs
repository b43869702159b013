//! The log that the partitions of one set share on one core. It also holds their snapshots, so it is their only storage.
//!
//! A record has the format version, its [`Kind`], a partition and the ID of a copy. The records of a snapshot lie between other records,
//! and the snapshot counts only once its end is there. It then replaces everything that its copy has logged before it.
//! No record refers to a position, so the records can be [redistributed](divide) among another number of cores.

use super::encoding::Fields;
use super::error::{damaged, invalid_data, stop_node};
use super::store::{Loader, Purpose, State, Store};
use crate::wal::{Options, Wal};
use machine::{CoreId, LogPosition};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const VERSION: u8 = 1;
/// While it divides logs, a node syncs a new log whenever this many bytes are unsynced.
const DIVIDED_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A new copy begins with the empty state.
    Create,
    /// A record of `consensus`.
    Raft,
    /// The beginning of a compaction has the group's record for that moment. For a transfer, the end has it.
    Begin(Purpose),
    Chunk(Purpose),
    End(Purpose),
}

/// A kind is stored as its index here.
const KINDS: [Kind; 8] = [
    Kind::Create,
    Kind::Raft,
    Kind::Begin(Purpose::Compaction),
    Kind::Chunk(Purpose::Compaction),
    Kind::End(Purpose::Compaction),
    Kind::Begin(Purpose::Transfer),
    Kind::Chunk(Purpose::Transfer),
    Kind::End(Purpose::Transfer),
];

pub(super) struct Log {
    pub(super) wal: Wal,
    path: PathBuf,
}

/// A copy as the log has it: a state, and the group's records from that state on.
#[derive(Default)]
pub(super) struct Stored<S> {
    pub(super) id: u16,
    pub(super) state: S,
    pub(super) records: Vec<Vec<u8>>,
    /// The position of the snapshot's first record, and the size of its chunks.
    pub(super) began_at: LogPosition,
    pub(super) bytes: u64,
}

#[derive(Default)]
struct Recovery<T> {
    complete: Option<Stored<Store<T>>>,
    /// Indexed by [`Purpose`].
    incomplete: [Option<Stored<Loader<T>>>; 2],
}

impl Log {
    pub(super) async fn open(directory: &Path, core: CoreId, log_bytes: u64) -> io::Result<Self> {
        // The copies bound the unsynced bytes themselves, because Raft cannot take a record back.
        let options =
            Options::default().unsynced_bytes_max(u64::MAX).segment_bytes((log_bytes / 2).min(32 << 20));
        let path = path_of(directory, core);
        Ok(Self { wal: options.open(&path).await.map_err(with_own_advice)?, path })
    }

    /// Returns the position after the record. If the log has failed, the node stops, and that position never becomes durable.
    pub(super) fn append(&self, kind: Kind, partition: u16, id: u16, body: &[&[u8]]) -> LogPosition {
        let kind = KINDS.iter().position(|known| *known == kind).expect("all kinds are listed") as u8;
        let head = [[VERSION, kind], partition.to_le_bytes(), id.to_le_bytes()];
        let appended = self.wal.append_parts(&[&[head.as_flattened()], body].concat());
        appended.map_err(stop_node).map_or(LogPosition(u64::MAX), |_| self.wal.end())
    }

    pub(super) fn unsynced_bytes(&self) -> u64 {
        self.wal.end().0 - self.wal.durable().0
    }

    /// Returns the latest copy of each partition.
    pub(super) async fn recover<T: State>(&self) -> io::Result<BTreeMap<u16, Stored<Store<T>>>> {
        let mut partitions = BTreeMap::<u16, Recovery<T>>::new();
        let mut reader = self.wal.read(self.wal.start());
        while let Some((position, record)) = reader.next().await.map_err(with_own_advice)? {
            let (kind, partition, id, body) = self.parse(record)?;
            partitions.entry(partition).or_default().replay(position, kind, id, body).ok_or_else(|| {
                invalid_data(format!("{:?} has a state that is not of this program's type", self.path))
            })?;
        }
        Ok(partitions
            .into_iter()
            .filter_map(|(partition, found)| Some((partition, found.complete?)))
            .collect())
    }

    fn parse<'a>(&self, record: &'a [u8]) -> io::Result<(Kind, u16, u16, &'a [u8])> {
        let mut fields = Fields(record);
        let mut read = || {
            let [VERSION, kind] = fields.read_array()? else { return None };
            Some((*KINDS.get(usize::from(kind))?, fields.read_u16()?, fields.read_u16()?, fields.0))
        };
        read().ok_or_else(|| {
            invalid_data(format!("{:?} has a record of an unknown format: run a newer release", self.path))
        })
    }
}

impl<T: State> Recovery<T> {
    /// The log may begin in the middle of a copy's records. Those are skipped, because a complete snapshot follows them.
    fn replay(&mut self, began_at: LogPosition, kind: Kind, id: u16, body: &[u8]) -> Option<()> {
        match kind {
            Kind::Create => {
                *self =
                    Self { complete: Some(Stored { id, began_at, ..Stored::default() }), ..Self::default() }
            }
            Kind::Raft => {
                self.complete.iter_mut().for_each(|copy| copy.records.push(body.to_vec()));
                self.incomplete[Purpose::Compaction as usize]
                    .iter_mut()
                    .for_each(|copy| copy.records.push(body.to_vec()));
            }
            Kind::Begin(purpose) => {
                let records = vec![body.to_vec()];
                self.incomplete[purpose as usize] =
                    Some(Stored { id, began_at, records, ..Stored::default() });
            }
            Kind::Chunk(purpose) => {
                if let Some(copy) = &mut self.incomplete[purpose as usize] {
                    copy.bytes += body.len() as u64;
                    copy.state.push(body)?;
                }
            }
            Kind::End(purpose) => {
                if let Some(Stored { id, state, records, began_at, bytes }) =
                    self.incomplete[purpose as usize].take()
                {
                    let records = if purpose == Purpose::Transfer { vec![body.to_vec()] } else { records };
                    self.complete = Some(Stored { id, state: state.finish()?, records, began_at, bytes });
                }
            }
        }
        Some(())
    }
}

/// The log's own advice is to restore a backup, which would make a copy forget its votes.
fn with_own_advice(error: io::Error) -> io::Error {
    let message = error.to_string();
    let problem = message.rsplit_once(';').map_or(&*message, |(problem, _advice)| problem);
    if error.kind() == io::ErrorKind::InvalidData { damaged(problem) } else { error }
}

pub(super) fn path_of(directory: &Path, core: CoreId) -> PathBuf {
    directory.join(format!("core-{}", core.0))
}

/// Creates the logs for these owners of the partitions, and copies each record of the old logs into the log of its partition.
pub(super) async fn divide(
    old: &Path,
    old_cores: &[CoreId],
    new: &Path,
    owners: &[CoreId],
    log_bytes: u64,
) -> io::Result<()> {
    let mut logs = BTreeMap::new();
    for core in owners {
        if !logs.contains_key(core) {
            logs.insert(*core, Log::open(new, *core, log_bytes).await?);
        }
    }
    for core in old_cores {
        let source = Log::open(old, *core, log_bytes).await?;
        let mut reader = source.wal.read(source.wal.start());
        while let Some((_, record)) = reader.next().await.map_err(with_own_advice)? {
            let owner = owners.get(usize::from(source.parse(record)?.1));
            let log = &logs
                [owner.ok_or_else(|| invalid_data(format!("{:?} has an unknown partition", source.path)))?];
            log.wal.append(record)?;
            if log.unsynced_bytes() >= DIVIDED_BYTES_MAX {
                log.wal.sync().await?;
            }
        }
        source.wal.close().await?;
    }
    for log in logs.values() {
        log.wal.close().await?;
    }
    Ok(())
}
