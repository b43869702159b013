//! Decides where a request goes when this core does not hold the leader's lease: it is executed here, forwarded through the client's
//! [pipe](super::pipes), left in the input to be [retried later](super::access), or refused.
//!
//! A client's requests are in progress either here or on the leader, but never in both places, so its replies keep their order.

use super::placement::Place;
use super::{Gateway, SLOT_IS_MOVING};
use crate::clients::Port;
use crate::clients::pipe::{Origin, Phase};
use crate::clients::relay::{Target, WatchState};
use crate::clients::session::Session;
use crate::message::DhtContext;
use crate::service::submission::refuse;
use crate::service::{settings, transactions};
use dht_data::commands::needs::{Change, Need, classify, is_login};
use dht_data::commands::row::Command;
use dht_data::commands::table;
use dht_data::protocol::errors::Error;
use machine::{ConnId, Input};

const JOINING: Error =
    Error::new("CLUSTERDOWN this node is still joining the cluster, and has not executed the command");
const NO_MAJORITY: Error = Error::new(
    "CLUSTERDOWN this node cannot reach a majority of the cluster, and has not executed the command",
);
const TOO_STALE: Error = Error::new(
    "CLUSTERDOWN this node's data may be too stale for a READONLY client, and it has not executed the command",
);
const NO_PIPE: Error =
    Error::new("CLUSTERDOWN this node cannot connect to the leader, and has not executed the command");
const LISTENS_TO_EVENTS: Error = Error::new(
    "ERR this connection has subscribed to Sentinel's events on a follower: use another connection for this command",
);
const WRONG_NODE: Error = Error::new(
    "ERR this command concerns one node, but the connection has state on the leader: use another connection for it",
);
const WATCHES_ELSEWHERE: Error =
    Error::new("ERR with several shards, this command is not allowed between WATCH and EXEC");
const SHARD_IS_IN_DOUBT: Error = Error::new(
    "TRYAGAIN this shard was recovered and waits for other shards to confirm its slots, so it has not executed the command",
);

#[derive(Debug)]
enum Route {
    Here,
    Forward(ConnId),
    /// The session has been blocked, and the request is routed again later.
    Postponed,
    Refuse(Error),
}

