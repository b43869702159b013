//! Moves sessions to the cores that the [arrangement](crate::arrangement) uses for connections.
//!
//! A session moves when its next request arrives, and before that request is read. A change of the arrangement therefore costs nothing for
//! idle connections. A session that cannot move stays where it is, and its requests are forwarded.

use super::DhtCore;
use crate::clients::Port;
use crate::clients::pipe::Origin;
use crate::clients::session::Session;
use crate::commands::row::PUBSUB;
use crate::message::{DhtContext, Stamp};
use machine::{ConnId, CoreId, Parcel};

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// Sessions that send requests are dealt out in turn, which balances the active connections exactly.
    dealt: usize,
    /// See [`Stamp::moves`].
    moves: u64,
}

impl Transfers {
    fn record_move(&mut self, client: u64) {
        self.moves ^= state::hash::hash64(&client.to_le_bytes(), 0);
    }
}

/// A session on its way to another core.
struct Traveller {
    session: Box<Session>,
    /// Whether the user still had the client's password when the session left.
    has_valid_password: bool,
}

impl DhtCore {
    pub(super) fn stamp(&self) -> Stamp {
        Stamp { epoch: self.engine.cluster.epoch(), moves: self.transfers.moves }
    }

    /// Returns the epoch of the arrangement if a new session may stay on this core.
    pub(super) fn initial_placement(&self, port: Port) -> Option<u32> {
        let arrangement = self.engine.cluster.arrangement();
        let may_stay = match port {
            Port::Core(store) => arrangement.holder(store) == self.shard.core,
            _ => arrangement.client_cores().contains(&self.shard.core.0),
        };
        may_stay.then_some(self.engine.cluster.epoch())
    }

    /// Returns the session if it stays on this core for now.
    #[inline]
    pub(super) fn place_session(
        &mut self,
        session: Box<Session>,
        cx: &mut impl DhtContext,
    ) -> Option<Box<Session>> {
        let is_placed = session.placed_in == Some(self.engine.cluster.epoch());
        if is_placed { Some(session) } else { self.try_transfer(session, cx) }
    }

    #[inline(never)]
    fn try_transfer(&mut self, mut session: Box<Session>, cx: &mut impl DhtContext) -> Option<Box<Session>> {
        // A core's port reports the subscribers of that core, so its clients stay there until they use keys.
        let may_subscribe = session.port.store().is_some()
            && session.last_command.is_none_or(|command| command.keys.is_empty() || command.has(PUBSUB));
        if may_subscribe || !session.is_movable() || !self.shutdown.is_running() {
            return Some(session);
        }
        if session.is_pipelining() {
            session.is_at_barrier = true;
            return Some(session);
        }
        session.placed_in = Some(self.engine.cluster.epoch());
        let target = self.choose_core(session.port);
        if target == self.shard.core {
            return Some(session);
        }
        let (conn, id) = (session.conn, session.info.id);
        let has_valid_password = session.info.user.accepts(session.info.password);
        let state = Parcel::new(Traveller { session, has_valid_password }, size_of::<Session>());
        if let Err(state) = cx.transfer_connection(conn, target, state) {
            return Some(open(state).session);
        }
        self.transfers.record_move(id);
        self.clients.on_departure();
        None
    }

    pub(super) fn choose_core(&mut self, port: Port) -> CoreId {
        let arrangement = self.engine.cluster.arrangement();
        if let Some(store) = port.store() {
            return arrangement.holder(store);
        }
        let cores = arrangement.client_cores();
        self.transfers.dealt += 1;
        CoreId(cores.start + ((self.transfers.dealt + self.shard.core.index()) % cores.len()) as u16)
    }

    /// Receives a session, and applies the changes that it may have missed on its way.
    pub(super) fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl DhtContext) {
        let Traveller { mut session, has_valid_password } = open(state);
        self.transfers.record_move(session.info.id);
        let Some(conn) = conn else { return };
        session.conn = conn;
        if let (Origin::Pipe(from), Some(view)) = (session.origin, self.optional_view())
            && (!view.is_leader() || view.member(from).is_some_and(|member| !member.is_reachable))
        {
            session.dismiss_pipe();
        }
        // On a follower, the client may have logged in against outdated users.
        self.clients.on_arrival(session, has_valid_password && self.replication.is_some(), cx);
    }
}

fn open(state: Parcel) -> Traveller {
    state.open().expect("only sessions are transferred")
}
