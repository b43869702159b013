//! Decides which shard executes a request.
//!
//! If this node cannot execute a request, a cluster client is redirected with MOVED, and the request of any other client is
//! [forwarded](super::shard_requests). If the request was itself forwarded by another node, this node *declines* it instead: it replies
//! with the owning shard, and the sender tries again there. A request is thus never passed along a chain of nodes.

use crate::clients::relay::{Target, WatchState};
use crate::clients::session::Session;
use crate::cluster::gathering::Combination;
use crate::cluster::routes::Routes;
use crate::execution::engine::Engine;
use crate::execution::ownership::SlotState;
use dht_data::commands::needs::{Change, Need, Preferences, classify, is_for_coordinator};
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{Command, Handler, WRITE};
use dht_data::commands::scan::parse_cursor;
use dht_data::keyspace::slot_scan::SlotCursor;
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Error, Result};
use dht_data::sharding::ShardId;
use state::Slot;

const NO_TRACKING: Error = Error::new(
    "ERR with several shards, CLIENT TRACKING needs a cluster client: connect to the ports that CLUSTER SLOTS lists",
);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The request is handled as in a cluster without shards.
    Here,
    Elsewhere(Target),
    SeveralShards(Combination),
}

/// A read-only view of the routes, and of the slots that this shard serves.
#[derive(Clone, Copy)]
pub(crate) struct Placement<'a> {
    pub(crate) engine: &'a Engine,
}

