//! Connections to replicas that belong to one visitor.
//!
//! NTLM and Negotiate log in a connection instead of a request, so a replica treats all later requests on that connection as the user's. The
//! steps of a login must also use the same connection. A connection therefore becomes *private* as soon as it carries such credentials or
//! a request for them. It never returns to its replica's connection pool, and so it never moves to another core.
//!
//! An idle private connection ends with the visitor's connection, after the idle timeout, when its replica drains, or when the replica
//! has too many of them. The visitor's next request then gets status 401, and a browser logs in again.

use super::Proxy;
use super::client::Client;
use super::upstream::Upstream;
use crate::balancing::Rotation;
use crate::http2::is_stream;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaIndex};
use crate::rules::values_in;
use machine::ConnId;
use std::collections::BTreeMap;
use wire::http::{ResponseHead, tokens};

/// The beginnings of the schemes that log in a connection. Windows also has the variants `Nego2` and `Kerberos` of `Negotiate`.
const SCHEMES: [&[u8]; 3] = [b"ntlm", b"nego", b"kerberos"];

/// The idle private connections by the visitor's connection, with the most recently used one last.
pub(super) type PrivateUpstreams = BTreeMap<ConnId, Vec<ConnId>>;

/// The visitor to whom a connection belongs.
#[derive(Debug)]
pub(super) struct Owner {
    /// The visitor's real connection, which all streams of an HTTP/2 client share.
    conn: ConnId,
    /// A trusted proxy may send the requests of several visitors on one connection, so the reported addresses must match too.
    forwarded_for: Vec<u8>,
    /// Whether the last response asked for credentials.
    is_challenged: bool,
}

impl Owner {
    pub(super) fn new(conn: ConnId, client: &Client, cx: &impl Context) -> Box<Self> {
        Box::new(Self { conn: cx.carrier(conn), forwarded_for: forwarded_for(client), is_challenged: false })
    }
}

fn forwarded_for(client: &Client) -> Vec<u8> {
    let values = |name| values_in(&client.buffer, name).collect::<Vec<_>>().join(&b',');
    let addresses = values("x-forwarded-for");
    if addresses.is_empty() { values("forwarded") } else { addresses }
}

/// Whether a value of `Authorization` or `WWW-Authenticate` names a scheme that logs in a connection.
pub(super) fn names_connection_login(value: &[u8]) -> bool {
    let has_scheme = |item: &[u8], scheme: &[u8]| {
        item.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    };
    tokens(value).any(|item| SCHEMES.iter().any(|scheme| has_scheme(item, scheme)))
}

/// Whether the text of a request head has credentials that log in a connection.
pub(super) fn has_connection_login(head: &[u8]) -> bool {
    values_in(head, "authorization").any(names_connection_login)
}

impl Upstream {
    /// Handles a response with status 401 on the connection `conn`, for the client `to`.
    #[cold]
    pub(super) fn on_challenge(
        &mut self,
        conn: ConnId,
        head: &ResponseHead<'_>,
        (to, client): (ConnId, &Client),
        cx: &impl Context,
    ) {
        // A shared stream cannot become private, because its session carries other streams. The login itself will get its own session.
        let can_be_private = self.owner.is_some() || !(is_stream(conn) || client.is_fastcgi());
        if can_be_private && head.fields.all("www-authenticate").any(names_connection_login) {
            self.owner.get_or_insert_with(|| Owner::new(to, client, cx)).is_challenged = true;
        }
    }
}

impl Proxy {
    /// Returns the idle private connection that suits a client's request best, among those that `is_usable` accepts. An HTTP/2 client may have
    /// several. Its credentials then go to a connection that has asked for them, and its other requests to one that is logged in.
    fn find_private(
        &self,
        conn: ConnId,
        is_usable: impl Fn(ConnId, &Upstream) -> bool,
        cx: &impl Context,
    ) -> Option<(ConnId, &Upstream)> {
        let idle = self.private_upstreams.get(&cx.carrier(conn))?;
        let client = self.clients.get(conn)?;
        let addresses = forwarded_for(client);
        let candidates = idle.iter().filter_map(|&to| {
            let upstream = self.upstreams.get(to).filter(|upstream| is_usable(to, upstream))?;
            let owner = upstream.owner.as_ref().filter(|owner| owner.forwarded_for == addresses)?;
            Some((owner.is_challenged == client.is_connection_login, (to, upstream)))
        });
        candidates.max_by_key(|(is_suitable, _)| *is_suitable).map(|(_, found)| found)
    }

