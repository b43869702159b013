//! Handles requests to the balancer itself: the control requests (`/rep`, `/add` and `/rm`), and everything else on the admin port.
//!
//! Authorization is checked here, before any of the body is stored.

use super::Caller;
use super::access::AdminAccess;
use super::change_log::Change;
use super::client::{AdminRequest, Client, ClientPort, OwnRequest, Phase};
use crate::config::Config;
use crate::control;
use crate::message::{Context, ControlAction};
use machine::{ConnId, Input};
use web::{MISDIRECTED, Query, is_of_another_site, is_own_host, misdirected};
use wire::http::{Framing, Method, RequestHead};

/// The status and the message with which a request is rejected.
pub(super) type Rejection = (u16, String);

const TOO_LONG: &str = "The body is too long";

impl Client {
    /// Checks the head of a request to the balancer itself, and prepares to receive its body.
    pub(super) fn accept_own_head(
        &mut self,
        conn: ConnId,
        head: &RequestHead<'_>,
        access: &mut AdminAccess,
        config: &Config,
        cx: &mut impl Context,
    ) -> Result<(), Rejection> {
        if !is_own_host(head, &config.admin.host_names) {
            return Err((MISDIRECTED, misdirected(head.host)));
        }
        self.allowed_methods = allowed_methods(head.path());
        let action = match (head.path(), head.method) {
            _ if self.port == ClientPort::Admin && !is_control_path(head.path()) => None,
            ("/rep", Method::Get | Method::Head) => Some(ControlAction::List),
            ("/add", Method::Post | Method::Get) => Some(ControlAction::Add),
            ("/rm", Method::Delete) => Some(ControlAction::Remove),
            _ => return Err((405, "Method not allowed".into())),
        };
        let is_change = match action {
            Some(action) => action != ControlAction::List,
            None => !matches!(head.method, Method::Get | Method::Head),
        };
        if is_change && is_of_another_site(head, &[]) {
            return Err((403, "Cross-site requests may not change the balancer".into()));
        }
        let caller = access
            .authorize(conn, self, head, is_change, config, cx)
            .map_err(|(status, message)| (status, message.to_owned()))?;
        self.change = match &caller {
            Caller::Operator(operator) => is_change.then(|| Change::new(head, operator)),
            Caller::Viewer => None,
        };
        self.control_path = control_path(head.path()).unwrap_or_default();
        self.own_request = Some(match action {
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
        self.phase = Phase::ReceivingOwn;
        if head.expects_continue && !self.body.is_done() {
            cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        if let Framing::Length(length) = head.framing
            && length > control::BODY_MAX as u64
        {
            return Err((413, TOO_LONG.into()));
        }
        Ok(())
    }

    /// Stores the next part of the body. After an error, all input has been discarded.
    pub(super) fn store_own_body(&mut self, input: &mut Input<'_>) -> Result<(), Rejection> {
        let bytes = input.bytes();
        let rejection = match self.body.next(bytes) {
            Ok(piece) if self.buffer.len() + piece.payload.len() <= control::BODY_MAX => {
                self.buffer.extend_from_slice(&bytes[piece.payload]);
                input.consume(piece.used);
                return Ok(());
            }
            Ok(_) => (413, TOO_LONG.into()),
            Err(fault) => (fault.status(), fault.to_string()),
        };
        input.consume(bytes.len());
        Err(rejection)
    }

    /// Returns the request and its body once the body is complete.
    pub(super) fn take_own_request(&mut self, config: &Config) -> Option<(OwnRequest, Vec<u8>)> {
        let request = self.own_request.take_if(|_| self.body.is_done())?;
        self.phase = Phase::AwaitingOwn;
        self.change.iter().for_each(|change| change.log_request(&self.buffer, config.logs.inform));
        Some((request, core::mem::take(&mut self.buffer)))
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
