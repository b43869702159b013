//! This core's side of [REPLICAOF](crate::replicaof): it refuses the commands that are forbidden while the node follows a Redis primary,
//! and applies the batches of changes that arrive from the primary.

use super::Engine;
use crate::execution::outbox::{ReplicaOfEvent, Shipment};
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::{Purpose, Transaction};
use crate::log::SEQUENCER;
use crate::membership::member_list::FOUNDER;
use crate::message::{DhtContext, LogState};
use crate::node_config::replication::Replication;
use crate::replicaof::batch::{Batch, Outcome};
use crate::replicaof::{Answer, Node, Order, Receiver};
use crate::stats::replicaof::ReplicaOfStatus;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request;
use dht_data::commands::row::{Command, Flags, Handler, READONLY, WRITE};
use dht_data::commands::server_command::RoleChange;
use dht_data::config::replica_of::Primary;
use dht_data::config::{Config, Durability};
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::{Error, Result, StorageError};
use dht_data::protocol::reply::{Reply, ReplyTo};
use machine::{ConnId, Instant};

const READ_ONLY: Error = Error::new("READONLY You can't write against a read only replica.");
const LOADING: Error = Error::new("LOADING Redis is loading the dataset in memory");
const NOT_A_NEW_CLUSTER: Error = Error::new(
    "ERR it applies only when a node creates a cluster from a new data directory; remove it from the configuration, and use the \
     command REPLICAOF if the cluster's data should be replaced",
);

#[derive(Debug, Default)]
pub(super) struct Following {
    /// Commands with any of these flags are refused.
    pub(super) refused: Flags,
    /// Set from start-up if the configuration specifies a primary. It is cleared once the node has either stored that primary with its data
    /// or decided to ignore the setting.
    is_starting: bool,
    /// Set on a replicated node whose data directory has been used before. Such a node ignores the primary in its configuration.
    has_history: bool,
    must_unblock_clients: bool,
    /// This field and those below it are used only on core 0. The receiver handles the connection to the primary, and is created when
    /// it is first needed.
    receiver: Option<Box<Receiver>>,
    configured: Option<Primary>,
    applied: Option<Box<Batch>>,
    last_turn_at: Instant,
}

impl Following {
    /// Fails if a command with these flags must be refused.
    #[inline]
    pub(super) fn check(&self, flags: Flags) -> Result {
        match self.refused & flags {
            0 => Ok(()),
            _ if self.refused & READONLY != 0 => Err(LOADING),
            _ => Err(READ_ONLY),
        }
    }
}

impl Engine {
    /// Records the primary that the configuration specifies. This method must be called before the recovery.
    pub(crate) fn configure_primary(&mut self, primary: Option<&Primary>) {
        self.following.is_starting = primary.is_some();
        self.following.configured = primary.cloned();
    }

    /// Must be called after the recovery, with its result in `Engine::recovered`.
    pub(super) fn note_history(&mut self, replication: Option<&Replication>) {
        self.following.has_history =
            replication.is_some_and(|config| !config.has_converted_data && !self.recovered.is_first_start());
        self.following.is_starting &= !self.following.has_history;
    }

    pub(crate) fn follows_primary(&self) -> bool {
        self.following.refused != 0
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        self.common.upstream.primary.as_ref()
    }

    pub(super) fn update_refusals(&mut self) {
        let upstream = &self.common.upstream;
        let state = &mut self.following;
        let follows = upstream.primary.is_some() || (state.is_starting && !upstream.is_set_by_command);
        state.must_unblock_clients |= follows && state.refused == 0;
        state.refused = if follows { WRITE } else { 0 } | if upstream.is_loading() { READONLY } else { 0 };
        if self.shard.core == SEQUENCER && (follows || state.configured.is_some()) {
            state.receiver.get_or_insert_default();
        }
        self.apply_role();
    }

    /// Returns whether this node has begun to follow a primary since the previous call. If so, the caller must unblock the blocked clients.
    pub(crate) fn take_must_unblock_clients(&mut self) -> bool {
        core::mem::take(&mut self.following.must_unblock_clients)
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
        self.following.check(command.flags | if needs_data { READONLY } else { 0 })
    }