impl Gateway<'_> {
    /// Routes the request in the first `length` bytes of the input. Returns false if the caller must execute it.
    pub(crate) fn divert(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
        input: &mut Input<'_>,
        length: usize,
        cx: &mut impl DhtContext,
    ) -> bool {
        if session.routing.entry_node.is_some() && !self.engine.role.view().is_leader() {
            session.dismiss_pipe();
            return true;
        }
        let resolved = command
            .filter(|_| !session.must_authenticate())
            .and_then(|command| table::resolve(command, words).ok());
        let (need, change) = match resolved {
            Some(command) if settings::configures_shard(command, words) => (Need::Lease, Change::None),
            Some(command) => classify(command, words, self.placement().preferences(session)),
            None => (Need::Nothing, Change::None),
        };
        let route = match resolved.filter(|_| self.placement().is_routed(session)) {
            // The Sentinel port forwards only SENTINEL FAILOVER, and needs the cluster's users only for a login.
            _ if session.port == Port::Sentinel
                && !command.is_some_and(|command| is_login(command, words)) =>
            {
                let is_failover = resolved.is_some_and(|command| command.name == "sentinel|failover");
                self.route(session, if is_failover { need } else { Need::NoPipe }, Change::None, cx)
            }
            _ if self.needs_missing_users(command, words) => self.await_cluster_users(session, command, cx),
            Some(command) => self.route_among_shards(session, command, words, (need, change), cx),
            None => self.route(session, need, change, cx),
        };
        match route {
            Route::Here => {
                let must_be_current = command.is_some_and(|command| is_login(command, words))
                    || resolved.is_some_and(|command| command.name == "config|get");
                return must_be_current && self.await_recent_changes(session, cx);
            }
            Route::Forward(link) => {
                (session.last_command, session.held.unserved_since) = (command, None);
                self.pipes().forward(session, link, change, input, length, cx);
            }
            Route::Postponed => {}
            // If MULTI were refused, the commands after it would run individually. So MULTI is executed on this node, which then refuses
            // the commands of the transaction.
            Route::Refuse(_) if change == Change::Multi => {
                self.clients.remove_pipe(session, cx);
                return false;
            }
            Route::Refuse(error) => {
                input.consume(length);
                session.last_command = command;
                session.begin_request();
                transactions::reject(session, error, self.clients, self.engine);
                session.end_request();
            }
        }
        true
    }

    /// Like [`divert`](Self::divert), for malformed input. The protocol error must be sent after the replies to all forwarded requests.
    pub(crate) fn divert_fault(&mut self, session: &mut Session, cx: &mut impl DhtContext) -> bool {
        !matches!(self.route(session, Need::NoPipe, Change::None, cx), Route::Here)
    }

    /// Like [`route`](Self::route), for a session whose requests are [assigned to shards](super::placement) when they are dispatched.
    ///
    /// For such a session, a follower queues the commands between MULTI and EXEC locally, and uses the pipe to its own leader only for
    /// requests without keys. However, once the leader holds state for the client, such as a subscription, all requests use that pipe, and
    /// the leader decides which shard executes them.
    fn route_among_shards(
        &mut self,
        session: &mut Session,
        command: &Command,
        words: &[&[u8]],
        (need, change): (Need, Change),
        cx: &mut impl DhtContext,
    ) -> Route {
        if need == Need::NoPipe || session.pipe.as_ref().is_some_and(|pipe| pipe.has_state()) {
            return self.route(session, need, change, cx);
        }
        if self.engine.role.view().is_leader() {
            if !self.placement().awaits_slot(session, command, words) {
                return self.route(session, need, change, cx);
            }
            // A slot that is moving to this shard becomes available only when the source shard releases it, so do not wait if the source is
            // down.
            if let Some(source) = self.engine.slots().source_of_arriving_slots()
                && let Err(error) = self.relays().check_shard(source, cx.now())
            {
                return self.refuse_after_pipe(session, error, cx);
            }
            // A recovered shard needs answers from other shards, so do not wait if one of them is down.
            if self.engine.slots().is_in_doubt() && self.relays().is_any_shard_down(cx.now()) {
                return self.refuse_after_pipe(session, SHARD_IS_IN_DOUBT, cx);
            }
            let waited = session.held.unserved_since.map(|since| cx.now().since(since)).unwrap_or_default();
            let waits = waited < self.node.forwarding_patience()
                && self.state.access.wait(session, self.engine.role.view(), self.node, cx);
            let error = if self.engine.slots().is_in_doubt() { SHARD_IS_IN_DOUBT } else { SLOT_IS_MOVING };
            return if waits { Route::Postponed } else { self.refuse_after_pipe(session, error, cx) };
        }
        // While this shard still owns all slots, a client that is not a cluster client is routed as if there were no other shards.
        let has_transaction = session.exec.multi.is_some() || session.routing.watch != WatchState::None;
        if self.placement().routes().is_sole_owner() && !session.routing.is_cluster_client && !has_transaction
        {
            return self.route(session, need, change, cx);
        }
        let is_in_multi = session.exec.multi.is_some() || change == Change::Multi;
        match self.placement().place(session, command, words) {
            Ok(Place::Here) if !is_in_multi && change != Change::Unwatch => {
                if session.routing.watch != WatchState::None
                    && matches!(change, Change::Tracking | Change::Uncountable)
                {
                    return self.refuse_after_pipe(session, WATCHES_ELSEWHERE, cx);
                }
                self.route(session, need, change, cx)
            }
            // During an election, there is no address to which the client could be redirected.
            Ok(Place::Elsewhere(Target::Slot(slot)))
                if session.routing.is_cluster_client
                    && self.placement().owner(slot) == self.placement().routes().own
                    && self.placement().routes().leader(self.placement().routes().own).is_none()
                    && self.state.access.wait(session, self.engine.role.view(), self.node, cx) =>
            {
                Route::Postponed
            }
            _ => self.route(session, Need::Nothing, Change::None, cx),
        }
    }

    /// Refuses a request once the session's pipe has delivered all earlier replies.
    fn refuse_after_pipe(&mut self, session: &mut Session, error: Error, cx: &mut impl DhtContext) -> Route {
        self.route_by_pipe(session, Need::Nothing, Change::None, cx).unwrap_or(Route::Refuse(error))
    }

    fn route(
        &mut self,
        session: &mut Session,
        need: Need,
        change: Change,
        cx: &mut impl DhtContext,
    ) -> Route {
        let is_leader = self.engine.role.view().is_leader();
        let unused = session.pipe.as_ref().filter(|pipe| pipe.is_unused());
        if unused.is_some_and(|pipe| is_leader || !self.pipes().is_current(pipe)) {
            self.clients.remove_pipe(session, cx);
        }
        if let Some(route) = self.route_by_pipe(session, need, change, cx) {
            return route;
        }
        let state = self.engine.role.replicated_mut().expect("only a replicated node routes requests");
        let may_execute = match need {
            Need::Nothing | Need::AnyNode | Need::Events | Need::NoPipe => return Route::Here,
            Need::RecentData => state.may_lead(cx.now()) || state.may_read_stale(cx.now()),
            Need::Leader => is_leader,
            Need::Lease => state.may_lead(cx.now()),
        };
        if may_execute {
            session.held.unserved_since = None;
            return Route::Here;
        }
        if !is_leader && session.exec.multi.is_some() {
            return Route::Refuse(self.obstacle(need));
        }
        if !is_leader && need != Need::RecentData {
            // A Sentinel event from this node could be written into the middle of a reply that is being relayed from the leader.
            if session.is_subscribed() {
                return Route::Refuse(LISTENS_TO_EVENTS);
            }
            self.pipes().open(session, cx);
        }
        self.wait_or_refuse(session, need, cx)
    }

    /// Returns a route if the request must use the session's existing pipe, or must wait for that pipe. Otherwise returns `None`.
    fn route_by_pipe(
        &mut self,
        session: &mut Session,
        need: Need,
        change: Change,
        cx: &mut impl DhtContext,
    ) -> Option<Route> {
        let has_local_requests = session.is_pipelining();
        let pipe = session.pipe.as_mut()?;
        let is_for_leader = match need {
            Need::NoPipe => false,
            Need::Nothing => pipe.takes_all_requests(),
            Need::Events | Need::RecentData => pipe.has_state(),
            Need::AnyNode => !pipe.is_unused(),
            Need::Leader | Need::Lease => true,
        };
        if is_for_leader {
            if has_local_requests {
                session.held.at_barrier = true;
                return Some(Route::Postponed);
            }
            if let Some(link) = self.pipes().ready_link(pipe, cx) {
                return Some(Route::Forward(link));
            }
            if pipe.phase() == Some(Phase::Opening) && pipe.is_unused() {
                return Some(self.wait_or_refuse(session, need, cx));
            }
        } else if !pipe.is_busy() {
            pipe.has_new_settings |= change == Change::Setting;
            if matches!(need, Need::NoPipe | Need::Events) {
                self.clients.remove_pipe(session, cx);
            }
            return None;
        } else if pipe.is_opaque() {
            self.pipes().request_end(pipe, cx);
        }
        // The next event on the pipe's connection wakes the session.
        session.held.for_access = true;
        Some(Route::Postponed)
    }

    fn await_cluster_users(
        &mut self,
        session: &mut Session,
        command: Option<&Command>,
        cx: &mut impl DhtContext,
    ) -> Route {
        match command.map(|command| command.name) {
            _ if self.state.access.wait(session, self.engine.role.view(), self.node, cx) => Route::Postponed,
            // Allow the login. It is checked again when the cluster's users arrive. Until then, the client can use only the commands that
            // `needs_missing_users` exempts.
            Some("auth" | "hello") => Route::Here,
            _ => Route::Refuse(JOINING),
        }
    }

    fn wait_or_refuse(&mut self, session: &mut Session, need: Need, cx: &mut impl DhtContext) -> Route {
        if self.state.access.wait(session, self.engine.role.view(), self.node, cx) {
            return Route::Postponed;
        }
        // Remove a pipe that the leader has not accepted in time, so that the next request opens a new pipe. A recent pipe is kept, because
        // it may still open.
        if let Some(pipe) = &session.pipe
            && pipe.phase() == Some(Phase::Opening)
            && pipe.is_unused()
            && cx.now().since(pipe.unlinked_at) >= self.node.patience()
        {
            self.clients.remove_pipe(session, cx);
        }
        Route::Refuse(self.obstacle(need))
    }

    /// Explains why a request cannot be served.
    fn obstacle(&self, need: Need) -> Error {
        let view = self.engine.role.view();
        match view.leader {
            Some(_) if view.is_leader() => NO_MAJORITY,
            Some(leader) if need != Need::RecentData && view.member(leader).is_some() => NO_PIPE,
            _ if view.lacks_data => JOINING,
            _ if need == Need::RecentData => TOO_STALE,
            _ => NO_MAJORITY,
        }
    }

    /// Handles the server commands that change how a replicated node routes a client's requests, and refuses those that must not arrive
    /// through a pipe. Returns whether the reply has been written.
    pub(crate) fn execute_routing_command(&mut self, session: &mut Session, command: &Command) -> bool {
        session.preferences.is_sentinel_client |= command.name.starts_with("sentinel");
        match command.name {
            "readonly" | "readwrite" => {
                session.preferences.accepts_stale_reads = command.name == "readonly";
                self.clients.reply(session, |reply| reply.ok());
            }
            // The command has arrived through a pipe, but the client intends it for the follower that it is connected to.
            "shutdown" | "sync" | "psync" | "replication|recover"
                if session.peer.origin != Origin::Direct =>
            {
                refuse(session, WRONG_NODE, self.clients, self.engine)
            }
            _ => return false,
        }
        true
    }

    /// Whether a request must wait until this node has the users of the cluster, which may be stricter than the configured ones. A few
    /// commands are exempt, so that an operator can inspect and recover a node that cannot get the users.
    fn needs_missing_users(&self, command: Option<&'static Command>, words: &[&[u8]]) -> bool {
        let is_exempt = |command: &Command| {
            matches!(
                command.name,
                "ping" | "quit" | "replication|status" | "replication|recover" | "sharding|status"
            )
        };
        self.engine.role.replicated().is_some_and(|state| state.lacks_users())
            && !command.is_some_and(|command| table::resolve(command, words).is_ok_and(is_exempt))
    }
}
