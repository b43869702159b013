//! Shares a node's [`Disk`] among its cores, and publishes each change once it is durable.

use super::config::Config;
use super::disk::{Disk, Record};
use super::host::Settings;
use super::map::{Map, Settled};
use crate::shards::Sharded;
use crate::sync::{Mutex, mpsc, watch};
use machine::CoreId;
use state::hash::hash64;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct SharedDisk {
    shard: Sharded<Mutex<Owner>>,
    pub(super) records: watch::Receiver<Arc<Record>>,
    log_bytes: u64,
}

struct Owner {
    disk: Disk,
    records: watch::Sender<Arc<Record>>,
    open_sets: BTreeSet<String>,
}

impl SharedDisk {
    pub(super) async fn open(config: Arc<Config>) -> io::Result<Self> {
        let ((sender, records), log_bytes) = (watch::channel(Arc::default()), config.log_bytes);
        let start = async move |_| {
            let disk = Disk::open(&config).await?;
            sender.send_replace(Arc::new(disk.record().clone()));
            Ok(Mutex::new(Owner { disk, records: sender, open_sets: BTreeSet::new() }))
        };
        Ok(Self { shard: Sharded::start(1, start).await?, records, log_bytes })
    }

    pub(super) fn record(&self) -> Arc<Record> {
        self.records.borrow().clone()
    }

    pub(super) async fn update(&self, change: impl FnOnce(&mut Record) + Send + 'static) -> io::Result<()> {
        let update = async |owner: &Mutex<Owner>| {
            let Owner { disk, records, .. } = &mut *owner.lock().await;
            disk.update(change).await?;
            records.send_replace(Arc::new(disk.record().clone()));
            Ok(())
        };
        self.shard.call_partition(0, update).await
    }

    /// Stores a map if it is a newer one of this node's cluster.
    pub(super) async fn adopt(&self, map: Map) -> io::Result<()> {
        if !map.succeeds(&self.record().map) {
            return Ok(());
        }
        let adopt = |record: &mut Record| {
            if map.succeeds(&record.map) {
                map.log_changes(&record.map);
                record.map = map;
            }
        };
        self.update(adopt).await
    }

    /// Prepares the logs of a set, which a node can open only once. `cluster` separates its messages from those of other clusters.
    pub(super) async fn prepare(
        &self,
        name: &str,
        cluster: u64,
        owners: Box<[CoreId]>,
        reports: mpsc::Sender<Settled>,
    ) -> io::Result<Settings> {
        let (name, log_bytes, records) = (name.to_owned(), self.log_bytes, self.records.clone());
        let prepare = async move |owner: &Mutex<Owner>| {
            let mut owner = owner.lock().await;
            if !owner.open_sets.insert(name.clone()) {
                let message =
                    format!("this node has already opened the set {name}: clone its handle instead");
                return Err(io::Error::new(ErrorKind::AlreadyExists, message));
            }
            let directory = owner.disk.prepare_logs(&name, &owners, log_bytes).await?;
            Ok(Settings {
                channel: hash64(name.as_bytes(), cluster),
                name,
                directory,
                owners,
                records,
                reports,
            })
        };
        self.shard.call_partition(0, prepare).await
    }
}
