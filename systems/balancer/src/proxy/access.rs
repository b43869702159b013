//! Decides who may change the balancer, and who may see the commands and the output of its replicas.
//!
//! An *operator* may do both. An operator has a token with full access, or is the balancer's user or root on this machine.

use super::caller::{Caller, Operator};
use super::client::{Client, ClientPort};
use super::visitor::Visitor;
use crate::config::{ClientIpFrom, Config};
use crate::message::Context;
use machine::{ConnId, Metrics, User};
use std::sync::{Arc, Mutex, PoisonError};
use web::{Login, Logins, Tokens, is_local};
use wire::http::RequestHead;

const NOT_LOCAL: &str = "This request must come from the balancer's machine or carry a valid token";
const OTHER_USER: &str =
    "This request must come from the balancer's user or root, or carry a token from --auth-file";

/// The status and the message with which a request is refused.
type Denial = (u16, &'static str);

/// The failed logins of all cores. Core 0 sends its instance to the others when it starts.
pub(crate) type SharedLogins = Arc<Mutex<Logins>>;

/// The counts of failed logins.
#[derive(Debug, Default)]
pub(crate) struct AdminAccess {
    pub(crate) logins: SharedLogins,
}

impl AdminAccess {
    pub(super) fn write_metrics(&self, into: &mut Metrics) {
        self.logins.lock().unwrap_or_else(PoisonError::into_inner).metrics(into);
    }

    /// Identifies the sender of a request to the balancer itself, or refuses the request.
    ///
    /// Without read-only tokens, changes and the routes below `/apps` need an operator, and all other routes are open. With
    /// read-only tokens, every route except `/healthz` needs a token.
    pub(super) fn authorize(
        &self,
        conn: ConnId,
        client: &mut Client,
        head: &RequestHead<'_>,
        is_change: bool,
        config: &Config,
        cx: &impl Context,
    ) -> Result<Caller, Denial> {
        let path = head.path();
        let tokens = &config.admin.tokens;
        let has_readers = tokens.has_readers();
        let is_open = if has_readers { path == "/healthz" } else { !path.starts_with("/apps") } && !is_change;
        // Only these open routes show an operator more than others.
        if is_open && !matches!(path, "/healthz" | "/replicas" | "/problems") {
            return Ok(Caller::Viewer);
        }
        let (port, peer) = (client.port, client.address.ip);
        let from = Visitor::of(&client.address, &head.fields, &config.traffic).nearest_ip;
        let authorization = head.fields.get("authorization");
        let login = self.logins.lock().unwrap_or_else(PoisonError::into_inner).check(
            tokens,
            authorization,
            from,
            cx.now(),
        );
        if login == Login::Full {
            let name = token_name(&config.admin.operator_tokens, authorization).map(Into::into);
            return Ok(Caller::Operator(Operator::Token { name, from }));
        }
        let is_local_request =
            !may_be_relayed(port, head, &config.traffic.client_ip_from) && is_local(peer, &head.fields);
        // The connection of a forwarded request belongs to the proxy, so its user does not identify the sender.
        // The lookup needs several system calls, so its result is kept for the connection.
        if is_local_request && !has_readers && *client.user.get_or_insert_with(|| cx.user(conn)) == User::Own
        {
            return Ok(Caller::Operator(Operator::OwnUser));
        }
        if is_open {
            return Ok(Caller::Viewer);
        }
        if login == Login::Anonymous && !has_readers {
            // Status 401 makes a browser prompt for a token, which only helps if tokens are configured.
            let status = if port == ClientPort::Admin && !tokens.is_empty() { 401 } else { 403 };
            return Err((status, if is_local_request { OTHER_USER } else { NOT_LOCAL }));
        }
        login.refusal_with_advice(tokens, !is_change).map_or(Ok(Caller::Viewer), Err)
    }
}

/// Whether a proxy may have relayed the request in a way that [`is_local`] does not recognize.
fn may_be_relayed(port: ClientPort, head: &RequestHead<'_>, source: &ClientIpFrom) -> bool {
    match source {
        ClientIpFrom::XForwardedFor | ClientIpFrom::Forwarded => false,
        ClientIpFrom::Header(name) => head.fields.get(name).is_some(),
        ClientIpFrom::ProxyProtocol => port == ClientPort::Traffic,
    }
}

/// Returns the name of the token in an `Authorization` header. A line `NAME:SECRET` of the token file yields two tokens, the line
/// and the secret. If the secret alone is not a token, the text before the colon is part of the secret, and is not returned.
fn token_name<'a>(tokens: &'a [Box<str>], authorization: Option<&[u8]>) -> Option<&'a str> {
    tokens.array_windows().find_map(|forms: &[Box<str>; 2]| {
        let (name, secret) = forms[0].split_once(':')?;
        (secret.trim() == &*forms[1] && Tokens::new(forms.to_vec()).allow(authorization)).then_some(name)
    })
}
