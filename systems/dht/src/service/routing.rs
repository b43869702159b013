//! Gets each request of a replicated node to the node that must execute it.
//!
//! A [`Gateway`] makes the [`decisions`], and reacts to the [`changes`] of leaders and links. It is built on [`placement`], which chooses
//! the shard, on [`access`], which lets clients wait, and on [`pipes`] to this shard's leader and [`shard_pipes`] to any shard.

mod accepting;
mod access;
mod changes;
mod decisions;
mod dial_queue;
pub(super) mod encrypted_pipes;
mod pipes;
pub(super) mod placement;
mod preamble;
mod shard_pipes;
mod shard_requests;
mod slot_changes;

use super::node::Node;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::role::Role;
use crate::message::DhtContext;
use access::Access;
use dht_data::protocol::errors::Error;
use machine::Instant;
use placement::Placement;
use slot_changes::SlotChanges;

const SLOT_IS_MOVING: Error =
    Error::new("TRYAGAIN the slot is moving between shards, and this node has not executed the command");

#[derive(Debug, Default)]
pub(super) struct GatewayState {
    needs_routing: bool,
    access: Access,
    slot_changes: SlotChanges,
}

impl GatewayState {
    /// Whether the requests of the current event must be routed one by one. This is the case if this core has no lease, if the client has a
    /// pipe to the leader, or if the node has not received the cluster's ACL users yet.
    #[inline]
    pub(super) fn is_needed(&self) -> bool {
        self.needs_routing
    }
}

/// The state of the routing, together with the clients that it routes and the engine that knows the leader and the slots.
pub(super) struct Gateway<'a> {
    pub(super) state: &'a mut GatewayState,
    pub(super) clients: &'a mut Clients,
    pub(super) engine: &'a mut Engine,
    pub(super) node: &'a Node,
}

impl Gateway<'_> {
    #[inline]
    fn placement(&self) -> Placement<'_> {
        Placement { engine: self.engine }
    }

    pub(super) fn pipes(&mut self) -> Pipes<'_> {
        let Self { state, clients, engine, node } = self;
        Pipes { access: &mut state.access, clients, role: &engine.role, node }
    }

    pub(super) fn relays(&mut self) -> Relays<'_> {
        Relays { access: &mut self.state.access, clients: self.clients, engine: self.engine, node: self.node }
    }

    /// Must be called before the requests of an event are read.
    #[inline]
    pub(super) fn check_access(&mut self, session: &mut Session, now: Instant) {
        if let Some(state) = self.engine.role.replicated_mut() {
            self.state.needs_routing = !state.may_lead(now) || session.pipe.is_some() || state.lacks_users();
            self.check_routes(session);
            session.held.unserved_since.take_if(|_| !self.state.needs_routing);
        }
    }

    /// Whether this node is the leader, and this core has applied the log entries of all earlier leaders.
    fn has_leader_data(&self) -> bool {
        self.engine.role.replicated().is_some_and(|state| state.term() != 0)
    }

    /// On a follower, blocks a session that wants to log in or to read the settings, until this node has applied all acknowledged changes
    /// to the ACL users and the settings. Returns false if the request may proceed. Operators need these requests when there is no leader,
    /// so the session waits for at most one election timeout.
    pub(super) fn await_recent_changes(&mut self, session: &mut Session, cx: &mut impl DhtContext) -> bool {
        let since = session.held.unserved_since.take().unwrap_or(cx.now());
        let view = self.engine.role.view();
        let must_wait = view.leader.is_some()
            && !self.has_leader_data()
            && !view.lacks_data
            && cx.now().since(since) < self.node.election_timeout()
            && self.engine.role.replicated_mut().is_some_and(|state| !state.has_writes_until(since));
        if must_wait {
            session.held.unserved_since = Some(since);
            session.held.for_access = true;
            self.state.access.retry_later(session, cx);
        }
        must_wait
    }
}

/// Forwards requests to the leader of this node's shard. Each session owns its pipe.
pub(super) struct Pipes<'a> {
    access: &'a mut Access,
    clients: &'a mut Clients,
    role: &'a Role,
    node: &'a Node,
}

/// Forwards requests to the leaders of shards. Each session owns its relay.
pub(super) struct Relays<'a> {
    access: &'a mut Access,
    clients: &'a mut Clients,
    engine: &'a Engine,
    node: &'a Node,
}

impl<'a> Relays<'a> {
    fn placement(&self) -> Placement<'a> {
        Placement { engine: self.engine }
    }
}
