//! Forwards control requests (`/rep`, `/add` and `/rm`) to the new process after a hot upgrade.
//!
//! Once the new process owns the replicas, this process sends its clients' control requests to the new process's admin port and relays
//! the responses. If that port requires TLS, forwarding is impossible, because this process has no client certificate. In that
//! case this process redirects the client to the same URL and closes the connection, so that the client reconnects and reaches
//! the new process.

use super::{ControlRequest, Requester, error_body};
use crate::config::Config;
use crate::message::{Context, ControlAction};
use machine::{Address, ConnId, CoreId, Dial, Input};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use web::client::{ClientRequest, ResponseDecoder};

/// The maximum size of a response in bytes. The longest response lists all replicas.
const RESPONSE_MAX: usize = 1 << 20;

/// The forwarded requests that are not answered yet.
#[derive(Debug)]
pub(crate) struct Forwarding {
    by_conn: BTreeMap<ConnId, (Requester, ResponseDecoder)>,
    /// The `Authorization` header of each client's latest request since the upgrade began.
    authorizations: BTreeMap<(CoreId, ConnId), String>,
    admin_requires_tls: bool,
}

impl Forwarding {
    pub(crate) fn new(admin_requires_tls: bool) -> Self {
        Self { by_conn: BTreeMap::new(), authorizations: BTreeMap::new(), admin_requires_tls }
    }

    pub(crate) fn has(&self, conn: ConnId) -> bool {
        self.by_conn.contains_key(&conn)
    }

    /// Keeps the `Authorization` header of a request that may have to be forwarded.
    pub(crate) fn keep_authorization(&mut self, requester: Requester, authorization: Option<&str>) {
        let client = (requester.core, requester.conn);
        match authorization {
            Some(value) => self.authorizations.insert(client, value.to_owned()),
            None => self.authorizations.remove(&client),
        };
    }

    pub(crate) fn forget_authorizations(&mut self) {
        self.authorizations.clear();
    }

    /// Returns the `Authorization` header for a forwarded request. It has the balancer's first token, so that the request also
    /// succeeds for a local operator who has sent none. If this process has no token, the client's header is used.
    fn take_authorization(&mut self, config: &Config, requester: Requester) -> Option<String> {
        let of_client = self.authorizations.remove(&(requester.core, requester.conn));
        config.admin.operator_tokens.first().map(|token| format!("Bearer {token}")).or(of_client)
    }

    pub(crate) fn send(
        &mut self,
        config: &Config,
        app: &str,
        request: &ControlRequest,
        cx: &mut impl Context,
    ) {
        let authorization = self.take_authorization(config, request.requester);
        if self.admin_requires_tls {
            return request.requester.respond(
                307,
                error_body("The balancer has been upgraded: repeat the request"),
                cx,
            );
        }
        let query = if app.is_empty() { String::new() } else { format!("?app={app}") };
        let mut outgoing = match request.action {
            ControlAction::List => ClientRequest::get(format!("/rep{query}")),
            ControlAction::Add => ClientRequest::post(format!("/add{query}")),
            ControlAction::Remove => ClientRequest::delete(format!("/rm{query}")),
        };
        if request.is_json {
            outgoing = outgoing.header("Content-Type", web::JSON);
        }
        if let Some(authorization) = authorization {
            outgoing = outgoing.header("Authorization", authorization);
        }
        let bytes = match outgoing.header("Connection", "close").body(&*request.body).to_bytes() {
            Ok(bytes) => bytes,
            Err(error) => return request.requester.respond(502, error_body(&error.to_string()), cx),
        };
        let by = cx.now() + config.timeouts.connect;
        let conn = cx.dial(Dial { to: reachable(&config.admin.address), from: None, tls: None, by });
        cx.write(conn, &bytes);
        self.by_conn.insert(conn, (request.requester, ResponseDecoder::new(RESPONSE_MAX)));
    }

    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some((requester, decoder)) = self.by_conn.get_mut(&conn) else { return };
        match decoder.read(input) {
            Ok(false) => {}
            Ok(true) => {
                let (requester, status) = (*requester, decoder.response.status);
                let text = decoder.response.text().into_owned();
                self.by_conn.remove(&conn);
                cx.close(conn);
                requester.respond(status, text, cx);
            }
            Err(_) => {
                input.consume(input.bytes().len());
                self.on_close(conn, cx);
            }
        }
    }

    pub(crate) fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some((requester, _)) = self.by_conn.remove(&conn) else { return };
        cx.abort(conn);
        requester.respond(502, error_body("The new balancer process did not respond after the upgrade"), cx);
    }
}

/// Replaces a wildcard listen address with the loopback address.
fn reachable(address: &Address) -> Address {
    match address {
        Address::Ip(ip) if ip.ip().is_unspecified() => {
            let localhost =
                if ip.is_ipv4() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { IpAddr::V6(Ipv6Addr::LOCALHOST) };
            Address::Ip(SocketAddr::new(localhost, ip.port()))
        }
        other => other.clone(),
    }
}
