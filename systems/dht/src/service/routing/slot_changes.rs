//! Keeps a core's `Routes`, its record of the shards and their leaders, up to date. Also handles the requests, blocked commands and
//! subscriptions whose slots move to another shard.

use super::placement::slots_of;
use super::{Gateway, Relays};
use crate::clients::relay::Target;
use crate::clients::session::Session;
use crate::cluster::gathering::digest;
use crate::cluster::routes::Routes;
use crate::execution::ownership::SlotState;
use crate::message::DhtContext;
use crate::shard_map::topology::Topology;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::keyspace::waiters::Waiter;
use machine::ConnId;
use state::Slot;
use std::sync::Arc;
use wire::resp::{integer, write_request};

#[derive(Debug, Default)]
pub(super) struct SlotChanges {
    /// The number of times that this core has received a new `Topology` (all shards) or `View` (this shard's members).
    updates: u64,
    /// The engine's `ownership_version` at the time when the shard channel subscriptions were last checked for moved slots.
    checked_version: u64,
    /// The cached digest of the slots that this shard serves, preceded by the `ownership_version` for which it was computed.
    digest: Option<(u64, i64)>,
}

impl Gateway<'_> {
    pub(crate) fn update_routes(&mut self, topology: Arc<Topology>, cx: &mut impl DhtContext) {
        let old = self.engine.cluster.routes.take();
        let view = self.engine.role.view();
        let own_disk = view.member(view.node).map_or(0, |member| member.disk);
        let new =
            &*self.engine.cluster.routes.insert(Routes::new(topology, own_disk, old.as_ref(), cx.now()));
        self.state.slot_changes.updates += 1;
        if !new.is_sole_owner() && old.as_ref().is_none_or(Routes::is_sole_owner) {
            // Other shards may own keys from here on. A client that uses CLIENT TRACKING would miss the invalidations of those keys, unless
            // it is a cluster client. Disconnect the client, so that it clears its cache.
            let is_stale = |session: &Session| session.tracking.is_on() && !session.routing.is_cluster_client;
            self.clients.close_matching(is_stale, cx);
        }
        let Some(old) = old.filter(|old| old.topology.states != new.topology.states) else { return };
        // End each pipe that holds a blocked command and comes from a node that has become unreachable. That command would otherwise pop an
        // element that no client receives.
        let is_lost = |disk| !new.is_reachable(disk) && old.is_reachable(disk);
        self.clients.dismiss_pipes_if(
            |session| session.waiter().is_some() && session.routing.entry_node.is_some_and(is_lost),
            cx,
        );
        for conn in self.clients.find(|session| session.routing.relay.is_some()) {
            self.state.access.schedule_retry(conn, cx.now(), cx);
        }
    }

    /// Must be called before the requests of an event are read. If the routes have changed, the session waits for the replies to its
    /// forwarded requests, because a new request could overtake them on another route.
    #[inline]
    pub(super) fn check_routes(&mut self, session: &mut Session) {
        if self.engine.cluster.routes.is_some() {
            let version = self.state.slot_changes.updates + self.engine.slots().ownership_version();
            let has_changed = core::mem::replace(&mut session.routing.version, version) != version;
            session.held.at_barrier |= has_changed && session.routing.has_forwarded_requests();
            self.state.needs_routing |= self.engine.slots().has_changing_slots();
            self.placement().update_needs_placement(session);
        }
    }

    pub(super) fn served_digest(&mut self) -> i64 {
        let version = self.engine.slots().ownership_version();
        self.state.slot_changes.digest.take_if(|(known, _)| *known != version);
        let compute = || (version, digest(Slot::all().filter(|slot| self.engine.slots().serves(*slot))));
        self.state.slot_changes.digest.get_or_insert_with(compute).1
    }

    /// Unsubscribes cluster clients from the shard channels whose slots have moved to another shard.
    #[inline]
    pub(super) fn end_moved_subscriptions(&mut self, cx: &mut impl DhtContext) {
        let version = self.engine.slots().ownership_version();
        if core::mem::replace(&mut self.state.slot_changes.checked_version, version) != version {
            let has_left =
                |name: &[u8]| self.engine.slots().slot_state(Slot::of(name)) == SlotState::Elsewhere;
            self.clients.end_shard_subscriptions(has_left, cx);
        }
    }
}

impl Relays<'_> {
    /// Continues a blocked command at the new owner of its slot, with the rest of its timeout.
    pub(crate) fn on_displaced(&mut self, conn: ConnId, waiter: &Waiter, cx: &mut impl DhtContext) {
        let Some(mut session) = self.clients.take(conn) else { return };
        let remaining = session.wait_deadline().map(|deadline| deadline.since(cx.now()));
        self.clients.end_wait(&mut session, false, cx);
        request::for_each(&waiter.request, |request| {
            let mut words = request.words.to_vec();
            let timeout = remaining.and_then(|remaining| timeout_word(request, waiter, remaining));
            timeout.iter().for_each(|(index, text)| words[*index] = text.as_bytes());
            let target = Target::Slot(Slot::of(words[waiter.condition.keys.start]));
            let reply_to = session.reserve_reply_as(request.reply_to.format);
            let slots = slots_of(&session, request.command, &words);
            let slot = self.placement().common_slot(&session, slots);
            let checked = slot.and_then(|_| self.check_redirect(&session, target, cx.now()));
            if checked.is_err() {
                self.clients.complete_reply(&mut session, reply_to, |_| checked);
            } else if session.routing.entry_node.is_some() {
                let mut continuation = Vec::new();
                write_request(&mut continuation, &words);
                self.decline(&mut session, reply_to, target, &continuation);
            } else {
                self.send_request(&mut session, &Request { words: &words, reply_to, ..*request }, target, cx);
            }
        });
        self.clients.release(session, cx);
    }
}

/// Returns the index of a blocking command's timeout argument, and `timeout` formatted as a replacement for that argument.
fn timeout_word(request: &Request<'_>, waiter: &Waiter, timeout: Duration) -> Option<(usize, String)> {
    // Round up, because a timeout of 0 means that the command waits forever.
    let millis = timeout.as_millis() + 1;
    let seconds = format!("{}.{:03}", millis / 1000, millis % 1000);
    match request.command.name {
        "xread" | "xreadgroup" => {
            let mut options = request.words[..waiter.condition.keys.start].windows(2);
            let index = options
                .rposition(|pair| pair[0].eq_ignore_ascii_case(b"BLOCK") && integer(pair[1]).is_some())?;
            Some((index + 1, millis.to_string()))
        }
        "blmpop" | "bzmpop" => Some((1, seconds)),
        _ => Some((request.words.len() - 1, seconds)),
    }
}
