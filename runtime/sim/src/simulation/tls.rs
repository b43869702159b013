//! Simulated TLS. Nothing is encrypted: a handshake either fails, or gives each end the identity of the other.
//!
//! A certificate is represented by its name. A node's certificate has the node's host name, such as `node0`.

use super::Simulation;
use super::client::Listener;
use crate::net::Owner;
use crate::server::Client;
use machine::{Address, DisconnectReason, Identity, NodeId, Service, TlsSession};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct TlsSettings {
    /// The names in the certificates of mock servers.
    servers: BTreeMap<Address, Box<str>>,
    untrusted: BTreeSet<Box<str>>,
    requires_client_certificates: bool,
    /// The application protocols that all listeners and mock servers support.
    protocols: BTreeSet<Box<str>>,
}

/// The accepting end of a connection.
#[derive(Clone, Copy)]
pub(super) enum Acceptor<'a> {
    Listener { node: NodeId, is_tls: bool },
    MockServer(&'a Address),
}

impl<S: Service> Simulation<S> {
    /// Like [`connect`](Self::connect), but for a listener that requires TLS. The service sees `session` as the connection's TLS session.
    /// `session.identity` stands for the client's certificate. After a refused handshake, [`disconnected`](Self::disconnected) reports
    /// `Untrusted`.
    #[track_caller]
    pub fn connect_tls(
        &mut self,
        node: NodeId,
        listener: impl Into<Listener>,
        session: TlsSession,
    ) -> Client {
        let client = self.connect(node, listener);
        self.clients[client.0].tls = Some(session);
        client
    }

    /// Returns whether the node's listener with this index requires TLS, or `None` if the node is down or has no such
    /// listener.
    #[must_use]
    pub fn listener_requires_tls(&self, node: NodeId, listener: usize) -> Option<bool> {
        let bound = self.node(node).listeners.get(listener)?;
        self.is_alive(node).then_some(bound.is_tls)
    }

    /// Makes the mock server at this address require TLS. A dial to the server succeeds only if it asks for the TLS server name `name`.
    pub fn set_certificate(&mut self, server: impl Into<Address>, name: &str) {
        self.tls.servers.insert(server.into(), name.into());
    }

    /// Sets whether handshakes refuse the certificate with this name, as if it had expired. The name may be that of a
    /// client, a mock server or a node, such as `node0`. Established connections are not affected.
    pub fn set_untrusted(&mut self, name: &str, is_untrusted: bool) {
        if is_untrusted {
            self.tls.untrusted.insert(name.into());
        } else {
            self.tls.untrusted.remove(name);
        }
    }

    /// Makes the TLS listeners of all nodes refuse clients that have no identity.
    pub fn require_client_certificates(&mut self) {
        self.tls.requires_client_certificates = true;
    }

    /// Makes all TLS listeners and mock servers select this application protocol (ALPN) if a dial offers it.
    pub fn support_protocol(&mut self, protocol: &str) {
        self.tls.protocols.insert(protocol.into());
    }

    /// Simulates a handshake between `caller`, which opened the connection, and `acceptor`. Returns the session that the acceptor sees, or
    /// `None` if neither end uses TLS. If `caller` is a service, the client-side session is also stored on that service's connection.
    pub(super) fn handshake(
        &mut self,
        caller: Owner,
        acceptor: Acceptor<'_>,
    ) -> Result<Option<TlsSession>, DisconnectReason> {
        let server = match acceptor {
            Acceptor::Listener { node, is_tls } => is_tls.then(|| self.node(node).name.clone()),
            Acceptor::MockServer(at) => self.tls.servers.get(at).cloned(),
        };
        let (offer, server) = match (self.offer_of(caller), server) {
            (None, None) => return Ok(None),
            (Some(offer), Some(server)) => (offer, server),
            (None, Some(_)) => return Err(DisconnectReason::Reset),
            (Some(_), None) => return Err(DisconnectReason::Untrusted),
        };
        let is_client_refused = match &offer.identity {
            Some(identity) => self.tls.untrusted.contains(&identity.subject),
            None => self.tls.requires_client_certificates,
        };
        let has_wrong_name =
            matches!(caller, Owner::Service(..)) && offer.server_name.as_ref() != Some(&server);
        if is_client_refused || has_wrong_name || self.tls.untrusted.contains(&server) {
            return Err(DisconnectReason::Untrusted);
        }
        if let Owner::Service(node, core, conn) = caller
            && let Some(dialled) = self.core_mut(node, core).context.conn(conn)
        {
            let session = dialled.tls_session.insert(Box::default());
            session.identity = Some(Identity { subject: server });
            session.protocol.clone_from(&offer.protocol);
        }
        Ok(Some(offer))
    }

    /// Returns the server name and the identity that `caller` offers in a handshake, or `None` if `caller` does not use TLS.
    fn offer_of(&mut self, caller: Owner) -> Option<TlsSession> {
        match caller {
            Owner::Client(client) => self.clients[client].tls.clone(),
            Owner::Service(node, core, conn) => {
                let mut offer = TlsSession::default();
                let dialled = self.core_mut(node, core).context.conn(conn)?;
                offer.server_name = Some(dialled.dial_tls.clone()?.server_name);
                offer.protocol =
                    dialled.dial_protocol.clone().filter(|name| self.tls.protocols.contains(name));
                offer.identity = Some(Identity { subject: self.node(node).name.clone() });
                Some(offer)
            }
            Owner::Child(..) | Owner::Lingering(..) | Owner::Closed | Owner::Nobody | Owner::Coming => None,
        }
    }
}
