//! Handles requests to the balancer itself: the control requests (`/rep`, `/add` and `/rm`), and everything else on the admin port.
//!
//! Authorization is checked here, before any of the body is stored.

use super::client::{ClientPort, OwnRequest, Phase};
use super::{Proxy, ReceivedRequest};
use crate::control;
use crate::message::{Context, ControlAction};
use machine::{ConnId, Input, Instant};
use web::{Login, MISDIRECTED, Query, is_local, is_of_another_site, is_own_host, misdirected};
use wire::http::{Framing, Method, RequestHead};

impl Proxy {
    pub(super) fn begin_own_request(&mut self, conn: ConnId, head: &RequestHead<'_>, cx: &mut impl Context) {
        if !is_own_host(head, &self.config.host_names) {
            return self.reject(conn, MISDIRECTED, &misdirected(head.host), cx);
        }
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.allowed_methods = allowed_methods(head.path());
        let action = match (head.path(), head.method) {
            _ if client.port == ClientPort::Admin && !is_control_path(head.path()) => None,
            ("/rep", Method::Get | Method::Head) => Some(ControlAction::List),
            ("/add", Method::Post | Method::Get) => Some(ControlAction::Add),
            ("/rm", Method::Delete) => Some(ControlAction::Remove),
            _ => return self.reject(conn, 405, "Method not allowed", cx),
        };
        let is_change = match action {
            Some(action) => action != ControlAction::List,
            None => !matches!(head.method, Method::Get | Method::Head),
        };
        if is_change && is_of_another_site(head, &[]) {
            return self.reject(conn, 403, "Cross-site requests may not change the balancer", cx);
        }
        if let Some((status, message)) = self.check_access(conn, head, is_change, cx.now()) {
            return self.reject(conn, status, message, cx);
        }
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.control_path = control_path(head.path()).unwrap_or_default();
        client.own_request = Some(match action {
            Some(action) => {
                let is_json = control::is_json_type(head.fields.get("content-type"));
                let app = Query::new(head.query().unwrap_or_default()).get("app").map(Into::into);
                OwnRequest::Control { app, action, is_json }
            }
            None => OwnRequest::Admin { method: head.method.as_str().into(), target: head.target.into() },
        });
        client.phase = Phase::ReceivingOwn;
        if head.expects_continue && !client.body.is_done() {
            cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        if let Framing::Length(length) = head.framing
            && length > control::BODY_MAX as u64
        {
            return self.reject(conn, 413, "The body is too long", cx);
        }
        self.set_deadline(conn, cx.now() + self.config.timeouts.body, cx);
        self.finish_own_request(conn);
    }

    /// Returns the error status and message if the request must be refused. A request that changes state or accesses
    /// `/apps` requires a local connection or a token. If read-only tokens are configured, every request except `/healthz`
    /// requires a token, even on a local connection.
    fn check_access(
        &mut self,
        conn: ConnId,
        head: &RequestHead<'_>,
        is_change: bool,
        now: Instant,
    ) -> Option<(u16, &'static str)> {
        let client = self.clients.get(conn)?;
        let trusted = &self.config.trusted_proxies;
        // The paths under `/apps` show the applications' commands and output, which may contain secrets. Reading them
        // therefore requires the same authorization as a request that changes state.
        let is_protected = is_change || head.path().starts_with("/apps");
        let is_open = match self.tokens.has_readers() {
            true => head.path() == "/healthz",
            false => !is_protected || is_local(client.address.ip, &head.fields, trusted),
        };
        if is_open {
            return None;
        }
        let from = client.address.origin(&head.fields, trusted).parse().ok();
        let login = self.logins.check(&self.tokens, head.fields.get("authorization"), from, now);
        if login == Login::Anonymous && !self.tokens.has_readers() {
            // Status 401 makes a browser prompt for a token, which only helps if tokens are configured.
            let status = if client.port == ClientPort::Admin && !self.tokens.is_empty() { 401 } else { 403 };
            return Some((
                status,
                "This request must come from the balancer's machine or carry a valid token",
            ));
        }
        login.refusal_with_advice(&self.tokens, !is_change)
    }

    pub(super) fn receive_own_body(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let bytes = input.bytes();
        match client.body.next(bytes) {
            Ok(piece) => {
                client.buffer.extend_from_slice(&bytes[piece.payload]);
                input.consume(piece.used);
                if client.buffer.len() > control::BODY_MAX {
                    input.consume(input.bytes().len());
                    return self.reject(conn, 413, "The body is too long", cx);
                }
                self.set_deadline(conn, cx.now() + self.config.timeouts.body, cx);
                self.finish_own_request(conn);
            }
            Err(fault) => {
                input.consume(bytes.len());
                self.reject(conn, fault.status(), &fault.to_string(), cx);
            }
        }
    }

    /// Queues the request for its handler once the body is complete.
    fn finish_own_request(&mut self, conn: ConnId) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if client.phase == Phase::ReceivingOwn && client.body.is_done() {
            client.phase = Phase::AwaitingOwn;
            let body = core::mem::take(&mut client.buffer);
            if let Some(request) = client.own_request.take() {
                self.received.push(ReceivedRequest { conn, request, body });
            }
        }
    }
}

pub(super) fn is_control_path(path: &str) -> bool {
    control_path(path).is_some()
}

fn control_path(path: &str) -> Option<&'static str> {
    ["/rep", "/add", "/rm"].into_iter().find(|known| *known == path)
}

/// Returns the value of the `Allow` header for a path.
fn allowed_methods(path: &str) -> &'static str {
    match path {
        "/add" => "GET, POST",
        "/rm" => "DELETE",
        "/kill" | "/reload" => "POST",
        _ if matches!(
            path.split('/').nth(3),
            Some("deploy" | "rollback" | "promote" | "abort" | "scale")
        ) =>
        {
            "POST"
        }
        _ => "GET, HEAD",
    }
}
