//! Handles requests to the balancer itself: the control requests (`/rep`, `/add` and `/rm`), and everything else on the admin port.
//!
//! Authorization is checked here, before any of the body is stored.

use super::client::{AdminRequest, ClientPort, OwnRequest, Phase};
use super::{Caller, Proxy, ReceivedRequest, change_log};
use crate::control;
use crate::message::{Context, ControlAction};
use machine::{ConnId, Input};
use web::{MISDIRECTED, Query, is_of_another_site, is_own_host, misdirected};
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
        let caller = match self.authorize(conn, head, is_change, cx) {
            Ok(caller) => caller,
            Err((status, message)) => return self.reject(conn, status, message, cx),
        };
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.change = match &caller {
            Caller::Operator(operator) => is_change.then(|| change_log::describe(head, operator)),
            Caller::Viewer => None,
        };
        client.control_path = control_path(head.path()).unwrap_or_default();
        client.own_request = Some(match action {
            Some(action) => {
                let is_json = control::is_json_type(head.fields.get("content-type"));
                let app = Query::new(head.query().unwrap_or_default()).get("app").map(Into::into);
                let authorization =
                    head.fields.get("authorization").and_then(|value| str::from_utf8(value).ok());
                OwnRequest::Control { app, action, is_json, authorization: authorization.map(Into::into) }
            }
            None => OwnRequest::Admin(Box::new(AdminRequest {
                method: head.method.as_str().into(),
                target: head.target.into(),
                caller,
            })),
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
                self.log_change(conn, &body);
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
