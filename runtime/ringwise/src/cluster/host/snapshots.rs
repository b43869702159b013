//! Compacts the log, and sends and receives snapshots. All three work on one chunk at a time.

use super::{Host, discard};
use crate::cluster::encoding::{Value as _, with_archive};
use crate::cluster::error::{invalid_data, spawn_vital};
use crate::cluster::link::Responder;
use crate::cluster::log::{self, Log};
use crate::cluster::message::{Chunk, Head, Kind};
use crate::cluster::replica::Replica;
use crate::cluster::store::{Loader, Purpose, State};
use crate::cluster::transfer::{Incoming, STALLED_TICKS_MAX, Stage};
use crate::sync::Notify;
use crate::task::{random, yield_now};
use crate::time::Instant;
use consensus::SnapshotPosition;
use machine::NodeId;
use std::cell::Cell;
use std::io;
use std::mem::{replace, take};
use std::rc::Rc;

/// A core sends at most this many snapshots of a set at a time, each with one chunk in flight.
const TRANSFERS_MAX: usize = 4;
/// A compaction waits for the disk once this many chunks are unsynced, so that it delays a commit only briefly.
const UNSYNCED_CHUNKS_MAX: u64 = 8;

pub(super) struct Schedule {
    /// The log is compacted when it has grown by the size of its snapshots, so each byte is written about twice.
    compact_at: Cell<u64>,
    is_due: Notify,
    transfers: Cell<usize>,
}

impl Schedule {
    pub(super) fn new(log: &Log, snapshot_bytes: u64, log_bytes: u64) -> Self {
        let compact_at = (log.wal.start().0 + snapshot_bytes).saturating_add(snapshot_bytes.max(log_bytes));
        Self { compact_at: Cell::new(compact_at), is_due: Notify::new(), transfers: Cell::new(0) }
    }

    pub(super) fn check(&self, log: &Log) {
        if log.wal.end().0 >= self.compact_at.get() {
            self.compact_at.set(u64::MAX);
            self.is_due.notify_one();
        }
    }
}

impl<T: State> Host<T> {
    pub(super) async fn keep_compacting(self: Rc<Self>) -> io::Result<()> {
        let wal = &self.shared.log.wal;
        loop {
            self.snapshots.is_due.notified().await;
            let copies = Vec::from_iter(
                self.replicas.borrow().values().map(|replica| (replica.partition, replica.id)),
            );
            let mut bytes = 0;
            for (partition, id) in copies {
                bytes += self.compact(partition, id).await?;
            }
            let first_needed = |replica: &Replica<T>| {
                replica.incoming.iter().map(|incoming| incoming.began_at).fold(replica.began_at, Ord::min)
            };
            let needed = self.replicas.borrow().values().map(|replica| first_needed(replica)).min();
            wal.truncate(needed.unwrap_or(wal.end())).await?;
            self.snapshots
                .compact_at
                .set(wal.end().0.saturating_add(bytes.max(self.shared.links.config.log_bytes)));
        }
    }

    /// Logs a snapshot of one copy, and returns its size. It ends early if the copy is dropped or gets a snapshot from its leader.
    async fn compact(&self, partition: u16, id: u16) -> io::Result<u64> {
        let (log, chunk_bytes) = (&self.shared.log, self.shared.links.config.chunk_bytes());
        self.drive_now(partition)?;
        let began_at = log.wal.end();
        self.change(partition, id, |replica| {
            let record = replica.group.keep();
            replica.append(log::Kind::Begin(Purpose::Compaction), &record);
            replica.store.begin_scan(Purpose::Compaction);
        });
        let mut bytes = 0;
        let mut step = |replica: &mut Replica<T>| {
            let Some((chunk, is_last)) = replica.store.next_chunk(Purpose::Compaction, chunk_bytes) else {
                return false;
            };
            bytes += chunk.len() as u64;
            replica.append(log::Kind::Chunk(Purpose::Compaction), &chunk);
            if is_last {
                replica.append(log::Kind::End(Purpose::Compaction), &[]);
                replica.began_at = began_at;
            }
            true
        };
        while self.change(partition, id, &mut step) == Some(true) {
            if log.unsynced_bytes() >= UNSYNCED_CHUNKS_MAX * chunk_bytes as u64 {
                log.wal.sync().await?;
            } else {
                yield_now().await;
            }
        }
        Ok(bytes)
    }