impl<'a> Placement<'a> {
    /// # Panics
    /// Panics if the node does not present itself as part of a sharded cluster.
    pub(super) fn routes(&self) -> &'a Routes {
        self.engine.cluster.routes.as_ref().expect("only a node with routes places requests")
    }

    /// Whether the requests of a session may belong to another node.
    #[inline]
    pub(crate) fn is_routed(&self, session: &Session) -> bool {
        let routing = &session.routing;
        self.engine.cluster.routes.as_ref().is_some_and(|routes| {
            routes.has_several_shards()
                || routing.is_cluster_client
                || routing.entry_node.is_some()
                || routing.watch != WatchState::None
        })
    }

    /// Whether this node forwards a session's requests on the keys of other shards, instead of redirecting or declining them.
    fn spans_shards(&self, session: &Session) -> bool {
        let routing = &session.routing;
        !routing.is_cluster_client && routing.entry_node.is_none() && !self.routes().is_sole_owner()
    }

    /// Returns true, and blocks the session, if its next request must wait for the replies to all earlier ones.
    ///
    /// A request that was forwarded to another shard may have to be sent again. Until its reply has arrived, the client therefore must not
    /// change its user, block in a later command, or run a command on all keys.
    pub(crate) fn postpone(&self, session: &mut Session, command: &Command, words: &[&[u8]]) -> bool {
        let needs_order = || match command.handler {
            Handler::Blocking(_) => !session.routing.is_cluster_client && command.may_block(words),
            Handler::Stores(..) | Handler::Container => true,
            Handler::Server(_) => matches!(command.name, "auth" | "hello" | "reset" | "watch"),
            Handler::Keys(_) | Handler::Script(_) => false,
        };
        let runs_now = session.exec.multi.is_none();
        let must_wait = self.is_routed(session) && runs_now && session.is_pipelining() && needs_order();
        session.held.at_barrier |= must_wait;
        must_wait
    }

    /// Must be called after every request that did not take the fast path of `dispatch`.
    pub(crate) fn end_request(&self, session: &mut Session) {
        let command = session.last_command;
        session.routing.follows_cluster_nodes &=
            command.is_some_and(|command| command.name.starts_with("cluster"));
        // When another node sends a command to several shards, it follows the command with a request for a digest of the slots that each
        // shard serves (see `cluster::gathering`). `held.at_barrier` delays the digest request until the command has run.
        session.held.at_barrier |= session.routing.entry_node.is_some()
            && session.is_pipelining()
            && command.and_then(Combination::of).is_some();
        self.update_needs_placement(session);
    }

    /// Decides where a request of a [routed](Self::is_routed) session runs. For a transaction, this is decided once, at its EXEC.
    pub(super) fn place(&self, session: &Session, command: &Command, words: &[&[u8]]) -> Result<Place> {
        let routing = &session.routing;
        let routes = self.routes();
        let spans_shards = self.spans_shards(session);
        let needs_coordinator = routes.has_several_shards() && is_for_coordinator(command, words);
        if spans_shards && command.name == "client|tracking" && words[2].eq_ignore_ascii_case(b"ON") {
            return Err(NO_TRACKING);
        }
        let watched = (command.name == "watch" && spans_shards).then(|| watched_slot(session)).flatten();
        let slot = self.common_slot(session, slots_of(session, command, words).chain(watched))?;
        if session.exec.multi.is_some() {
            if needs_coordinator || (spans_shards && routes.is_split && concerns_all_keys(command)) {
                return Err(not_in_transaction(command));
            }
            if !routing.is_cluster_client {
                return Ok(Place::Here);
            }
        }
        if let Some(slot) = slot.or_else(|| self.implied_slot(session, command, words)) {
            let is_here = self.executes(session, slot) || self.reads_here(session, command, words, slot);
            return Ok(if is_here { Place::Here } else { Place::Elsewhere(Target::Slot(slot)) });
        }
        Ok(match Combination::of(command).filter(|_| spans_shards) {
            // `redis-cli --cluster` sends DBSIZE right after CLUSTER NODES, and adds up the replies of all masters.
            Some(Combination::Sum) if routing.follows_cluster_nodes => Place::Here,
            Some(combination) => Place::SeveralShards(combination),
            None if needs_coordinator && routes.coordinator != routes.own => {
                Place::Elsewhere(Target::Coordinator)
            }
            None => Place::Here,
        })
    }

    /// Returns the target of the session's transaction, or `None` if this node executes it.
    pub(super) fn place_transaction(&self, session: &Session, requests: &Buffer) -> Result<Option<Target>> {
        let mut slots = Vec::new();
        request::for_each(requests, |request| {
            slots.extend(slots_of(session, request.command, request.words))
        });
        slots.extend(watched_slot(session).filter(|_| !session.routing.is_cluster_client));
        let slot = self.common_slot(session, slots.into_iter())?.or(self.slot_without_keys(session));
        let has_remote_watch = matches!(session.routing.watch, WatchState::Remote { .. });
        Ok(match slot {
            Some(slot) => (has_remote_watch || !self.executes(session, slot)).then_some(Target::Slot(slot)),
            None => (!self.engine.role.view().is_leader()).then_some(Target::Shard(self.routes().own)),
        })
    }

    /// Returns the first of the slots. Fails with CROSSSLOT if the slots are not all equal, and either the client is a cluster client or
    /// different slots may belong to different shards.
    pub(super) fn common_slot(
        &self,
        session: &Session,
        mut slots: impl Iterator<Item = Slot>,
    ) -> Result<Option<Slot>> {
        let first = slots.next();
        let needs_one_slot = self.routes().is_split || session.routing.is_cluster_client;
        if needs_one_slot && slots.any(|slot| Some(slot) != first) {
            Err(Error::CROSS_SLOT)
        } else {
            Ok(first)
        }
    }

    /// For a request without keys, returns the slot by which the request is routed, if there is one.
    fn implied_slot(&self, session: &Session, command: &Command, words: &[&[u8]]) -> Option<Slot> {
        match command.name {
            _ if self.scans_slots(session, command, words) => {
                Some(SlotCursor::from(parse_cursor(words[1]).ok()?).slot)
            }
            "cluster|countkeysinslot" | "cluster|getkeysinslot" if !session.routing.is_cluster_client => {
                Slot::new(wire::resp::integer(words[2])?.try_into().ok()?)
            }
            _ if matches!(command.handler, Handler::Script(_)) => self.slot_without_keys(session),
            _ => None,
        }
    }

    /// Returns a slot by which to route a script or transaction that declares no keys. Such a request may use any key, so if another shard
    /// owns all slots, the request must run there.
    fn slot_without_keys(&self, session: &Session) -> Option<Slot> {
        (self.spans_shards(session) && !self.routes().is_split).then(Slot::default)
    }

    /// Whether a request must be placed: its session is routed, or it continues a SCAN that began before the other shards were removed.
    #[inline]
    pub(crate) fn applies_to(&self, session: &Session, command: &Command, words: &[&[u8]]) -> bool {
        self.engine.cluster.routes.is_some()
            && (self.is_routed(session) || self.scans_slots(session, command, words))
    }

    /// Whether a request is a SCAN of the whole cluster.
    pub(super) fn scans_slots(&self, session: &Session, command: &Command, words: &[&[u8]]) -> bool {
        command.name == "scan"
            && session.exec.multi.is_none()
            && !session.routing.is_cluster_client
            && (session.routing.entry_node.is_some()
                || self.spans_shards(session)
                || parse_cursor(words[1]).is_ok_and(SlotCursor::is_marked))
    }

    /// Whether this node, as the leader of its shard, executes the session's requests on a slot.
    pub(super) fn executes(&self, session: &Session, slot: Slot) -> bool {
        self.engine.role.view().is_leader()
            && self.engine.slots().serves(slot)
            && !session.routing.declined.contains(&slot)
    }

    /// Whether a follower answers a request from its own data.
    fn reads_here(&self, session: &Session, command: &Command, words: &[&[u8]], slot: Slot) -> bool {
        session.preferences.accepts_stale_reads
            && session.exec.multi.is_none()
            && session.routing.watch == WatchState::None
            && self.engine.slots().serves(slot)
            && classify(command, words, self.preferences(session)).0 == Need::RecentData
    }

    /// Returns the shard that should receive the requests on a slot. While the slot is moving to or from this node's shard, the result is
    /// this node's shard, whose leader delays the requests until the slot has moved.
    pub(crate) fn owner(&self, slot: Slot) -> ShardId {
        match self.engine.slots().slot_state(slot) {
            SlotState::Served | SlotState::Changing => self.routes().own,
            SlotState::Elsewhere => {
                self.engine.slots().shard_of(slot).unwrap_or(self.routes().topology.owner(slot))
            }
        }
    }

    pub(super) fn shard_of(&self, target: Target) -> ShardId {
        match target {
            Target::Slot(slot) => self.owner(slot),
            Target::Shard(shard) => shard,
            Target::Coordinator => self.routes().coordinator,
        }
    }

    /// Whether a request must wait on the leader because it needs a slot that is moving to or from this shard, or data that are in
    /// doubt after a recovery.
    pub(super) fn awaits_slot(&self, session: &Session, command: &Command, words: &[&[u8]]) -> bool {
        let must_wait = |command: &Command, words: &[&[u8]]| {
            slots_of(session, command, words)
                .chain(self.implied_slot(session, command, words))
                .any(|slot| self.engine.slots().slot_state(slot) == SlotState::Changing)
                || (Combination::of(command) == Some(Combination::Flush)
                    && self.engine.slots().has_arriving_slots())
                || (self.engine.slots().is_in_doubt() && may_write_without_key(command, words))
        };
        let mut result = must_wait(command, words);
        if let Some(multi) = session.exec.multi.as_ref().filter(|_| command.name == "exec") {
            request::for_each(&multi.queued.requests, |queued| {
                result |= must_wait(queued.command, queued.words)
            });
        }
        result
    }

    pub(super) fn update_needs_placement(&self, session: &mut Session) {
        let routing = &session.routing;
        session.routing.needs_placement = self.is_routed(session)
            && (!self.engine.role.view().is_leader()
                || routing.follows_cluster_nodes
                || !routing.declined.is_empty());
    }

    pub(super) fn preferences(&self, session: &Session) -> Preferences {
        let has_data = || !self.engine.role.view().lacks_data;
        let accepts_stale_reads = session.preferences.accepts_stale_reads && has_data();
        Preferences { accepts_stale_reads, ..session.preferences }
    }
}

