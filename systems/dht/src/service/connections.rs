//! Opens the listeners. Finds the component that owns a connection, and passes it the connection's events.

use super::DhtCore;
use super::encrypted_pipes::UPGRADE;
use crate::arrangement::Spread;
use crate::clients::Port;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::stats::metrics_server::PageRoute;
use dht_data::commands::server_command::Query;
use dht_data::keyspace::store::StoreId;
use machine::{Address, ConnId, DisconnectReason, Input, ListenerId};
use std::net::SocketAddr;
use web::HttpEvent;

/// The listeners of this core, each with its port and its configured address.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    clients: Vec<(ListenerId, Port, SocketAddr)>,
    metrics: Option<ListenerId>,
    links: Option<ListenerId>,
}

impl DhtCore {
    pub(super) fn listen(&mut self, cx: &mut impl DhtContext) {
        let replication = self.replication.as_ref();
        let ports = [
            (Port::Resp, self.config.resp),
            (Port::FramedText, self.config.frame),
            (
                Port::Core(StoreId(self.shard.core.0)),
                self.config.core_ports.get(self.shard.core.index()).copied(),
            ),
            (Port::ClusterClient, replication.and_then(|config| config.cluster_client_port)),
            (Port::Sentinel, self.sentinel_port()),
        ];
        for (port, at) in ports {
            let Some(at) = at else { continue };
            let is_fixed = self.spreading.mode == Spread::Always || port.store().is_some();
            let listener = if is_fixed { cx.listen(at) } else { cx.listen_through_first_core(at) };
            self.listeners.clients.push((listener, port, at));
        }
        self.listeners.metrics = self.config.metrics.map(|at| cx.listen(at));
        self.listeners.links = replication
            .filter(|_| self.shard.core == SEQUENCER)
            .map(|config| cx.listen_for_nodes(config.links));
    }

    pub(super) fn on_accepted(
        &mut self,
        conn: ConnId,
        listener: ListenerId,
        from: Address,
        cx: &mut impl DhtContext,
    ) {
        if let Some(&(_, port, at)) = self.listeners.clients.iter().find(|(id, ..)| *id == listener) {
            self.open_session(conn, from, port, Some(at), cx);
        } else if Some(listener) == self.listeners.metrics {
            self.metrics_server.on_open_from(conn, &from, cx);
        } else if Some(listener) == self.listeners.links {
            self.engine.role.replica_mut().expect("core 0 has the replica").accept(conn, from, cx);
        } else {
            assert_eq!(listener, ListenerId::MOVED, "only pipes are moved before they have a session");
            self.encrypt_pipe(conn, from, cx);
        }
    }

    pub(super) fn on_writable(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.clients.retry_request(session, cx);
        }
        let is_node = !self.clients.on_writable(conn, cx)
            && !self.metrics_server.on_writable(conn, cx)
            && self.nodes.on_writable(conn);
        if is_node {
            self.clients.is_forwarding_blocked = self.nodes.is_full();
            self.clients.resume_all(cx);
        }
        self.resume_export(conn, cx);
        self.engine.role.replica_mut().into_iter().for_each(|replica| replica.on_writable(conn));
    }

    pub(super) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_read_closed(conn, cx);
        } else if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_close(DisconnectReason::Closed, cx);
        } else if !self.clients.on_read_closed(conn, cx) {
            self.on_other_closed(conn, cx);
        }
    }

    pub(super) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl DhtContext) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_close(conn, reason, cx);
        } else if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_close(reason, cx);
        } else if !self.clients.on_close(conn) {
            self.on_other_closed(conn, cx);
        } else if reason == DisconnectReason::BufferLimit {
            self.engine.stats.counters.overfull_closed += 1;
        }
    }

    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        let Some(session) = self.clients.take(conn) else { return self.on_other_bytes(conn, input, cx) };
        let Some(mut session) = self.place_session(session, cx) else { return };
        let before = input.bytes().len();
        self.clients.begin_reading(&mut session, before, cx);
        self.refresh_settings(cx);
        self.check_access(&mut session, cx.now());
        let is_framed = session.is_framed();
        self.engine.stats.slow_request.begin(conn, input.bytes(), is_framed);
        if is_framed {
            self.read_framed_text(&mut session, input, cx);
        } else {
            self.read_resp(&mut session, input, cx);
            self.submit_scripts_before(&mut session, None);
        }
        let unread = input.bytes().len();
        self.engine.stats.counters.bytes_in += (before - unread) as u64;
        self.clients.end_reading(session, before, unread, cx);
    }

    pub(super) fn open_session(
        &mut self,
        conn: ConnId,
        from: Address,
        port: Port,
        at: Option<SocketAddr>,
        cx: &mut impl DhtContext,
    ) {
        // A wildcard listener has several addresses, so use the one that the client connected to.
        let at = cx.local_address(conn).or(at);
        if self.clients.on_open(conn, from, port, at, self.initial_placement(port), cx) {
            self.engine.stats.counters.accepted += 1;
        } else {
            self.engine.stats.counters.rejected += 1;
        }
    }

    /// Handles the end of a connection to another node.
    fn on_other_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_closed(session, conn, cx);
        }
        if self.key_transfers.owns(conn) {
            return self.close_key_transfer(conn, cx);
        }
        if self.opening_pipes.sources.remove(&conn).is_some() {
            return cx.abort(conn);
        }
        match self.engine.role.replica_mut().filter(|replica| replica.owns(conn)) {
            Some(replica) => replica.close_link(conn, cx),
            None => self.on_node_closed(conn, cx),
        }
    }

    /// Handles the bytes of a connection that is not a client's.
    fn on_other_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_bytes(session, conn, input, cx);
        }
        if let Some(replica) = self.engine.role.replica_mut().filter(|replica| replica.owns(conn)) {
            if input.bytes() == UPGRADE
                && let Some(from) = replica.release(conn)
            {
                input.consume(UPGRADE.len());
                return self.assign_pipe(conn, from, cx);
            }
            return replica.on_bytes(conn, input, cx);
        }
        if self.key_transfers.owns(conn) {
            return self.on_key_transfer_bytes(conn, input, cx);
        }
        if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_bytes(input.bytes(), cx);
            return input.consume(input.bytes().len());
        }
        if self.opening_pipes.sources.contains_key(&conn) {
            if self.admit_pipe(conn, input, cx) && !input.bytes().is_empty() {
                self.on_bytes(conn, input, cx);
            }
            return;
        }
        while let Some(HttpEvent::Request(request)) = self.metrics_server.on_bytes(conn, input, cx) {
            match request.to {
                PageRoute::Keys => self.query_for_page(Query::KeySurvey, request.id, cx),
                PageRoute::Replication => self.query_for_page(Query::ClusterStatus, request.id, cx),
                PageRoute::Shards => self.respond_shards(request.id, cx),
                PageRoute::Health(probe) => self.respond_health(request.id, probe, cx),
            }
        }
        self.read_node_replies(conn, input, cx);
    }
}
