//! Backups. A backup is [`MAGIC`], a record of a `DurableMap` that inserts every entry, and the CRC-32 of both in little-endian order.

use super::access::{Kind, pinned_keys, request, request_early};
use super::schema::{self, Schema, Unfinished};
use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::storage::{
    Draft, ENTRY_BYTES_MAX, MIGRATED_BYTES_MAX, STEP_BYTES, Scope, TABLE_BYTES_MAX, TRANSACTION_BYTES_MAX,
};
use crate::durable_map::{Operation, PINNED, read_record, write_record};
use crate::executor::join_handle::await_each;
use crate::task::try_spawn_blocking;
use machine::CoreId;

const MAGIC: &[u8] = b"ringwise backup 1\n";
/// Replaces [`MAGIC`] if a migration is under way, which earlier releases would take for complete.
const MAGIC_UNSETTLED: &[u8] = b"ringwise backup 2\n";
/// Sorts after every stored key.
const END: &[u8] = &[PINNED; 3];
/// A staged part of a migration is larger than its only entry by less than this.
const PART_OVERHEAD_BYTES: usize = 64;

impl<S: 'static> Core<S> {
    /// Returns a copy of all tables, which [`App::restore`](crate::app::App::restore) accepts.
    ///
    /// The transactional tables are copied at one moment. Each core copies its share of the sharded tables at its own moment. A core serves
    /// nothing else while it copies.
    ///
    /// # Errors
    /// Fails like a read of a [`Table`](crate::app::Table).
    pub fn backup(&self) -> impl Future<Output = Result<Vec<u8>, HttpError>> + use<S> {
        let copy = |draft: &mut Draft<'_>| {
            let mut part = Vec::new();
            let entries = draft.range(&[], END, false);
            entries.for_each(|(key, value)| Operation::Insert { key, value }.write(&mut part));
            Ok(part)
        };
        let parts = owners(self).map(|owner| request(self, owner, Kind::Read, all_keys(), copy));
        let parts = await_each(parts.collect());
        async move {
            let parts = parts.await.into_iter().collect::<Result<Vec<_>, _>>()?;
            Ok(try_spawn_blocking(|| assemble(MAGIC, parts)).await?)
        }
    }
}

/// Makes a backup from the stored data of a stopped node, which `read_log` passes to its argument. Returns `None` if there is no data.
#[cfg(feature = "raft")]
pub(crate) fn backup_of_survivor(
    read_log: impl FnOnce(&mut dyn FnMut(machine::Recovered<'_>)) -> crate::Result,
) -> crate::Result<Option<Vec<u8>>> {
    let Some(entries) = crate::app::storage::entries_of_survivor(read_log)? else { return Ok(None) };
    let schema =
        Schema::parse(entries.get(schema::KEY).map(|json| &**json)).map_err(|error| error.to_string())?;
    if let Some(Unfinished::Restore { .. }) = schema.unfinished {
        return Err("the node has only a part of the backup that it was restoring: use that backup".into());
    }
    let mut part = Vec::new();
    entries
        .into_iter()
        .for_each(|(key, value)| Operation::Insert { key: &key, value: &value }.write(&mut part));
    Ok(Some(assemble(if schema.is_settled() { MAGIC } else { MAGIC_UNSETTLED }, vec![part])))
}

fn assemble(magic: &[u8], parts: Vec<Vec<u8>>) -> Vec<u8> {
    let mut backup = magic.to_vec();
    write_record([], &mut backup);
    parts.into_iter().for_each(|part| backup.extend(part));
    backup.extend(crc32fast::hash(&backup).to_le_bytes());
    backup
}

fn owners<S: 'static>(core: &Core<S>) -> impl Iterator<Item = CoreId> + use<S> {
    (0..if core.data().is_replicated { 1 } else { core.shard().cores }).map(CoreId)
}

fn all_keys() -> Scope {
    Scope::Prefix(Vec::new())
}

/// A backup that has been verified.
pub(super) struct Backup<'a> {
    /// The schema that the data has after the restore.
    pub(super) schema: Schema,
    entries: Vec<(&'a [u8], &'a [u8])>,
}

