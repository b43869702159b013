//! The node's part in [leases](crate::lease): registering its worker, granting leases as the leader, and noticing that
//! a worker's process has exited.

use super::{CORE, Node};
use crate::message::{Cx, Message};
use crate::state_machine::Operation;
use crate::state_machine::workers::{Profile, Registration};
use core::time::Duration;
use machine::{Instant, NodeId};

impl Node {
    /// Proposes this worker's profile (its labels, timeout and process ID), unless the job store already has a profile with the current
    /// `boot_id`, which changes at each start of the node.
    pub(super) fn register_worker(&mut self, now: Instant) {
        let replaces = self.store.topics.workers.boot_id(self.me.node.0);
        let is_due = replaces != Some(self.boot_id) && self.raft.leader().is_some() && self.is_active();
        let Some(worker) = self.worker.as_ref().filter(|_| is_due && self.shutdown.is_none()) else { return };
        let mut labels = self.settings.labels.clone();
        labels.insert("node".into(), self.me.name.to_string());
        let profile = Profile {
            boot_id: self.boot_id,
            labels,
            timeout: worker.lease.timeout,
            pid: self.config.pid,
            pid_space: self.settings.pid_space.clone(),
        };
        self.propose_operation(
            now,
            &Operation::Register(Registration { worker: self.me.node.0, replaces, profile }),
        );
    }

    /// Whether this node is the leader and some job might depend on the leases that this node grants.
    fn needs_confirmation(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|leader| self.store.counts().with_workers > 0 || !leader.proposed.is_empty())
    }

    /// Asks the other nodes to confirm that they have seen no term newer than this leader's.
    pub(super) fn request_confirmation(&self, cx: &mut impl Cx) {
        if self.needs_confirmation() {
            let message = Message::ConfirmTerm { term: self.raft.term(), asked_ns: cx.now().nanos() };
            self.peers.keys().for_each(|node| cx.send_to_node(NodeId(*node), CORE, &message));
        }
    }

    pub(super) fn on_confirm_term(&self, from: NodeId, term: u64, asked_ns: u64, cx: &mut impl Cx) {
        if self.raft.term() <= term {
            cx.send_to_node(from, CORE, Message::TermConfirmed { term, asked_ns });
        }
    }

    pub(super) fn on_term_confirmed(&mut self, from: NodeId, term: u64, asked_ns: u64) {
        if let Some(leader) = self.leader.as_mut().filter(|_| term == self.raft.term()) {
            leader.confirmations.add(from.0, Instant::from_nanos(asked_ns));
        }
    }

    /// Returns the time since a majority last confirmed this leader's term. While no confirmation is needed, the term counts as confirmed.
    /// Returns `None` if this node may not grant leases.
    pub(super) fn unconfirmed_for(&mut self, now: Instant) -> Option<Duration> {
        if !self.needs_confirmation() {
            self.leader.as_mut()?.confirmations.unneeded_at = Some(now);
            return Some(Duration::ZERO);
        }
        self.leader.as_mut()?.confirmations.add(self.me.node.0, now);
        let voters = self.raft.members().voters.into_iter().map(|voter| voter.0);
        Some(now.since(self.leader.as_ref()?.confirmations.latest(voters)?))
    }

    /// If this node is the leader, checks whether the processes of disconnected workers on the same machine have exited, and records the
    /// exits. A closed connection alone proves nothing, because a firewall or a proxy can close it while the worker's jobs keep running.
    pub(super) fn find_exited_workers(&mut self, now: Instant) {
        let Some(leader) = self.leader.as_mut().filter(|_| self.settings.pid_space.is_some()) else { return };
        for (worker, _) in self.peers.iter().filter(|(_, peer)| !peer.is_connected) {
            if let Some(profile) = self.store.topics.workers.profile(*worker)
                && profile.pid_space == self.settings.pid_space
                && leader.exited_at(*worker, profile.boot_id).is_none()
                && (self.settings.has_exited)(profile.pid)
            {
                leader.on_exit(now, *worker, profile.boot_id);
            }
        }
    }
}