    /// Decides whether a transaction may write while this node follows a Redis primary. The node then refuses changes to the data, but
    /// allows changes to the ACL users.
    #[cold]
    pub(super) fn admit_on_replica(&self, transaction: &mut Transaction) {
        let mut is_refused = false;
        request::for_each(&transaction.requests, |request| {
            is_refused |= self.check_replica_allows(request.command).is_err()
        });
        if is_refused {
            transaction.flags |= WRITE;
        }
        transaction.admission.log = match self.log_state {
            _ if is_refused || transaction.has_scripts() => self.following.check(WRITE).err(),
            LogState::Refusing(error) => Some(error.into()),
            LogState::Open | LogState::Congested => None,
        };
    }

    pub(crate) fn change_role(&mut self, change: RoleChange, reply_to: ReplyTo, is_from_sentinel: bool) {
        let order = Order { change, client: Some((self.shard.core, reply_to)), is_from_sentinel };
        self.outbox.ship(SEQUENCER, Shipment::ReplicaOf(ReplicaOfEvent::Order(Box::new(order))));
    }

    pub(super) fn on_replicaof_event(&mut self, event: ReplicaOfEvent, cx: &mut impl DhtContext) {
        match event {
            ReplicaOfEvent::Order(order) => self.following.receiver.get_or_insert_default().add_order(*order),
            ReplicaOfEvent::Applied(batch) => self.following.applied = Some(batch),
            ReplicaOfEvent::Started => {
                self.following.is_starting = false;
                self.update_refusals();
            }
        }
        // The receiver may already have run in this turn, so force another turn in which it sees this event.
        cx.set_timer(Timer::PrimaryBatch.id(), Duration::ZERO);
    }

    /// Applies a batch of the primary's changes, on the last core that the batch's transaction visits. The resulting effects are sent to
    /// core 0 first, and then the batch is returned there.
    pub(super) fn apply_primary_batch(&mut self, mut batch: Box<Batch>, stores: &mut Stores) {
        match self.log_state {
            LogState::Refusing(error) => batch.outcome = Outcome::Refused(error.into()),
            _ if batch.term != self.journal.term => {
                batch.outcome = Outcome::Refused(StorageError::NotLeader.into())
            }
            _ => batch.apply(
                stores,
                &mut self.journal,
                &self.limits,
                &self.names.renamed,
                &mut self.stats,
                self.now,
            ),
        }
        self.end_execution_without_reply();
        self.send_effects();
        self.outbox.ship(SEQUENCER, Shipment::ReplicaOf(ReplicaOfEvent::Applied(batch)));
    }

    /// Returns the receiver if `conn` is the receiver's connection to the primary.
    pub(crate) fn receiver_of(&mut self, conn: ConnId) -> Option<&mut Receiver> {
        self.following.receiver.as_deref_mut().filter(|receiver| receiver.owns(conn))
    }

    pub(crate) fn is_applying_primary_batch(&self) -> bool {
        self.following.receiver.as_ref().is_some_and(|receiver| receiver.is_applying)
    }

    /// Lets the receiver work at the end of a turn. `is_running` is false during a shutdown.
    pub(crate) fn run_receiver(
        &mut self,
        config: &Config,
        tls_port: Option<u16>,
        is_running: bool,
        cx: &mut impl DhtContext,
    ) {
        let Some(mut receiver) = self.following.receiver.take() else { return };
        self.following.last_turn_at = cx.now();
        self.order_configured_primary(&mut receiver);
        let applied = self.following.applied.take();
        let is_logged = applied.is_some() && config.durability != Durability::Memory;
        let log_batch = if is_logged { self.request_durability() } else { 0 };
        let node = Node {
            upstream: &self.common.upstream,
            config,
            settings: &self.settings.replica_of,
            journal: &self.journal,
            tls_port,
            has_other_shards: self.topology().is_some_and(|topology| topology.has_several_shards()),
        };
        applied.into_iter().for_each(|batch| receiver.on_applied(*batch, log_batch, &node, cx));
        match self.log_state {
            _ if !is_running => receiver.suspend(&"ERR the server is shutting down".into(), cx),
            LogState::Refusing(error) => receiver.suspend(&error.into(), cx),
            _ if !self.is_leading() => receiver.suspend(&StorageError::NotLeader.into(), cx),
            // On a replicated node, a batch is applied only while this core holds the leader's lease. The lease proves that all cores have
            // applied the entries of earlier leaders.
            state => {
                if receiver.advance(&node, cx)
                    && state == LogState::Open
                    && self.role.replicated_mut().is_none_or(|replicated| replicated.may_lead(cx.now()))
                {
                    self.submit(Transaction::for_stores(
                        Purpose::PrimaryBatch(receiver.take_batch(self.journal.term)),
                        &self.cluster,
                    ));
                }
            }
        }
        self.send_answers(&mut receiver, config);
        self.following.receiver = Some(receiver);
    }