    /// Returns the replica of the application at which the visitor is logged in.
    #[cold]
    pub(super) fn private_replica(&self, conn: ConnId, cx: &impl Context) -> Option<(PoolId, ReplicaIndex)> {
        let app = self.clients.get(conn)?.app;
        let is_serving = |_, upstream: &Upstream| {
            let replica = self.pools[upstream.pool].view.replica(upstream.replica.index);
            self.apps[app].serves_from(upstream.pool)
                && replica.is_some_and(|replica| replica.rotation == Rotation::In)
        };
        self.find_private(conn, is_serving, cx).map(|(_, upstream)| (upstream.pool, upstream.replica.index))
    }

    /// Takes the visitor's idle connection to a replica. It is used however long it has been idle, because no other connection has the login.
    #[cold]
    pub(super) fn take_private(
        &mut self,
        conn: ConnId,
        (pool, index): (PoolId, ReplicaIndex),
        is_http2: bool,
        cx: &impl Context,
    ) -> Option<ConnId> {
        let trust = self.trust_of(pool);
        let is_usable = |to, upstream: &Upstream| {
            (upstream.pool, upstream.replica.index) == (pool, index)
                && is_stream(to) == is_http2
                && upstream.trust == trust
        };
        let (to, _) = self.find_private(conn, is_usable, cx)?;
        let owner = self.upstreams.get_mut(to)?.owner.as_mut()?;
        owner.is_challenged = false;
        let visitor = owner.conn;
        self.unlist(to, visitor, pool, index);
        Some(to)
    }

    /// Keeps an idle private connection for its visitor. If the replica then has too many, this core's least recently used one is closed.
    #[cold]
    pub(super) fn keep_private(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(Upstream { owner: Some(owner), pool, replica: instance, .. }) = self.upstreams.get(conn)
        else {
            return;
        };
        let view = &mut self.pools[*pool].view;
        let max = view.connections_max();
        let Some(replica) = (view.replica_mut(instance.index))
            .filter(|replica| replica.instance == *instance && replica.rotation != Rotation::Draining)
        else {
            return self.end_upstream(conn, cx);
        };
        self.private_upstreams.entry(owner.conn).or_default().push(conn);
        if let Some(oldest) = replica.add_private(conn, max) {
            self.end_upstream(oldest, cx);
        }
    }

    /// Forgets an idle connection that has ended, if it was private.
    pub(super) fn forget_private(&mut self, conn: ConnId, upstream: &Upstream) {
        if let Some(owner) = &upstream.owner {
            self.unlist(conn, owner.conn, upstream.pool, upstream.replica.index);
        }
    }

    fn unlist(&mut self, conn: ConnId, visitor: ConnId, pool: PoolId, index: ReplicaIndex) {
        if let Some(idle) = self.private_upstreams.get_mut(&visitor) {
            idle.retain(|other| *other != conn);
            if idle.is_empty() {
                self.private_upstreams.remove(&visitor);
            }
        }
        if let Some(replica) = self.pools[pool].view.replica_mut(index) {
            replica.remove_private(conn);
        }
    }

    pub(crate) fn has_private_upstreams(&self, visitor: ConnId) -> bool {
        self.private_upstreams.contains_key(&visitor)
    }

    /// Closes the idle private connections of a visitor whose real connection has ended.
    pub(crate) fn close_private_upstreams(&mut self, visitor: ConnId, cx: &mut impl Context) {
        for conn in self.private_upstreams.remove(&visitor).unwrap_or_default() {
            self.end_upstream(conn, cx);
        }
    }
}
