//! The link handshake. Each end sends a hello message with its system name and node ID. If the cluster has a key, each
//! end then proves that it knows the key before anything else is read. See [`wire::cluster_auth`] for the messages and
//! why they are sufficient.

use super::{Handshake, Role, Target};
use crate::context::CoreContext;
use crate::timers::RuntimeTimer;
use machine::{ConnId, CoreId, DisconnectReason, Message, NodeId, Peer, TlsRole, User};
use std::fmt::Display;
use wire::Outcome;
use wire::cluster_auth::{CHALLENGE, End, PROOF};
use wire::link::{self, Hello, Refusal};

impl<M: Message> CoreContext<M> {
    pub(super) fn new_handshake(&self, number: Option<u64>) -> Handshake {
        let challenge = self.links.key().map(|_| {
            let mut challenge = [0; CHALLENGE];
            // SAFETY: the buffer is valid for `CHALLENGE` bytes. The entropy pool was initialised long ago, so the call
            // fills the whole buffer.
            let filled = unsafe { libc::getrandom(challenge.as_mut_ptr().cast(), CHALLENGE, 0) };
            assert_eq!(filled, CHALLENGE as isize, "the challenge must be completely random");
            self.link_tls().mark(challenge)
        });
        let (node, core) = (self.shard.node.0, self.shard.core.0);
        let system = self.links.system;
        let version = self.links.config.as_ref().map_or(0, |config| config.version);
        Handshake { ours: Hello { system, version, node, core, challenge }, number, theirs: None }
    }

    /// Handles the handshake on the dialling side. Reads the acceptor's hello and, if the cluster has a key, verifies
    /// the acceptor's proof and sends our proof. The link is then up, unless it still needs a TLS handshake. Returns
    /// the number of bytes consumed.
    pub(super) fn read_acceptor(&mut self, id: ConnId, bytes: &[u8]) -> Result<usize, DisconnectReason> {
        let Some(Role::Dialled(index, handshake)) = self.links.roles.get(&id) else { return Ok(0) };
        let (index, ours) = (*index, handshake.ours);
        let node = self.links.dialled[index].node;
        let (theirs, used) = match link::read_hello(bytes, &ours) {
            Outcome::Partial { .. } => return Ok(0),
            Outcome::Fault(refusal) => return Err(self.refuse(Some(node), refusal)),
            Outcome::Done { value, used } => (Hello { system: ours.system, ..value }, used),
        };
        if NodeId(theirs.node) != node {
            let at = self.links.dialled[index].target.as_ref().map(Target::describe).unwrap_or_default();
            let sentence = format!(
                "the node at {at} identifies itself as node {}: check the list of nodes",
                theirs.node
            );
            return Err(self.refuse(Some(node), sentence));
        }
        if self.links.key().is_none() && self.connections.peer_user(id) == User::Other {
            return Err(self.refuse(Some(node), other_user()));
        }
        let mut consumed = used;
        if let Some(key) = self.links.key() {
            let Some(proof) = bytes[used..].first_chunk::<PROOF>() else { return Ok(0) };
            if !key.is_proved(End::Acceptor, &ours, &theirs, proof) {
                return Err(self.refuse(Some(node), Refusal::OtherKey));
            }
            consumed += PROOF;
            let proof = key.proof(End::Dialler, &ours, &theirs);
            self.queue_bytes(id, &proof);
        }
        if self.link_tls().negotiate(&theirs).map_err(|why| self.refuse(Some(node), why))? {
            let handshake = Handshake { ours, number: None, theirs: Some((theirs, None)) };
            self.links.roles.insert(id, Role::Dialled(index, handshake));
            self.upgrade_link(id, TlsRole::Client, &bytes[consumed..]);
            return Ok(bytes.len());
        }
        self.link_is_up(id, index, theirs.version);
        Ok(consumed)
    }

