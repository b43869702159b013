//! This core's side of [REPLICAOF](crate::replicaof): it refuses the commands that are forbidden while the node follows a Redis primary,
//! and yields the batches of changes that arrive from the primary.

use crate::config::Config;
use crate::config::replication::Replication;
use crate::execution::outbox::{Outbox, ReplicaOfEvent, Shipment};
use crate::execution::raft_state::Replicated;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::Transaction;
use crate::log::SEQUENCER;
use crate::log::recovery::Summary;
use crate::membership::member_list::FOUNDER;
use crate::message::{DhtContext, LogState};
use crate::replicaof::batch::Batch;
use crate::replicaof::{Answer, Node, Order, Receiver};
use crate::stats::replicaof::ReplicaOfStatus;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request;
use dht_data::commands::row::{Command, Flags, Handler, READONLY, WRITE};
use dht_data::commands::server_command::RoleChange;
use dht_data::config::replica_of::Primary;
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::upstream::Upstream;
use dht_data::protocol::errors::{Error, Result, StorageError};
use dht_data::protocol::reply::{Reply, ReplyTo};
use machine::{ConnId, CoreId, Instant};

const READ_ONLY: Error = Error::new("READONLY You can't write against a read only replica.");
const LOADING: Error = Error::new("LOADING Redis is loading the dataset in memory");
const NOT_A_NEW_CLUSTER: Error = Error::new(
    "ERR it applies only when a node creates a cluster from a new data directory; remove it from the configuration, and use the \
     command REPLICAOF if the cluster's data should be replaced",
);

#[derive(Debug, Default)]
pub(crate) struct Following {
    /// Commands with any of these flags are refused.
    refused: Flags,
    /// Set from start-up if the configuration specifies a primary. It is cleared once the node has either stored that primary with its data
    /// or decided to ignore the setting.
    is_starting: bool,
    /// Set on a replicated node whose data directory has been used before. Such a node ignores the primary in its configuration.
    has_history: bool,
    must_unblock_clients: bool,
    /// This field and those below it are used only on core 0. The receiver handles the connection to the primary, and is created when
    /// it is first needed.
    pub(super) receiver: Option<Box<Receiver>>,
    configured: Option<Primary>,
    pub(super) applied: Option<Box<Batch>>,
    last_turn_at: Instant,
}

impl Following {
    /// Fails if a command with these flags must be refused.
    #[inline]
    pub(super) fn check(&self, flags: Flags) -> Result {
        match self.refused & flags {
            0 => Ok(()),
            _ => Err(self.refusal()),
        }
    }

    #[cold]
    fn refusal(&self) -> Error {
        if self.refused & READONLY == 0 { READ_ONLY } else { LOADING }
    }

    pub(super) fn refused(&self) -> Flags {
        self.refused
    }

    /// Records the primary that the configuration specifies. This method must be called before the recovery.
    pub(crate) fn configure_primary(&mut self, primary: Option<&Primary>) {
        self.is_starting = primary.is_some();
        self.configured = primary.cloned();
    }

    /// Must be called after the recovery.
    pub(super) fn note_history(&mut self, replication: Option<&Replication>, recovered: &Summary) {
        self.has_history =
            replication.is_some_and(|config| !config.has_converted_data && !recovered.is_first_start());
        self.is_starting &= !self.has_history;
    }

    #[inline]
    pub(crate) fn follows_primary(&self) -> bool {
        self.refused != 0
    }

    pub(super) fn update_refusals(&mut self, upstream: &Upstream, core: CoreId) {
        let follows = upstream.primary.is_some() || (self.is_starting && !upstream.is_set_by_command);
        self.must_unblock_clients |= follows && self.refused == 0;
        self.refused = if follows { WRITE } else { 0 } | if upstream.is_loading() { READONLY } else { 0 };
        if core == SEQUENCER && (follows || self.configured.is_some()) {
            self.receiver.get_or_insert_default();
        }
    }

    /// Returns whether this node has begun to follow a primary since the previous call. If so, the caller must unblock the blocked clients.
    pub(crate) fn take_must_unblock_clients(&mut self) -> bool {
        core::mem::take(&mut self.must_unblock_clients)
    }

    /// Fails if the node must refuse a command because it follows a primary. This check runs when the request is read. The node's role may
    /// change afterwards, so data commands are checked again when they are executed.
    #[inline]
    pub(crate) fn check_replica_allows(&self, command: &Command) -> Result {
        if !self.follows_primary() {
            return Ok(());
        }
        let needs_data =
            matches!(command.handler, Handler::Script(_)) || matches!(command.name, "ping" | "sync");
        self.check(command.flags | if needs_data { READONLY } else { 0 })
    }

    /// Decides whether a transaction may write while this node follows a Redis primary. The node then refuses changes to the data, but
    /// allows changes to the ACL users.
    #[cold]
    pub(super) fn admit(&self, transaction: &mut Transaction, log_state: LogState) {
        let mut is_refused = false;
        request::for_each(&transaction.requests, |request| {
            is_refused |= self.check_replica_allows(request.command).is_err()
        });
        if is_refused {
            transaction.flags |= WRITE;
        }
        transaction.admission.log = match log_state {
            _ if is_refused || transaction.has_scripts() => self.check(WRITE).err(),
            LogState::Refusing(error) => Some(error.into()),
            LogState::Open | LogState::Behind | LogState::Congested => None,
        };
    }

    /// Sends a client's REPLICAOF to core 0.
    pub(crate) fn change_role(
        change: RoleChange,
        reply_to: ReplyTo,
        is_from_sentinel: bool,
        outbox: &mut Outbox,
    ) {
        let order = Order { change, client: Some((outbox.own_core(), reply_to)), is_from_sentinel };
        outbox.ship(SEQUENCER, Shipment::ReplicaOf(ReplicaOfEvent::Order(Box::new(order))));
    }