impl<'a> Backup<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, HttpError> {
        if !bytes.starts_with(MAGIC) && !bytes.starts_with(MAGIC_UNSETTLED) {
            return Err("the file to restore is not a backup that this release can read".into());
        }
        let verified = bytes.split_last_chunk().map(|(content, sum)| (content, u32::from_le_bytes(*sum)));
        let verified = verified.filter(|(content, checksum)| crc32fast::hash(content) == *checksum);
        let (content, checksum) = verified.ok_or("the backup is damaged or incomplete")?;
        let mut entries = Vec::new();
        let mut schema = None;
        read_record(content.get(MAGIC.len()..).unwrap_or_default(), |operation| match operation {
            Operation::Insert { key: schema::KEY, value } => schema = Some(value),
            Operation::Insert { key, value } => entries.push((key, value)),
            Operation::Remove { .. } | Operation::Clear { .. } => {}
        })?;
        Ok(Self { schema: Schema { backup: Some(checksum), ..Schema::parse(schema)? }, entries })
    }

    /// Fails if a cluster could not hold the entries, which happens only with the backup of a single node. The tables of a cluster may
    /// exceed their limit by one batch.
    pub(super) fn check_cluster_limits(&self) -> Result<(), String> {
        let mut sizes = self.entries.iter().map(|&(key, value)| Operation::Insert { key, value }.size());
        let total: usize = sizes.clone().sum();
        let excess = if sizes.any(|size| size > ENTRY_BYTES_MAX + PART_OVERHEAD_BYTES) {
            format!("a value of more than {} MiB", TRANSACTION_BYTES_MAX >> 20)
        } else if total > MIGRATED_BYTES_MAX + 2 * TRANSACTION_BYTES_MAX {
            format!("more than {} GiB", MIGRATED_BYTES_MAX >> 30)
        } else {
            if total >= TABLE_BYTES_MAX {
                let limit = TABLE_BYTES_MAX >> 20;
                log::warn!(
                    "the backup has more than {limit} MiB, so handlers can add no data until some is removed"
                );
            }
            return Ok(());
        };
        Err(format!("the backup has {excess}, which a cluster cannot store: restore it on a single node"))
    }

    /// Fills empty tables, or continues to. Does nothing if the tables have been restored from this backup before. Several nodes may run
    /// this at once, because each step checks the stored progress.
    pub(super) async fn restore<S: 'static>(&self, core: &Core<S>) -> Result<(), HttpError> {
        let mut schema = self.begin(core).await?;
        while let Some(Unfinished::Restore { entries_done }) = schema.unfinished {
            schema = self.step(core, entries_done).await?;
            if !matches!(schema.unfinished, Some(Unfinished::Restore { .. })) {
                log::info!("restored {} entries from the backup", self.entries.len());
            }
        }
        Ok(())
    }

    async fn begin<S: 'static>(&self, core: &Core<S>) -> Result<Schema, HttpError> {
        let is_empty = |draft: &mut Draft<'_>| Ok(draft.range(&[], END, false).next().is_none());
        let mut are_others_empty = true;
        for owner in owners(core).skip(1) {
            are_others_empty &= request_early(core, owner, Kind::Read, all_keys(), is_empty).await?;
        }
        let backup = self.schema.backup;
        let begun = self.schema_at(0);
        let begin = move |draft: &mut Draft<'_>| {
            if are_others_empty && is_empty(draft)? {
                begun.store(draft)?;
            }
            let schema = Schema::load(draft)?;
            if schema.backup != backup {
                return Err(
                    "the backup was not restored, because there is data already: use an empty data directory"
                        .into(),
                );
            }
            Ok(schema)
        };
        request_early(core, CoreId(0), Kind::Write, all_keys(), begin).await
    }

    /// Returns the schema of a restore that has written this many entries.
    fn schema_at(&self, entries_done: usize) -> Schema {
        let unfinished = Some(Unfinished::Restore { entries_done });
        Schema { version: self.schema.required_version(), unfinished, staging: None, ..self.schema }
    }

    async fn step<S: 'static>(&self, core: &Core<S>, start: usize) -> Result<Schema, HttpError> {
        let (mut bytes, mut end) = (0, start);
        let (mut pinned, mut sharded) = (Vec::new(), Vec::new());
        for &(key, value) in &self.entries[start..] {
            bytes += Operation::Insert { key, value }.size();
            if bytes > STEP_BYTES && end > start {
                break;
            }
            end += 1;
            let (key, value) = (key.to_vec(), Some(value.to_vec()));
            if core.data().is_replicated || key.first() == Some(&PINNED) {
                pinned.push((key, value));
            } else {
                let (owner, scope) = (core.core_for(&key), Scope::Key(key.clone()));
                sharded.push(request_early(core, owner, Kind::Write, scope, move |draft| {
                    draft.set(&key, value);
                    Ok(())
                }));
            }
        }
        await_each(sharded).await.into_iter().collect::<Result<(), _>>()?;
        let next = if end < self.entries.len() { self.schema_at(end) } else { self.schema.clone() };
        let commit = move |draft: &mut Draft<'_>| {
            let mut schema = Schema::load(draft)?;
            if schema.unfinished == Some(Unfinished::Restore { entries_done: start }) {
                pinned.into_iter().for_each(|(key, value)| draft.set(&key, value));
                schema = next;
                schema.store(draft)?;
            }
            Ok(schema)
        };
        request_early(core, CoreId(0), Kind::Write, pinned_keys(), commit).await
    }
}