    /// Handles the handshake on the accepting side. Reads and answers the dialler's hello and, if the cluster has a
    /// key, verifies the dialler's proof. Returns the number of bytes consumed.
    pub(super) fn read_dialler(&mut self, id: ConnId, bytes: &[u8]) -> Result<usize, DisconnectReason> {
        let Some(Role::Accepting(handshake)) = self.links.roles.get(&id) else { return Ok(0) };
        let (ours, known) = (handshake.ours, handshake.theirs);
        if let Some((theirs, number)) = known {
            let Some(proof) = bytes.first_chunk::<PROOF>() else { return Ok(0) };
            if !self.links.key().is_some_and(|key| key.is_proved(End::Dialler, &theirs, &ours, proof)) {
                return Err(self.refuse(None, Refusal::OtherKey));
            }
            let uses_tls = self.link_tls().negotiate(&theirs).map_err(|why| self.refuse(None, why))?;
            self.link_is_accepted(id, &theirs, number);
            if uses_tls {
                self.upgrade_link(id, TlsRole::Server, &bytes[PROOF..]);
                return Ok(bytes.len());
            }
            return Ok(PROOF);
        }
        let (theirs, number, used) = match link::read_numbered_hello(bytes, &ours) {
            Outcome::Partial { .. } => return Ok(0),
            Outcome::Fault(refusal) => {
                let reason = self.refuse(None, &refusal);
                if !matches!(refusal, Refusal::Keyless | Refusal::Keyed) {
                    return Err(reason);
                }
                // Only one of the two nodes has a key. Send our hello so that the peer can detect the mismatch and log
                // a warning too.
                self.send_hello(id);
                self.links.roles.remove(&id);
                self.close_gracefully(id);
                return Ok(0);
            }
            Outcome::Done { value: (value, number), used } => {
                (Hello { system: ours.system, ..value }, number, used)
            }
        };
        if self.links.key().is_none() && self.connections.peer_user(id) == User::Other {
            return Err(self.refuse(None, other_user()));
        }
        if theirs.version < ours.version {
            // We only log a warning. The peer closes the link when it sees the newer version in our hello.
            let sentence = format!(
                "node {} uses protocol version {}, but this node uses version {}: upgrade that node, too",
                theirs.node, theirs.version, ours.version
            );
            self.links.warn_refused(self.now.at, None, &sentence);
        }
        self.send_hello(id);
        match self.links.key() {
            None => {
                self.link_tls().negotiate(&theirs).map_err(|why| self.refuse(None, why))?;
                self.link_is_accepted(id, &theirs, number);
            }
            Some(key) => {
                let proof = key.proof(End::Acceptor, &theirs, &ours);
                self.queue_bytes(id, &proof);
                let theirs = Some((theirs, number));
                self.links.roles.insert(id, Role::Accepting(Handshake { ours, number: None, theirs }));
            }
        }
        Ok(used)
    }

    pub(super) fn send_hello(&mut self, id: ConnId) {
        if let Some(Role::Dialled(_, handshake) | Role::Accepting(handshake)) = self.links.roles.get(&id) {
            let mut hello = Vec::new();
            link::write_numbered_hello(&mut hello, &handshake.ours, handshake.number);
            self.queue_bytes(id, &hello);
        }
    }

    fn link_is_accepted(&mut self, id: ConnId, theirs: &Hello<'_>, number: Option<u64>) {
        self.runtime_timers.set(RuntimeTimer::Connection(id), None);
        let peer = Peer::Node(NodeId(theirs.node), CoreId(theirs.core));
        self.links.roles.insert(id, Role::Accepted(peer, number));
    }

    fn refuse(&mut self, node: Option<NodeId>, why: impl Display) -> DisconnectReason {
        self.links.warn_refused(self.now.at, node, &why.to_string());
        DisconnectReason::Untrusted
    }
}

fn other_user() -> String {
    let key = wire::advice::cluster_key();
    format!("the peer runs as another user of this machine: give every node the same {key}")
}