    /// Returns whether the refusals must be [updated](Self::update_refusals).
    pub(super) fn on_event(&mut self, event: ReplicaOfEvent, cx: &mut impl DhtContext) -> bool {
        let changes_refusals = matches!(event, ReplicaOfEvent::Started);
        match event {
            ReplicaOfEvent::Order(order) => self.receiver.get_or_insert_default().add_order(*order),
            ReplicaOfEvent::Applied(batch) => self.applied = Some(batch),
            ReplicaOfEvent::Started => self.is_starting = false,
        }
        // The receiver may already have run in this turn, so force another turn in which it sees this event.
        cx.set_timer(Timer::PrimaryBatch.id(), Duration::ZERO);
        changes_refusals
    }

    /// Returns the receiver if `conn` is the receiver's connection to the primary.
    pub(crate) fn receiver_of(&mut self, conn: ConnId) -> Option<&mut Receiver> {
        self.receiver.as_deref_mut().filter(|receiver| receiver.owns(conn))
    }

    pub(crate) fn is_applying_primary_batch(&self) -> bool {
        self.receiver.as_ref().is_some_and(|receiver| receiver.is_applying)
    }

    /// Lets the receiver work, and returns the next batch to apply. The batch that was applied last is durable once `log_batch` is.
    pub(super) fn advance(
        &mut self,
        node: &Node<'_>,
        log_batch: u64,
        log_state: LogState,
        raft: Option<&mut Replicated>,
        is_running: bool,
        cx: &mut impl DhtContext,
    ) -> Option<Box<Batch>> {
        self.last_turn_at = cx.now();
        self.order_configured_primary(node.upstream, raft.as_deref());
        let receiver = self.receiver.as_mut()?;
        self.applied.take().into_iter().for_each(|batch| receiver.on_applied(*batch, log_batch, node, cx));
        match log_state {
            _ if !is_running => receiver.suspend(&"ERR the server is shutting down".into(), cx),
            LogState::Refusing(error) => receiver.suspend(&error.into(), cx),
            _ if raft.as_ref().is_some_and(|raft| !raft.is_leading()) => {
                receiver.suspend(&StorageError::NotLeader.into(), cx)
            }
            // On a replicated node, a batch is applied only while this core holds the leader's lease. The lease proves that all cores have
            // applied the entries of earlier leaders.
            state => {
                if receiver.advance(node, cx)
                    && state == LogState::Open
                    && raft.is_none_or(|replicated| replicated.may_lead(cx.now()))
                {
                    return Some(receiver.take_batch(node.journal.term));
                }
            }
        }
        None
    }

    /// As soon as the shard's leader is known, decides whether to follow the primary that the configuration specifies. A replicated node
    /// does so only if it has just created its cluster from a new data directory, and is the first leader. In every other case, the cluster
    /// may have acknowledged writes, which the primary's data would replace.
    fn order_configured_primary(&mut self, upstream: &Upstream, raft: Option<&Replicated>) {
        let Some(receiver) = &mut self.receiver else { return };
        let view = raft.map(|replicated| &replicated.view);
        let has_other_leader = view.is_some_and(|view| view.leader.is_some() && !view.is_leader());
        let is_decided = has_other_leader || raft.is_none_or(Replicated::is_leading);
        let Some(primary) = self.configured.take_if(|_| is_decided) else { return };
        let has_joined = has_other_leader || view.is_some_and(|view| view.node != FOUNDER);
        let status = if upstream.primary.as_ref() == Some(&primary) {
            Ok("OK")
        } else if has_joined || self.has_history {
            Err(NOT_A_NEW_CLUSTER)
        } else if upstream.is_set_by_command {
            Err("a REPLICAOF command has overridden it; remove it from the configuration".into())
        } else {
            let change = RoleChange::Follow(primary);
            return receiver.add_order(Order { change, client: None, is_from_sentinel: false });
        };
        receiver.answers.push_back(Answer { client: None, status, after: 0 });
    }

    /// Sends the answers to REPLICAOF whose changes are durable. With a `failure`, all waiting answers become that error.
    pub(super) fn send_answers(
        &mut self,
        failure: Option<StorageError>,
        journal: &Journal,
        config: &Config,
        outbox: &mut Outbox,
    ) {
        let Some(receiver) = &mut self.receiver else { return };
        if let Some(error) = failure {
            receiver
                .answers
                .iter_mut()
                .for_each(|answer| (answer.status, answer.after) = (Err(error.into()), 0));
        }
        while let Some(answer) = receiver.answers.pop_front_if(|answer| journal.is_synced(answer.after)) {
            if let Some((home, to)) = answer.client {
                let header = Header { to, kind: Kind::Reply, is_write: false };
                let _ = replies::write(header, outbox.replies(home), |into| {
                    Reply::write(into, to.format, |reply| {
                        answer.status.map(|status| reply.resp().simple(status))
                    })
                });
                continue;
            }
            if let (Err(why), Some(warn)) = (answer.status, config.hooks.warn) {
                warn(&format!("the setting replicaof is ignored: {}", why.text().trim_start_matches("ERR ")));
            }
            outbox.ship_to_all(|| Shipment::ReplicaOf(ReplicaOfEvent::Started));
        }
    }

    pub(super) fn status(&self, upstream: &Upstream, journal: &Journal) -> ReplicaOfStatus {
        let status = self.receiver.as_ref().map(|receiver| receiver.status(upstream, self.last_turn_at));
        ReplicaOfStatus { is_receiver: !journal.is_following, ..status.unwrap_or_default() }
    }
}