/// Returns the slots of a request's keys. For a cluster client, the slots of the request's shard channels are included too.
pub(super) fn slots_of<'r>(
    session: &Session,
    command: &Command,
    words: &'r [&'r [u8]],
) -> impl Iterator<Item = Slot> + use<'r> {
    let has_channels = session.routing.is_cluster_client && command.name != "sunsubscribe";
    command.keys_of(words).chain(command.shard_channels_of(words).filter(move |_| has_channels)).map(Slot::of)
}

fn watched_slot(session: &Session) -> Option<Slot> {
    match session.routing.watch {
        WatchState::Remote { slot, .. } => Some(slot),
        WatchState::None | WatchState::Broken => session.exec.watched.first().map(|(_, key)| Slot::of(key)),
    }
}

fn concerns_all_keys(command: &Command) -> bool {
    command.name == "scan"
        || Combination::of(command).is_some_and(|combination| combination != Combination::Minimum)
}

/// Fails if a request in a forwarded transaction would change the state of the connection. The change would apply only to the pipe to one
/// shard, and not to the client's own connection.
pub(super) fn check_forwardable(request: &Request<'_>) -> Result {
    let preferences = Preferences { accepts_stale_reads: false, is_sentinel_client: false };
    match classify(request.command, request.words, preferences).1 {
        Change::Setting | Change::Tracking | Change::Uncountable => Err(not_in_transaction(request.command)),
        _ => Ok(()),
    }
}

fn not_in_transaction(command: &Command) -> Error {
    format!("ERR with several shards, '{}' is not allowed inside a transaction", command.name).into()
}

/// Whether a request can change users, functions, or keys that it does not name.
fn may_write_without_key(command: &Command, words: &[&[u8]]) -> bool {
    matches!(command.handler, Handler::Script(_))
        || (command.has(WRITE) && command.keys_of(words).next().is_none())
        || (is_for_coordinator(command, words) && !command.name.starts_with("sharding"))
}
