//! Moves sessions to the cores that the [arrangement](crate::arrangement) uses for connections.
//!
//! A session moves when its next request arrives, and before that request is read. A change of the arrangement therefore costs nothing for
//! idle connections. A session that cannot move stays where it is, and its requests are forwarded.

use super::node::Node;
use super::shutdown::Shutdown;
use crate::arrangement::Arrangement;
use crate::clients::pipe::Origin;
use crate::clients::session::Session;
use crate::clients::{Clients, Port};
use crate::execution::engine::Engine;
use crate::execution::role::Role;
use crate::log::SEQUENCER;
use crate::message::{DhtContext, Stamp};
use dht_data::commands::row::PUBSUB;
use machine::{ConnId, CoreId, Parcel, ShardInfo};

#[derive(Debug)]
pub(super) struct Transfers {
    shard: ShardInfo,
    /// The number of sessions for which this core has chosen a core.
    placed: usize,
    /// See [`Stamp::moves`].
    moves: u64,
}

impl Transfers {
    pub(super) fn new(shard: ShardInfo) -> Self {
        Self { shard, placed: 0, moves: 0 }
    }

    fn record_move(&mut self, client: u64) {
        self.moves ^= state::hash::hash64(&client.to_le_bytes(), 0);
    }

    pub(super) fn stamp(&self, engine: &Engine) -> Stamp {
        Stamp { epoch: engine.cluster.epoch(), moves: self.moves }
    }

    /// Returns [`Session::placed_in`] for a new session. It is `None` if the session belongs on another core.
    pub(super) fn initial_placement(&self, port: Port, engine: &Engine) -> Option<Arrangement> {
        let arrangement = engine.cluster.arrangement();
        let may_stay = match port {
            Port::Core(store) => arrangement.holder(store) == self.shard.core,
            _ => arrangement.client_cores().contains(&self.shard.core.0),
        };
        may_stay.then_some(arrangement)
    }

    /// Moves a session that was placed in an earlier arrangement. Returns the session if it stays on this core for now.
    #[inline(never)]
    pub(super) fn try_transfer(
        &mut self,
        mut session: Box<Session>,
        shutdown: Shutdown,
        clients: &mut Clients,
        engine: &Engine,
        cx: &mut impl DhtContext,
    ) -> Option<Box<Session>> {
        // A core's port reports the subscribers of that core, so its clients stay there until they use keys.
        let stays_at_port = session.port.store().is_some()
            && !session.info.has_sent_psync
            && session.last_command.is_none_or(|command| command.keys.is_empty() || command.has(PUBSUB));
        if stays_at_port || !session.is_movable() || !shutdown.is_running() {
            return Some(session);
        }
        if session.is_pipelining() {
            session.held.at_barrier = true;
            return Some(session);
        }
        let earlier = session.placed_in.replace(engine.cluster.arrangement());
        let target = if session.info.has_sent_psync {
            SEQUENCER
        } else {
            self.next_core(session.port, earlier, engine)
        };
        if target == self.shard.core {
            return Some(session);
        }
        let (conn, id) = (session.conn, session.info.id);
        let has_valid_password = session.info.user.accepts(session.info.password);
        let state = Parcel::new(SessionTransfer { session, has_valid_password }, size_of::<Session>());
        if let Err(state) = cx.transfer_connection(conn, target, state) {
            return Some(unpack(state).session);
        }
        self.record_move(id);
        clients.on_departure();
        None
    }

    /// Chooses cores in round-robin order. The cores of the `earlier` arrangement take turns in one common order, so their choices do not
    /// pile up. If the number of cores doubles, for example, each core keeps every other session and gives the rest to one new core.
    pub(super) fn next_core(&mut self, port: Port, earlier: Option<Arrangement>, engine: &Engine) -> CoreId {
        let arrangement = engine.cluster.arrangement();
        if let Some(store) = port.store() {
            return arrangement.holder(store);
        }
        let (cores, sources) = (arrangement.client_cores(), earlier.map_or(0..1, Arrangement::client_cores));
        self.placed += 1;
        let turn = self.placed * sources.len() + usize::from(self.shard.core.0.saturating_sub(sources.start));
        CoreId(cores.start + (turn % cores.len()) as u16)
    }

    /// Receives a session, and applies the changes that it may have missed on its way.
    pub(super) fn on_transfer(
        &mut self,
        conn: Option<ConnId>,
        state: Parcel,
        clients: &mut Clients,
        role: &Role,
        node: &Node,
        cx: &mut impl DhtContext,
    ) {
        let SessionTransfer { mut session, has_valid_password } = unpack(state);
        self.record_move(session.info.id);
        let Some(conn) = conn else { return };
        session.conn = conn;
        if let (Origin::Pipe(from), Some(view)) = (session.peer.origin, role.optional_view())
            && (!view.is_leader() || view.member(from).is_some_and(|member| !member.is_reachable))
        {
            session.dismiss_pipe();
        }
        // On a replicated node, the client may have logged in against outdated users, and have missed their update on its way.
        clients.on_arrival(session, has_valid_password && node.config.replication.is_some(), cx);
    }
}

/// A session on its way to another core.
struct SessionTransfer {
    session: Box<Session>,
    /// Whether the user still had the client's password when the session left.
    has_valid_password: bool,
}

fn unpack(state: Parcel) -> SessionTransfer {
    state.open().expect("only sessions are transferred")
}
