//! Connections to replicas that belong to one visitor.
//!
//! NTLM and Negotiate log in a connection instead of a request, so a replica treats all later requests on that connection as the user's. The
//! steps of a login must also use the same connection. A connection therefore becomes *private* as soon as it carries such credentials or
//! a request for them. It never returns to its replica's connection pool, and so it never moves to another core.
//!
//! An idle private connection ends with the visitor's connection, after the idle timeout, when its replica drains, or when the replica
//! has too many of them. The visitor's next request then gets status 401, and a browser logs in again.

use super::client::Client;
use crate::rules::values_in;
use machine::ConnId;
use std::collections::BTreeMap;
use wire::http::tokens;

/// The beginnings of the schemes that log in a connection. Windows also has the variants `Nego2` and `Kerberos` of `Negotiate`.
const SCHEMES: [&[u8]; 3] = [b"ntlm", b"nego", b"kerberos"];

/// The visitor to whom a connection belongs.
#[derive(Debug)]
pub(super) struct Owner {
    /// The visitor's real connection, which all streams of an HTTP/2 client share.
    visitor: ConnId,
    /// A trusted proxy may send the requests of several visitors on one connection, so the reported addresses must match too.
    forwarded_for: Vec<u8>,
    /// Whether the last response asked for credentials.
    pub(super) is_challenged: bool,
}

impl Owner {
    pub(super) fn new(visitor: ConnId, client: &Client) -> Box<Self> {
        Box::new(Self { visitor, forwarded_for: client.forwarded_for.clone(), is_challenged: false })
    }
}

/// One core's idle private connections by the visitor's real connection, with the most recently used one last.
#[derive(Debug, Default)]
pub(super) struct PrivateUpstreams(BTreeMap<ConnId, Vec<ConnId>>);

impl PrivateUpstreams {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, conn: ConnId, owner: &Owner) {
        self.0.entry(owner.visitor).or_default().push(conn);
    }

    pub(super) fn remove(&mut self, conn: ConnId, owner: &Owner) {
        let Some(idle) = self.0.get_mut(&owner.visitor) else { return };
        idle.retain(|other| *other != conn);
        if idle.is_empty() {
            self.0.remove(&owner.visitor);
        }
    }

    pub(super) fn has_visitor(&self, visitor: ConnId) -> bool {
        self.0.contains_key(&visitor)
    }

    pub(super) fn remove_visitor(&mut self, visitor: ConnId) -> Vec<ConnId> {
        self.0.remove(&visitor).unwrap_or_default()
    }

    /// Returns the connection that suits a client's request best. `owner_if_usable` returns `None` for the connections to skip.
    ///
    /// An HTTP/2 client may have several. Its credentials then go to a connection that has asked for them, and its other requests to one that
    /// is logged in.
    pub(super) fn find<'a>(
        &self,
        visitor: ConnId,
        client: &Client,
        owner_if_usable: impl Fn(ConnId) -> Option<&'a Owner>,
    ) -> Option<ConnId> {
        let idle = self.0.get(&visitor)?;
        let usable = idle.iter().filter_map(|&to| Some((to, owner_if_usable(to)?)));
        let own = usable.filter(|(_, owner)| owner.forwarded_for == client.forwarded_for);
        own.max_by_key(|(_, owner)| owner.is_challenged == client.is_connection_login).map(|(to, _)| to)
    }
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
