//! Finds the component that owns a connection, and passes it the connection's events.

use super::listeners::Listener;
use super::queries::Asker;
use super::routing::encrypted_pipes::UPGRADE;
use super::{Dht, health};
use crate::clients::Port;
use crate::message::DhtContext;
use crate::stats::metrics_server::PageRoute;
use dht_data::commands::server_command::Query;
use machine::{Address, ConnId, DisconnectReason, Input, ListenerId};
use std::net::SocketAddr;
use web::{HttpEvent, Response};
use wire::cluster_auth::PROOF;
use wire::link_tls::LinkTls;

impl Dht {
    pub(super) fn on_accepted(
        &mut self,
        conn: ConnId,
        listener: ListenerId,
        from: Address,
        cx: &mut impl DhtContext,
    ) {
        match self.listeners.get(listener) {
            Some(Listener::Clients(port, at)) => {
                let is_public = matches!((&from, self.node.config.hooks.is_nearby),
                    (Address::Ip(from), Some(is_nearby)) if !is_nearby(from.ip()));
                if is_public && self.clients.refuse_public(conn, port, cx) {
                    self.engine.stats.counters.rejected += 1;
                } else {
                    self.open_session(conn, from, port, Some(at), cx);
                }
            }
            Some(Listener::Metrics) => self.metrics_server.on_open_from(conn, &from, cx),
            Some(Listener::Links) => {
                self.engine.role.replica_mut().expect("core 0 has the replica").accept(conn, from, cx);
            }
            None => {
                assert_eq!(listener, ListenerId::MOVED, "only pipes are moved before they have a session");
                self.opening_pipes.encrypt(conn, from, cx);
            }
        }
    }

    pub(super) fn handle_writable(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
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
        self.exports.resume(conn, &self.clients, cx);
        self.engine.role.replica_mut().into_iter().for_each(|replica| replica.shards.on_writable(conn));
    }

