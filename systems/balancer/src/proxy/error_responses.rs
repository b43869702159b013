//! Responses that the balancer generates: gateway errors (502, 503, 504), errors for invalid requests (4xx), and
//! responses to requests for the balancer itself.

use super::Proxy;
use super::client::Phase;
use crate::control::{self, JSON};
use crate::message::Context;
use machine::ConnId;
use web::{BASIC, Login, page_headers};
use wire::http::{Asked, Framing, HeadWriter, Version};

impl Proxy {
    /// Sends an error in place of a replica's response. The connection stays open if the request was received
    /// completely.
    pub(super) fn send_error_response(
        &mut self,
        conn: ConnId,
        status: u16,
        message: &str,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if !client.body.is_done() || !client.keep_alive || self.is_shutting_down {
            return self.reject(conn, status, message, cx);
        }
        let pool = client.pool;
        let (upstream, queued_for) = (client.upstream.take(), client.queued_for.take());
        self.metrics.count_error(status);
        self.write_response(conn, status, JSON, control::error_body(message).as_bytes(), true, cx);
        if let Some(to) = upstream {
            self.end_upstream(to, cx);
        }
        if let Some(index) = queued_for {
            self.pools[pool].view.cancel_wait(index);
        }
        self.await_request(conn, cx);
    }

    /// Sends an error and closes the connection, because the proxy cannot tell where in the input the next request would begin.
    pub(super) fn reject(&mut self, conn: ConnId, status: u16, message: &str, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        if client.is_traffic {
            self.metrics.count_error(status);
        }
        if matches!(client.phase, Phase::Responding | Phase::Tunnel) {
            return self.abort_client(conn, cx);
        }
        self.write_response(conn, status, JSON, control::error_body(message).as_bytes(), false, cx);
        self.close_client(conn, cx);
    }

    /// Answers a request to the balancer itself.
    pub(crate) fn respond(
        &mut self,
        conn: ConnId,
        status: u16,
        content_type: &'static str,
        body: &[u8],
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get(conn) else { return };
        if client.phase != Phase::AwaitingOwn {
            return;
        }
        let keep_alive = client.keep_alive && !self.is_shutting_down;
        self.write_response(conn, status, content_type, body, keep_alive, cx);
        if keep_alive { self.await_request(conn, cx) } else { self.close_client(conn, cx) }
    }

    fn write_response(
        &mut self,
        conn: ConnId,
        status: u16,
        content_type: &'static str,
        body: &[u8],
        keep_alive: bool,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        self.apps[client.app].metrics.count_status(status);
        self.scratch.clear();
        let mut writer = HeadWriter::response(&mut self.scratch, Version::Http11, status, "");
        writer.known("Content-Type", content_type);
        for &(name, value) in page_headers(content_type) {
            writer.known(name, value);
        }
        match status {
            307 => writer.known("Location", client.control_path),
            401 => writer.known("WWW-Authenticate", BASIC.1),
            405 => writer.known("Allow", client.allowed_methods),
            429 => writer.known("Retry-After", Login::RETRY_AFTER),
            503 => writer.known("Retry-After", "1"),
            _ => {}
        }
        writer.framing(Framing::Length(body.len() as u64));
        writer.persistence(client.version, keep_alive);
        writer.end();
        // In the idle phase, `asked` still describes the previous request.
        let is_head = client.asked == Asked::Head && client.phase != Phase::Idle;
        if !is_head {
            self.scratch.extend_from_slice(body);
        }
        cx.write(conn, &self.scratch);
        if let Some(mut entry) = client.log.take() {
            entry.status = status;
            entry.bytes = if is_head { 0 } else { body.len() as u64 };
            self.access_log.write(entry, cx.clocks());
        }
    }
}
