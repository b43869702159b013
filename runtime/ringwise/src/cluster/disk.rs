//! A node's directory, and the file `node`, which identifies it and lists its logs.
//!
//! The file has [`MAGIC`], the format version in 32 bits, a CRC-32 of the rest, and the archive of a [`Record`]. It is replaced by a rename.
//! The logs of a set are in `logs/NAME.GENERATION/core-N`.

use super::config::Config;
use super::encoding::{Fields, Value as _, encode};
use super::error::{damaged, invalid_input};
use super::log;
use super::map::Map;
use crate::fs::{self, File, OpenOptions};
use crate::task::random;
use crate::time::{Duration, sleep};
use machine::CoreId;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"RWCLNODE";
const VERSION: u32 = 1;
/// A killed process can keep its lock for a moment, so the lock is tried for two seconds.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

#[derive(Archive, Serialize, Deserialize, Clone, Default)]
pub(super) struct Record {
    node: u16,
    /// The random ID of this directory.
    pub(super) disk: u64,
    /// The nodes that have founded the cluster. The list is empty until the node has asked its peers.
    pub(super) founders: Vec<u16>,
    /// Whether this directory has been a voter of the map.
    pub(super) has_joined: bool,
    /// The node acts only on a stored map. An older one could make it run a copy again that it has dropped.
    pub(super) map: Map,
    layouts: Vec<Layout>,
}

/// The logs of one set.
#[derive(Archive, Serialize, Deserialize, Clone)]
struct Layout {
    set: String,
    generation: u32,
    /// The core of each partition.
    owners: Vec<u16>,
}

pub(super) struct Disk {
    directory: PathBuf,
    record: Record,
    _lock: File,
}

impl Disk {
    pub(super) async fn open(config: &Config) -> io::Result<Self> {
        let directory = config.directory.clone();
        let in_directory =
            |error: io::Error| io::Error::new(error.kind(), format!("{:?}: {error}", config.directory));
        fs::create_dir_all_synced(&directory).await.map_err(in_directory)?;
        let _lock = lock(&directory).await.map_err(in_directory)?;
        let record = match fs::read(directory.join("node")).await {
            Ok(bytes) => parse(&bytes),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Err(_) if fs::try_exists(directory.join("logs")).await? => {
                Err(damaged("the file `node` is missing"))
            }
            Err(_) => Ok(Record { node: config.node, disk: random().max(1), ..Record::default() }),
        };
        let record = record.map_err(in_directory)?;
        if record.node != config.node {
            let message =
                format!("{directory:?} belongs to node {}, but this is node {}", record.node, config.node);
            return Err(invalid_input(message));
        }
        let mut disk = Self { directory, record, _lock };
        // A process that was killed may have left a rename that is not durable yet.
        disk.update(|_| {}).await.map_err(in_directory)?;
        Ok(disk)
    }

    pub(super) fn record(&self) -> &Record {
        &self.record
    }

    /// Changes the record once the change is durable.
    pub(super) async fn update(&mut self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut record = self.record.clone();
        change(&mut record);
        let archive = encode(&record);
        let bytes =
            [&MAGIC[..], &VERSION.to_le_bytes(), &crc32fast::hash(&archive).to_le_bytes(), &archive].concat();
        fs::replace(self.directory.join("node"), bytes).await?;
        self.record = record;
        Ok(())
    }

    /// Returns the directory in which each of these owners of a set's partitions finds its log. If they have changed, it rewrites the logs.
    pub(super) async fn prepare_logs(
        &mut self,
        set: &str,
        owners: &[CoreId],
        log_bytes: u64,
    ) -> io::Result<PathBuf> {
        let logs = self.directory.join("logs");
        let path = |generation: u32| logs.join(format!("{set}.{generation}"));
        let stored = self.record.layouts.iter().find(|layout| layout.set == set);
        let (mut generation, old_owners) =
            stored.map_or((0, &[][..]), |layout| (layout.generation, &layout.owners));
        let old_cores = Vec::from_iter(BTreeSet::from_iter(old_owners.iter().copied().map(CoreId)));
        for log in old_cores.iter().map(|core| log::path_of(&path(generation), *core)) {
            if !fs::try_exists(&log).await? || fs::read_dir(&log).await?.next_entry().await?.is_none() {
                return Err(damaged(&format!("the log {log:?} is missing")));
            }
        }
        let new_owners: Vec<_> = owners.iter().map(|core| core.0).collect();
        if old_owners != new_owners {
            generation += 1;
            remove_if_exists(&path(generation)).await?;
            log::divide(&path(generation - 1), &old_cores, &path(generation), owners, log_bytes).await?;
            let layout = Layout { set: set.to_owned(), generation, owners: new_owners };
            let replace = |record: &mut Record| {
                record.layouts.retain(|layout| layout.set != set);
                record.layouts.push(layout);
            };
            self.update(replace).await?;
        }
        remove_if_exists(&path(generation - 1)).await?;
        Ok(path(generation))
    }
}

async fn lock(directory: &Path) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).open(directory.join("lock")).await?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock().await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(LOCK_PAUSE).await,
            locked => return locked.map(|()| file),
        }
    }
    Err(io::Error::new(ErrorKind::ResourceBusy, "another node is using this directory"))
}

fn parse(bytes: &[u8]) -> io::Result<Record> {
    let mut fields = Fields(bytes);
    let record = match (fields.read_array(), fields.read_u32(), fields.read_u32()) {
        (Some(MAGIC), Some(VERSION), Some(checksum)) if checksum == crc32fast::hash(fields.0) => {
            Record::decode(fields.0)
        }
        (Some(MAGIC), Some(version), _) if version > VERSION => {
            let message = format!(
                "the data has format version {version}, but this program reads {VERSION}: run a newer release"
            );
            return Err(io::Error::new(ErrorKind::Unsupported, message));
        }
        _ => None,
    };
    record.ok_or_else(|| damaged("the file `node` is damaged"))
}

async fn remove_if_exists(directory: &Path) -> io::Result<()> {
    if fs::try_exists(directory).await? { fs::remove_dir_all(directory).await } else { Ok(()) }
}
