//! Sends published messages and [definitions](dht_data::keyspace::definitions) (users, function libraries and scripts) from core 0 of this
//! shard's leader to the other shards.
//!
//! A command queues an [`Outbound`] event, which reaches core 0 when the command's writes are committed. The command's reply is held until
//! every linked shard has acknowledged the event. The client's next request therefore cannot overtake the event, even if another shard
//! executes that request. Holding the reply also means that a client cannot publish faster than the links between the shards deliver its
//! messages.
//!
//! As in Redis Cluster, every published message goes to every shard. The other shards therefore need not learn about a new subscription,
//! and the subscription takes effect at once.

pub(crate) mod jobs;
pub(crate) mod publications;
mod stream;

use crate::message::DhtContext;
use crate::replication::shards::Shards;
use crate::replication::shards::protocol::Channel;
use crate::shard_map::topology::Topology;
use core::time::Duration;
use dht_data::keyspace::definitions::is_full_copy;
use dht_data::keyspace::events::Outbound;
use dht_data::sharding::ShardId;
use jobs::{Job, Jobs, Work};
use machine::{CoreId, Instant, Metrics};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use stream::{Message, Stream, acknowledgement};

/// Replies stop waiting for a shard that has left a message unacknowledged for this long.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Broadcaster {
    peers: BTreeMap<ShardId, Peer>,
    /// The *coordinator*, which is the only shard that changes users and libraries, and its *successor*, to which it is handing over that
    /// role. Both come from the shard map.
    roles: Option<(ShardId, Option<ShardId>)>,
    is_coordinator: bool,
    /// The encoded messages that were published in this turn. They are sent to the other shards as one batch.
    batch: Vec<u8>,
    /// The sequence number of the last message that was queued for other shards. Batches of publications and updates of definitions share
    /// one sequence.
    last_number: u64,
    /// `new_events` counts the events that the cores have sent in this turn. `waiting_events` holds the counts of earlier turns, each with
    /// a sequence number. The replies that wait for a turn's events are sent once all messages up to that number are acknowledged.
    new_events: EventCounts,
    waiting_events: VecDeque<(u64, EventCounts)>,
    pub(crate) jobs: Jobs,
    /// Whether [`flush`](Self::flush) must be called, because something has happened since its last call.
    pub(crate) has_work: bool,
}

/// The number of events from each core.
pub(crate) type EventCounts = BTreeMap<CoreId, u64>;

#[derive(Debug, Default)]
struct Peer {
    is_linked: bool,
    publications: Stream,
    definitions: Stream,
    full_copy: FullCopy,
}

/// The progress of sending all definitions over the current link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FullCopy {
    #[default]
    Needed,
    Requested,
    /// The copy is queued. It has arrived once all messages up to this number are acknowledged.
    Queued(u64),
}

impl Broadcaster {
    pub(crate) fn on_topology(&mut self, topology: &Topology) {
        let map = &topology.map;
        self.peers.retain(|id, _| map.shard(*id).is_some());
        for shard in map.shards.iter().filter(|shard| shard.id != topology.own) {
            self.peers.entry(shard.id).or_default();
        }
        self.is_coordinator = map.coordinator == topology.own;
        let roles = (map.coordinator, map.successor);
        if self.roles.replace(roles) != Some(roles) {
            self.jobs.cancel(|job| matches!(job.work, Work::Share));
            self.peers.values_mut().for_each(|peer| peer.full_copy = FullCopy::Needed);
        }
    }

    pub(crate) fn on_link_up(&mut self, shard: ShardId) {
        self.peers.entry(shard).or_default().is_linked = true;
    }

    pub(crate) fn on_link_down(&mut self, shard: ShardId) {
        self.jobs.cancel(|job| job.shard == shard);
        if let Some(peer) = self.peers.get_mut(&shard) {
            peer.publications.disconnect();
            *peer = Peer { publications: core::mem::take(&mut peer.publications), ..Peer::default() };
        }
    }

    /// Handles a frame of publications. If the frame completes a batch, the batch is acknowledged and returned, and the caller must deliver
    /// it in this turn.
    pub(crate) fn on_publications(
        &mut self,
        from: ShardId,
        frame: &[u8],
        shards: &mut Shards,
        cx: &mut impl DhtContext,
    ) -> Option<Vec<u8>> {
        let (number, batch) = self.peers.get_mut(&from)?.publications.receive(frame)?;
        shards.send(from, Channel::Publications, &[&acknowledgement(number)], cx);
        Some(batch)
    }

    pub(crate) fn on_definitions(&mut self, from: ShardId, frame: &[u8]) {
        if let Some((number, update)) =
            self.peers.get_mut(&from).and_then(|peer| peer.definitions.receive(frame))
        {
            self.jobs.push(from, Work::Install { number, update });
        }
    }

    pub(crate) fn on_event(
        &mut self,
        core: CoreId,
        event: &Outbound,
        shards: &mut Shards,
        cx: &mut impl DhtContext,
    ) {
        self.has_work = true;
        *self.new_events.entry(core).or_default() += 1;
        match event {
            Outbound::Publication { kind, channel, message } => {
                publications::write(*kind, channel, message, &mut self.batch)
            }
            Outbound::Definitions { to, update } => {
                let message = self.next_message(update.clone(), cx.now());
                for (shard, peer) in &mut self.peers {
                    if peer.is_linked
                        && to.is_none_or(|to| to == *shard)
                        && !peer.definitions.push(message.clone())
                    {
                        peer.full_copy = FullCopy::Needed;
                    }
                }
            }
            Outbound::JobDone(id) => {
                self.jobs.finish(*id).into_iter().for_each(|job| self.on_job_done(&job, shards, cx))
            }
        }
    }

