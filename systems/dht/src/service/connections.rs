//! Finds the component that owns a connection, and passes it the connection's events.

use super::DhtCore;
use super::encrypted_pipes::UPGRADE;
use crate::clients::Port;
use crate::commands::server_command::Query;
use crate::message::DhtContext;
use crate::stats::metrics_server::PageRoute;
use machine::{Address, ConnId, Input};
use std::net::SocketAddr;
use web::HttpEvent;

impl DhtCore {
    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        let before = input.bytes().len();
        let Some(mut session) = self.clients.begin_reading(conn, before, cx) else {
            return self.on_other_bytes(conn, input, cx);
        };
        self.engine.advance_time(cx.wall_time());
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
        self.deliver_own_shipments(cx);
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
        if self.clients.on_open(conn, from, port, at, cx) {
            self.engine.stats.counters.accepted += 1;
        } else {
            self.engine.stats.counters.rejected += 1;
        }
    }

    /// Handles the end of a connection to another node.
    pub(super) fn on_other_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_closed(session, conn, cx);
        }
        if self.opening_pipes.sources.remove(&conn).is_some() {
            return cx.abort(conn);
        }
        match self.engine.replica.as_mut().filter(|replica| replica.owns(conn)) {
            Some(replica) => replica.close_link(conn, cx),
            None => self.on_node_closed(conn, cx),
        }
    }

    /// Handles the bytes of a connection that is not a client's.
    fn on_other_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_bytes(session, conn, input, cx);
        }
        if let Some(replica) = self.engine.replica.as_mut().filter(|replica| replica.owns(conn)) {
            if input.bytes() == UPGRADE
                && let Some(from) = replica.release(conn)
            {
                input.consume(UPGRADE.len());
                return self.assign_pipe(conn, from, cx);
            }
            return replica.on_bytes(conn, input, cx);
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
            self.engine.advance_time(cx.wall_time());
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
