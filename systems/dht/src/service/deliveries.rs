//! Delivers replies to the clients of this core. The replies come from other cores or from transactions, or were held until the log was
//! durable.

use super::{Dht, blocking};
use crate::clients::session::Session;
use crate::execution::outbox::{ExportPart, Shipment};
use crate::execution::replies::{self, Entry, Kind};
use crate::message::DhtContext;
use dht_data::keyspace::events::Event;
use dht_data::protocol::buffer::Buffer;
use machine::CoreId;

impl Dht {
    pub(super) fn on_shipment(&mut self, from: CoreId, shipment: Shipment, cx: &mut impl DhtContext) {
        if let Shipment::Export(id, ExportPart::Began { .. }) = shipment {
            self.engine.feed.on_export_began(id);
        }
        match shipment {
            Shipment::DumpRequest(request) => {
                if let Some(scheduler) = &mut self.dump_scheduler {
                    scheduler.on_request(from, *request, &mut self.engine, cx);
                }
            }
            Shipment::Dump(event) => {
                self.queries.idle.may_be_outdated = true;
                if let Some(dumps) = &mut self.dumps {
                    dumps.on_event(*event, &mut self.clients, &mut self.engine, &self.node.config, cx);
                }
            }
            Shipment::Export(id, part) if id.is_dump() => {
                if let Some(writer) = self.dump_scheduler.as_mut().and_then(|scheduler| scheduler.writer()) {
                    writer.on_part(id, part, &mut self.engine, cx);
                }
            }
            Shipment::Export(id, part) if id.is_for_replica() => {
                return self.replicas.on_part(id, part, &mut self.clients, &mut self.engine, cx);
            }
            Shipment::AwaitReplicas(number) => return self.replicas.on_wait(from, number, &self.engine, cx),
            Shipment::Export(id, part) => {
                return self.exports.on_part(id, part, &mut self.clients, cx);
            }
            Shipment::Blocked(conn, waiter) => {
                self.begin_errand(conn, &waiter, cx);
                self.clients.on_blocked_late(conn, waiter, cx);
                return self.permissions().check_blocked(conn, cx);
            }
            Shipment::WaitEnded(waiter) => return blocking::remove_waiter(&waiter, &mut self.engine),
            Shipment::ClientLoad(load) => return self.clients.counts.update(from, load),
            Shipment::QueuedBytes(bytes) => return self.engine.on_queued_bytes(from, bytes),
            Shipment::Topology(topology) => return self.on_topology(topology, cx),
            Shipment::Displaced(conn, waiter) => {
                return self.gateway().relays().on_displaced(conn, &waiter, cx);
            }
            Shipment::Acl(event) => return self.permissions().on_event(*event, cx),
            Shipment::Event(event) => {
                if let Event::Outbound(outbound) = &*event {
                    return self.broadcasts().on_outbound_event(from, outbound, cx);
                }
                self.engine.stats.counters.overfull_closed += self.clients.deliver_event(&event, cx) as u64;
                return;
            }
            Shipment::Tracking(message) => return self.trackers().on_message(from, *message, cx),
            Shipment::Discard(copy) => return self.clients.add_unused_copy(copy),
            Shipment::LoadRequest => return self.spreading.report_load(&mut self.engine, cx),
            Shipment::Load(load) => {
                return self.spreading.on_load(from, load, self.shutdown, &mut self.engine, cx);
            }
            Shipment::Rearrangement(message) => self.spreading.on_message(message, &mut self.engine, cx),
            other => {
                if let Some(replies) = self.engine.on_shipment(from, other, cx) {
                    self.deliver(&replies, cx);
                }
            }
        }
        self.refresh_users(cx);
        self.clients.is_parking = self.engine.rearrangement.is_parking();
    }

    #[inline]
    pub(super) fn publish_client_load(&mut self, cx: &mut impl DhtContext) {
        // Growth has been reported when the commands were queued, so this call evicts no keys.
        if self.engine.set_queued_bytes(self.clients.queued_bytes()) {
            self.engine.outbox.flush(cx);
        }
        if let Some(load) = self.clients.take_changed_load() {
            for core in self.node.shard.other_cores() {
                self.engine.outbox.ship(core, Shipment::ClientLoad(load));
            }
            self.engine.outbox.flush(cx);
        }
    }

    /// Handles the messages (`Shipment`s) that this core has addressed to itself, and sends the pending invalidations and pub/sub events.
    /// The caller must first return any session that it has taken from `Clients`.
    #[inline]
    pub(super) fn deliver_own_shipments(&mut self, cx: &mut impl DhtContext) {
        self.refresh_users(cx);
        loop {
            self.engine.notifications().send_invalidations();
            while let Some(shipment) = self.engine.outbox.take_own() {
                self.on_shipment(self.node.shard.core, shipment, cx);
            }
            if !(self.engine.notifications().send_invalidations() | self.engine.send_events()) {
                return;
            }
        }
    }

    /// Consecutive replies to one client are written together. Replies to a client that is gone are dropped.
    fn deliver(&mut self, replies: &Buffer, cx: &mut impl DhtContext) {
        let mut entries = replies::entries(replies).peekable();
        while let Some(first) = entries.next() {
            let conn = first.header.to.conn;
            let Some(mut session) = self.clients.take(conn) else {
                self.clients.discard_replies(replies, first.start, first.end);
                continue;
            };
            self.deliver_entry(&mut session, replies, first, cx);
            while let Some(entry) = entries.next_if(|entry| entry.header.to.conn == conn) {
                self.deliver_entry(&mut session, replies, entry, cx);
            }
            self.trackers().write_postponed(&mut session);
            self.clients.release(session, cx);
        }
        self.trackers().route_invalidations(cx);
    }

    #[inline]
    fn deliver_entry(
        &mut self,
        session: &mut Session,
        replies: &Buffer,
        entry: Entry,
        cx: &mut impl DhtContext,
    ) {
        let Entry { header, start, end } = entry;
        match header.kind {
            Kind::Reply => {
                session.forwarding.on_reply(end.bytes - start.bytes);
                self.clients.writer.complete(session, header.to.ticket, replies, start, end);
            }
            Kind::BeginExec | Kind::ContinueExec => {
                if header.kind == Kind::ContinueExec {
                    self.execute_next_deferred(session, cx);
                }
                self.clients.reply_from(session, replies, start, end);
            }
            Kind::EndWait => {
                self.clients.reply_from(session, replies, start, end);
                self.clients.end_wait(session, true, cx);
            }
            Kind::Unblock => {
                session.held.by_transaction = false;
                session.exec.deferred = None;
                // The time that a long script took does not count as idle time.
                session.last_request_at = cx.now();
            }
        }
    }
}