    fn on_job_done(&mut self, job: &Job, shards: &mut Shards, cx: &mut impl DhtContext) {
        match job.work {
            Work::Install { number, ref update } => {
                if is_full_copy(update) {
                    shards.on_definitions_merged(job.shard);
                }
                shards.send(job.shard, Channel::Definitions, &[&acknowledgement(number)], cx);
            }
            Work::Share => {
                if let Some(peer) =
                    self.peers.get_mut(&job.shard).filter(|peer| peer.full_copy == FullCopy::Requested)
                {
                    peer.full_copy = FullCopy::Queued(self.last_number);
                }
            }
        }
    }

    fn next_message(&mut self, bytes: Arc<[u8]>, now: Instant) -> Message {
        self.last_number += 1;
        Message { number: self.last_number, queued_at: now, bytes }
    }

    /// Sends as much as the links accept. Returns the time at which `flush` must be called again.
    pub(crate) fn flush(&mut self, shards: &mut Shards, cx: &mut impl DhtContext) -> Option<Instant> {
        self.has_work = false;
        if !self.batch.is_empty() {
            let batch = core::mem::take(&mut self.batch);
            let message = self.next_message(batch.into(), cx.now());
            self.peers.values_mut().for_each(|peer| _ = peer.publications.push(message.clone()));
        }
        if !self.new_events.is_empty() {
            self.waiting_events.push_back((self.last_number, core::mem::take(&mut self.new_events)));
        }
        self.advance_full_copies(shards);
        let job_deadline = self.jobs.deadline(cx.now());
        self.peers
            .iter_mut()
            .filter_map(|(shard, peer)| peer.flush(*shard, shards, cx))
            .chain(job_deadline)
            .min()
    }

    /// Each link to or from the coordinator must carry a full copy of the definitions. This function queues a job for each such link that
    /// still needs its copy. On the coordinator, it also allows the successor to take over once the successor has committed its copy.
    fn advance_full_copies(&mut self, shards: &mut Shards) {
        let Some((coordinator, successor)) = self.roles else { return };
        for (shard, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.is_linked) {
            match peer.full_copy {
                FullCopy::Needed
                    if (self.is_coordinator || *shard == coordinator) && peer.definitions.has_room() =>
                {
                    peer.full_copy = FullCopy::Requested;
                    self.jobs.push(*shard, Work::Share);
                }
                FullCopy::Queued(number)
                    if self.is_coordinator
                        && successor == Some(*shard)
                        && peer.definitions.oldest().is_none_or(|message| message.number > number) =>
                {
                    shards.confirm_successor(*shard)
                }
                FullCopy::Needed | FullCopy::Requested | FullCopy::Queued(_) => {}
            }
        }
    }

    /// Removes the events whose replies need not wait any longer. Returns `(core, count)` pairs, oldest first, where `count` is the number
    /// of removed events that the core sent in one turn.
    pub(crate) fn take_delivered(&mut self, now: Instant) -> impl Iterator<Item = (CoreId, u64)> {
        let streams = self
            .peers
            .values()
            .filter(|peer| peer.is_linked)
            .flat_map(|peer| [&peer.publications, &peer.definitions]);
        let awaited = streams
            .filter_map(Stream::oldest)
            .filter(|message| message.queued_at + ACKNOWLEDGEMENT_TIMEOUT > now);
        let oldest = awaited.map(|message| message.number).min().unwrap_or(u64::MAX);
        let count = self.waiting_events.partition_point(|(number, _)| *number < oldest);
        self.waiting_events.drain(..count).flat_map(|(_, counts)| counts)
    }

    pub(crate) fn write_metrics(&self, topology: &Topology, into: &mut Metrics) {
        let idle = Peer::default();
        for shard in &topology.map.shards {
            let Peer { publications, definitions, .. } = self.peers.get(&shard.id).unwrap_or(&idle);
            let label = format!("{{shard=\"{}\"}}", shard.name);
            into.gauge(
                format!("ringwise_dht_shard_backlog_bytes{label}"),
                "bytes of published messages, users, functions and scripts that the shard has not acknowledged",
                (publications.backlog_bytes + definitions.backlog_bytes) as i64,
            );
            into.counter(
                format!("ringwise_dht_shard_dropped_batches_total{label}"),
                "batches of published messages that may not have reached the shard",
                publications.dropped,
            );
        }
    }
}

impl Peer {
    /// Like [`Broadcaster::flush`], for one shard.
    fn flush(&mut self, shard: ShardId, shards: &mut Shards, cx: &mut impl DhtContext) -> Option<Instant> {
        if !self.is_linked {
            return self.publications.expire(cx.now());
        }
        let link = shards.link(shard)?;
        let flush = |(channel, stream): (Channel, &mut Stream)| {
            while cx.writable_bytes(link) > 0
                && let Some((header, payload)) = stream.next_frame()
            {
                shards.send(shard, channel, &[&header, payload], cx);
            }
            let deadline = stream.oldest()?.queued_at + ACKNOWLEDGEMENT_TIMEOUT;
            (deadline > cx.now()).then_some(deadline)
        };
        [(Channel::Definitions, &mut self.definitions), (Channel::Publications, &mut self.publications)]
            .into_iter()
            .filter_map(flush)
            .min()
    }
}