    fn is_leading(&self) -> bool {
        self.role.replicated().is_none_or(|replicated| replicated.is_leading())
    }

    /// As soon as the shard's leader is known, decides whether to follow the primary that the configuration specifies. A replicated node
    /// does so only if it has just created its cluster from a new data directory, and is the first leader. In every other case, the cluster
    /// may have acknowledged writes, which the primary's data would replace.
    fn order_configured_primary(&mut self, receiver: &mut Receiver) {
        let view = self.role.replicated().map(|replicated| &replicated.view);
        let has_other_leader = view.is_some_and(|view| view.leader.is_some() && !view.is_leader());
        let is_decided = has_other_leader || self.is_leading();
        let Some(primary) = self.following.configured.take_if(|_| is_decided) else { return };
        let has_joined = has_other_leader || view.is_some_and(|view| view.node != FOUNDER);
        let status = if self.primary() == Some(&primary) {
            Ok("OK")
        } else if has_joined || self.following.has_history {
            Err(NOT_A_NEW_CLUSTER)
        } else if self.common.upstream.is_set_by_command {
            Err("a REPLICAOF command has overridden it; remove it from the configuration".into())
        } else {
            let change = RoleChange::Follow(primary);
            return receiver.add_order(Order { change, client: None, is_from_sentinel: false });
        };
        receiver.answers.push_back(Answer { client: None, status, after: 0 });
    }

    fn send_answers(&mut self, receiver: &mut Receiver, config: &Config) {
        // If the log refuses writes, the waiting answers become errors. A replicated node closes the connection instead, because the change
        // may still be committed.
        if let (LogState::Refusing(error), false) = (self.log_state, self.role.is_replicated()) {
            receiver
                .answers
                .iter_mut()
                .for_each(|answer| (answer.status, answer.after) = (Err(error.into()), 0));
        }
        while let Some(answer) = receiver.answers.pop_front_if(|answer| self.journal.is_durable(answer.after))
        {
            if let Some((home, to)) = answer.client {
                let header = Header { to, kind: Kind::Reply, is_write: false };
                let _ = replies::write(header, self.outbox.replies(home), |into| {
                    Reply::write(into, to.format, |reply| {
                        answer.status.map(|status| reply.resp().simple(status))
                    })
                });
                continue;
            }
            if let (Err(why), Some(warn)) = (answer.status, config.warn) {
                warn(&format!("the setting replicaof is ignored: {}", why.text().trim_start_matches("ERR ")));
            }
            self.shard
                .all_cores()
                .for_each(|core| self.outbox.ship(core, Shipment::ReplicaOf(ReplicaOfEvent::Started)));
        }
    }

    /// Returns the status of REPLICAOF on core 0, and `None` on all other cores.
    pub(crate) fn replicaof_status(&self) -> Option<ReplicaOfStatus> {
        let Following { receiver, last_turn_at, .. } = &self.following;
        let status = receiver.as_ref().map(|receiver| receiver.status(&self.common.upstream, *last_turn_at));
        let is_receiver = !self.journal.is_following;
        (self.shard.core == SEQUENCER).then(|| ReplicaOfStatus { is_receiver, ..status.unwrap_or_default() })
    }
}