    pub(super) fn handle_read_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_read_closed(conn, cx);
        } else if let Some(receiver) = self.engine.following.receiver_of(conn) {
            receiver.on_close(DisconnectReason::Closed, cx);
        } else if !self.clients.on_read_closed(conn, cx) {
            self.on_other_closed(conn, cx);
        }
    }

    pub(super) fn handle_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl DhtContext) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_close(conn, reason, cx);
        } else if let Some(receiver) = self.engine.following.receiver_of(conn) {
            receiver.on_close(reason, cx);
        } else if !self.clients.on_close(conn) {
            self.on_other_closed(conn, cx);
        } else if reason == DisconnectReason::BufferLimit {
            self.engine.stats.counters.overfull_closed += 1;
        }
    }

    pub(super) fn handle_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        let Some(session) = self.clients.take(conn) else { return self.on_other_bytes(conn, input, cx) };
        let is_placed = session.placed_in == Some(self.engine.cluster.arrangement());
        let staying = if is_placed {
            Some(session)
        } else {
            self.transfers.try_transfer(session, self.shutdown, &mut self.clients, &self.engine, cx)
        };
        let Some(mut session) = staying else { return };
        let before = input.bytes().len();
        self.clients.begin_reading(&mut session, before, cx);
        self.refresh_settings(cx);
        self.gateway().check_access(&mut session, cx.now());
        let is_framed = session.is_framed();
        self.engine.stats.slow_request.begin(conn, input.bytes(), is_framed);
        if is_framed {
            self.read_framed_text(&mut session, input, cx);
        } else {
            self.read_resp(&mut session, input, cx);
            self.scripts.submit_before(&mut session, None, &mut self.engine);
        }
        let unread = input.bytes().len();
        self.run.end_reading(&mut session, unread, &mut self.engine);
        self.engine.stats.counters.bytes_in += (before - unread) as u64;
        self.clients.end_reading(session, before, unread, cx);
    }

    fn open_session(
        &mut self,
        conn: ConnId,
        from: Address,
        port: Port,
        at: Option<SocketAddr>,
        cx: &mut impl DhtContext,
    ) {
        // A wildcard listener has several addresses, so use the one that the client connected to.
        let at = cx.local_address(conn).or(at);
        let placed_in = self.transfers.initial_placement(port, &self.engine);
        if self.clients.on_open(conn, from, port, at, placed_in, cx) {
            self.engine.stats.counters.accepted += 1;
        } else {
            self.engine.stats.counters.rejected += 1;
        }
    }

    /// Handles the end of a connection to another node.
    fn on_other_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.gateway().on_link_closed(session, conn, cx);
        }
        if self.key_transfers.owns(conn) {
            self.key_transfers.close(conn, cx);
            return self.end_due_key_transfers(cx);
        }
        if self.opening_pipes.remove(conn).is_some() {
            return cx.abort(conn);
        }
        match self.engine.role.replica_mut().filter(|replica| replica.owns(conn)) {
            Some(replica) => replica.close_link(conn, cx),
            None => {
                if let Some(lost) = self.nodes.on_close(conn, cx) {
                    self.on_node_lost(lost, cx);
                }
            }
        }
    }

    /// Handles the bytes of a connection that is not a client's.
    fn on_other_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.gateway().on_link_bytes(session, conn, input, cx);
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
            if self.key_transfers.on_bytes(conn, input, cx) {
                self.end_due_key_transfers(cx);
            }
            return;
        }
        if let Some(receiver) = self.engine.following.receiver_of(conn) {
            receiver.on_bytes(input.bytes(), cx);
            return input.consume(input.bytes().len());
        }
        if self.opening_pipes.owns(conn) {
            if self.admit_pipe(conn, input, cx) && !input.bytes().is_empty() {
                self.handle_bytes(conn, input, cx);
            }
            return;
        }
        while let Some(HttpEvent::Request(request)) = self.metrics_server.on_bytes(conn, input, cx) {
            match request.to {
                PageRoute::Node => {
                    let json = health::node_json(&self.node, self.shutdown, &self.engine);
                    self.metrics_server.respond_json(request.id, 200, &json, cx);
                }
                PageRoute::Keys => {
                    self.queries.ask(Asker::StatusPage(request.id), Query::KeySurvey, &self.node, cx)
                }
                PageRoute::Replication => {
                    self.queries.ask(Asker::StatusPage(request.id), Query::ClusterStatus, &self.node, cx)
                }
                PageRoute::Shards => {
                    // A node without a shard map responds with `null`.
                    let json = self.engine.role.topology().map(|topology| topology.status_json());
                    self.metrics_server.respond_json(request.id, 200, &json.unwrap_or_default(), cx);
                }
                PageRoute::Health(probe) => {
                    let (status, text) = health::problem(probe, self.shutdown, &self.engine)
                        .map_or((200, "ok\n".to_owned()), |reason| (503, reason + "\n"));
                    self.metrics_server.respond(request.id, Response::text(status, &text), cx);
                }
            }
        }
        self.on_node_bytes(conn, input, cx);
    }

    /// Passes a pipe from the link port to the core that will serve it.
    fn assign_pipe(&mut self, conn: ConnId, from: Address, cx: &mut impl DhtContext) {
        if self.node.config.replication.as_ref().is_none_or(|config| config.link_tls == LinkTls::Off) {
            return cx.abort(conn);
        }
        let core = self.transfers.next_core(Port::Resp, None, &self.engine);
        if core == self.node.shard.core || !cx.move_connection(conn, &from, core) {
            self.opening_pipes.encrypt(conn, from, cx);
        }
    }

    /// Reads the token from a new incoming pipe. Returns whether the pipe has become a session.
    fn admit_pipe(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) -> bool {
        let Some([token @ .., is_client_tls]) = input.bytes().get(..=PROOF) else { return false };
        let Some(from) = self.opening_pipes.remove(conn) else { return false };
        input.consume(PROOF + 1);
        if !self.gateway().accepts_any_token(token) || !self.shutdown.is_running() {
            cx.abort(conn);
            return false;
        }
        self.open_session(conn, from, Port::Resp, self.node.config.network.resp, cx);
        let Some(mut session) = self.clients.take(conn) else { return false };
        session.peer.is_encrypted_pipe = true;
        session.info.is_tls = *is_client_tls == 1;
        self.clients.release(session, cx);
        true
    }
}