    /// Begins to send a snapshot if a follower needs one.
    pub(super) fn start_transfer(self: &Rc<Self>, replica: &mut Replica<T>) {
        let is_free =
            replica.outgoing.pinned_after().is_none() && self.snapshots.transfers.get() < TRANSFERS_MAX;
        if !take(&mut replica.outgoing.is_wanted) || !is_free {
            return;
        }
        let with_node =
            |copy| Some((copy, replica.node_of(copy).filter(|node| self.shared.links.is_up(*node))?));
        let followers = Vec::from_iter(replica.group.needing_snapshots().into_iter().filter_map(with_node));
        let Some(chosen) = (random() as usize).checked_rem(followers.len()) else { return };
        let (follower, node) = followers[chosen];
        let (host, head, position) =
            (self.clone(), replica.head(Kind::Chunk, follower), replica.group.snapshot_position());
        let index = position.index();
        replica.store.begin_scan(Purpose::Transfer);
        replica.outgoing.stage = Stage::Sending { index };
        self.snapshots.transfers.update(|count| count + 1);
        spawn_vital(async move {
            let is_sent = host.send_chunks(node, head, position).await.is_some();
            host.snapshots.transfers.update(|count| count - 1);
            host.change(head.partition, head.from, |replica| {
                replica.store.end_scan(Purpose::Transfer);
                let goal = replica.group.last_index();
                let catching_up = Stage::CatchingUp { follower, index, goal, stalled_ticks: 0 };
                replica.outgoing.stage = if is_sent { catching_up } else { Stage::Idle };
            });
            Ok(())
        });
    }

    async fn send_chunks(&self, node: u16, head: Head, position: SnapshotPosition) -> Option<()> {
        let (links, transfer) = (&self.shared.links, random());
        let mut is_first = true;
        loop {
            let next = |replica: &mut Replica<T>| {
                replica.store.next_chunk(Purpose::Transfer, links.config.chunk_bytes())
            };
            let (bytes, is_last) = self.change(head.partition, head.from, next)??;
            let chunk = Chunk {
                transfer,
                is_first: take(&mut is_first),
                bytes,
                position: is_last.then(|| position.clone()),
            };
            let message = with_archive(&chunk, |archive| [&head.to_bytes(), archive].concat());
            let deadline = Instant::now() + links.config.tick() * STALLED_TICKS_MAX;
            links.call(node, self.shared.channel, &message, deadline).await.ok()?;
            if is_last {
                return Some(());
            }
        }
    }

    /// Stores a chunk. The reply waits for the disk if that lags, which paces the leader.
    pub(super) fn on_chunk(self: &Rc<Self>, head: Head, body: &[u8], responder: Responder) {
        let (host, Some(chunk)) = (self.clone(), Chunk::decode(body)) else { return };
        spawn_vital(async move {
            host.drive_now(head.partition)?;
            if host
                .change(head.partition, head.to, |replica| host.store_chunk(replica, head, chunk))
                .transpose()?
                == Some(true)
            {
                host.drive_now(head.partition)?;
                let log = &host.shared.log;
                if log.unsynced_bytes() >= UNSYNCED_CHUNKS_MAX * host.shared.links.config.chunk_bytes() as u64
                {
                    log.wal.sync().await?;
                }
                responder.reply(&[]);
            }
            Ok(())
        });
    }

    /// Returns whether the chunk was expected.
    fn store_chunk(&self, replica: &mut Replica<T>, head: Head, chunk: Chunk) -> io::Result<bool> {
        let Chunk { transfer, is_first, bytes, position } = chunk;
        if !replica.follows(head) {
            return Ok(false);
        }
        if is_first {
            let began_at = self.shared.log.wal.end();
            replica.append(log::Kind::Begin(Purpose::Transfer), &[]);
            replica.incoming =
                Some(Incoming { transfer, loader: Loader::default(), began_at, stalled_ticks: 0 });
        }
        let Some(mut incoming) = replica.incoming.take_if(|incoming| incoming.transfer == transfer) else {
            return Ok(false);
        };
        let unreadable =
            || invalid_data(format!("the set {} has a state that this program cannot read", self.shared.set));
        incoming.loader.push(&bytes).ok_or_else(unreadable)?;
        replica.append(log::Kind::Chunk(Purpose::Transfer), &bytes);
        let Some(position) = position else {
            replica.incoming = Some(Incoming { stalled_ticks: 0, ..incoming });
            return Ok(true);
        };
        if let Some(record) = replica.group.restoration(&position) {
            crate::sometimes("a copy installs a snapshot", true);
            discard(replace(&mut replica.store, incoming.loader.finish().ok_or_else(unreadable)?));
            // The group acknowledges the snapshot only after a later record of its own is durable.
            replica.append(log::Kind::End(Purpose::Transfer), &record);
            replica.began_at = incoming.began_at;
        }
        replica.group.restore_streamed(NodeId(head.from), position);
        Ok(true)
    }
}
