//! Routes the events about other shards, and gives every core the current `Topology`: the shard map and each shard's leader.

use super::DhtCore;
use super::queries::NOT_REPLICATED;
use crate::clients::session::Session;
use crate::execution::outbox::Shipment;
use crate::message::DhtContext;
use crate::replication::shards::ShardEvent;
use crate::shard_map::topology::Topology;
use dht_data::protocol::errors::Result;
use std::sync::Arc;

impl DhtCore {
    #[inline]
    pub(super) fn handle_shard_events(&mut self, cx: &mut impl DhtContext) {
        while let Some(event) = self.engine.role.replica_mut().and_then(|replica| replica.next_shard_event())
        {
            self.inform_broadcaster(&event, cx);
            self.on_shard_event(event, cx);
        }
    }

    fn on_shard_event(&mut self, event: ShardEvent, cx: &mut impl DhtContext) {
        self.engine.on_shard_event_for_migration(&event, cx);
        match event {
            ShardEvent::Topology(topology) => {
                for core in self.shard.other_cores() {
                    self.engine.outbox.ship(core, Shipment::Topology(topology.clone()));
                }
                self.on_topology(topology, cx);
            }
            ShardEvent::Count { number, query } => self.count_for_plan(number, query, cx),
            ShardEvent::MapStored
            | ShardEvent::Up(_)
            | ShardEvent::Down(_)
            | ShardEvent::Writable
            | ShardEvent::Message { .. } => {}
        }
    }

    pub(super) fn on_topology(&mut self, topology: Arc<Topology>, cx: &mut impl DhtContext) {
        self.engine.set_topology(topology);
        self.update_routes(cx);
    }

    /// Responds to `/shards`. A node without a shard map responds with `null`.
    pub(super) fn respond_shards(&mut self, request: web::RequestId, cx: &mut impl DhtContext) {
        let json = self.engine.topology().map(|topology| topology.status_json()).unwrap_or_default();
        self.metrics_server.respond_json(request, 200, &json, cx);
    }

    pub(super) fn write_shard_metrics(&self, into: &mut machine::Metrics) {
        if let Some(topology) = self.engine.topology().filter(|_| self.engine.role.replica().is_some()) {
            crate::stats::shards::write_metrics(topology, into);
            self.broadcaster.write_metrics(topology, into);
        }
    }

    pub(super) fn reply_shard_status(&mut self, session: &mut Session) -> Result {
        self.replication.as_ref().ok_or(NOT_REPLICATED)?;
        let topology = self.engine.topology().ok_or("CLUSTERDOWN this node is still joining the cluster")?;
        let json = topology.status_json().to_string();
        self.clients.reply(session, |reply| reply.resp().bulk(json.as_bytes()));
        Ok(())
    }
}
