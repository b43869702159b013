//! Connects the [broadcaster](crate::broadcast) of core 0 with the links to other shards and with the other cores. The broadcaster sends
//! published messages, scripts, functions and ACL users to the other shards.

use super::submission::NO_CLIENT;
use crate::broadcast::jobs::Work;
use crate::broadcast::{Broadcaster, publications};
use crate::execution::engine::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use crate::replication::shards::ShardEvent;
use crate::replication::shards::protocol::Channel;
use crate::timer::Timer;
use dht_data::commands::request::Request;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::keyspace::events::Outbound;
use machine::CoreId;

const SHARE: usize = id_of("share-defs");
const INSTALL: usize = id_of("install-defs");

pub(super) struct Broadcasts<'a> {
    pub(super) broadcaster: &'a mut Broadcaster,
    pub(super) engine: &'a mut Engine,
}

impl Broadcasts<'_> {
    pub(super) fn on_shard_event(&mut self, event: &ShardEvent, cx: &mut impl DhtContext) {
        let Some(replica) = self.engine.role.replica_mut() else { return };
        let broadcaster = &mut *self.broadcaster;
        match event {
            ShardEvent::Topology(topology) => broadcaster.on_topology(topology),
            ShardEvent::Up(shard) => broadcaster.on_link_up(*shard),
            ShardEvent::Down(shard) => broadcaster.on_link_down(*shard),
            // Flush at once, so that the broadcaster can use the link's free buffer space before a migration of slots fills the buffer
            // again.
            ShardEvent::Writable => _ = broadcaster.flush(&mut replica.shards, cx),
            ShardEvent::Message { from, channel: Channel::Definitions, bytes } => {
                broadcaster.on_definitions(*from, bytes)
            }
            ShardEvent::Message { from, channel: Channel::Publications, bytes } => {
                let batch =
                    broadcaster.on_publications(*from, bytes, &mut replica.shards, cx).unwrap_or_default();
                let mut rest = &batch[..];
                while let Some((kind, channel, message)) = publications::read(&mut rest) {
                    self.engine.notifications().publish_from_shard(kind, channel, message);
                }
            }
            _ => return,
        }
        broadcaster.has_work = true;
    }

    pub(super) fn on_outbound_event(&mut self, from: CoreId, event: &Outbound, cx: &mut impl DhtContext) {
        let replica =
            self.engine.role.replica_mut().expect("only core 0 of a replicated node gets these events");
        self.broadcaster.on_event(from, event, &mut replica.shards, cx);
    }

    /// Must be called at the end of every turn, until the broadcaster has no more work.
    pub(super) fn flush(&mut self, cx: &mut impl DhtContext) {
        self.submit_definitions_job(cx);
        let deadline = self
            .broadcaster
            .flush(&mut self.engine.role.replica_mut().expect("only core 0 broadcasts").shards, cx);
        cx.set_timer_at(Timer::Broadcast.id(), deadline);
        for (core, count) in self.broadcaster.take_delivered(cx.now()) {
            self.engine.outbox.ship(core, Shipment::Delivered(count));
        }
    }

    fn submit_definitions_job(&mut self, cx: &impl DhtContext) {
        let Some(job) = self.broadcaster.jobs.next_due(cx.now()) else { return };
        let id = job.id.to_string();
        let target = job.shard.0.to_string();
        let (command, argument) = match &job.work {
            Work::Share => (SHARE, target.as_bytes()),
            Work::Install { update, .. } => (INSTALL, &update[..]),
        };
        let words = [b"", id.as_bytes(), argument];
        let request = Request::internal(&COMMANDS[command], &words, NO_CLIENT);
        self.engine.submit(Transaction::for_command(&request, cx.core(), self.engine.router(None)));
    }
}
