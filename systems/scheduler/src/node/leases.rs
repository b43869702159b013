//! The node's part in [leases](crate::lease): registering its worker, granting leases as the leader, and noticing that
//! a worker's process has exited.

use super::{CORE, Node};
use crate::job::JobId;
use crate::lease::WorkerTimeout;
use crate::members::member::NodeKind;
use crate::message::{Cx, Message};
use crate::state_machine::Operation;
use crate::state_machine::workers::{Details, Profile, Registration};
use core::time::Duration;
use machine::{Instant, NodeId};

/// A worker remembers this many former host names. Beyond that, it forgets all but the first and the latest.
const FORMER_HOSTS_MAX: usize = 8;

/// An attempt that cannot move keeps its lease for this much longer than its time limit, so that the limit is what stops it.
const AFTER_TIME_LIMIT: Duration = Duration::from_secs(60);

impl Node {
    /// Proposes this worker's profile (its labels, timeout and process ID), unless the job store already has a profile with the current
    /// `boot_id`, which changes at each start of the node.
    pub(super) fn register_worker(&mut self, now: Instant) {
        let replaces = self.store.topics.workers.boot_id(self.me.node.0);
        let was_low = self.store.topics.workers.is_disk_low(self.me.node.0);
        // The stored value stays until `watch_disk` has compared it with the disk.
        let is_disk_low = if self.store.has_level(2) { self.reported_disk_low } else { self.is_disk_low() }
            .unwrap_or(was_low);
        let slots = self.config.worker.slots.filter(|_| self.store.has_level(2));
        let stored = self.store.topics.workers.details(self.me.node.0);
        let is_outdated = self.store.is_upgraded()
            && stored.is_none_or(|stored| (stored.is_disk_low, stored.slots) != (is_disk_low, slots));
        let is_due = (replaces != Some(self.boot_id) || is_outdated)
            && self.raft.leader().is_some()
            && self.is_active();
        // A registration just before the level rises would lose the former host name.
        let is_due = is_due && (self.store.is_upgraded() || self.outdated_member(1).is_some());
        let Some(worker) = self.worker.as_ref().filter(|_| is_due && self.shutdown.is_none()) else { return };
        let Some(mut killed) = self.confined_runs.killed().cloned() else { return };
        match self.is_disk_low() {
            None if !killed.is_empty() => return,
            Some(true) => killed.clear(),
            None | Some(false) => {}
        }
        let mut labels = self.config.worker.labels.clone();
        labels.insert("node".into(), self.me.name.to_string());
        let profile = Profile {
            boot_id: self.boot_id,
            labels,
            timeout: worker.lease.timeout,
            pid: self.config.process.pid,
            pid_space: self.config.process.pid_space.clone(),
            details: Some(Details {
                scheduled_timeout: WorkerTimeout::new(self.config.worker.scheduled_timeout),
                former_hosts: self.former_hosts(),
                is_disk_low,
                slots: self.config.worker.slots,
                options: self.config.worker.replacement_options.clone(),
                token_secrets: self.config.api.token_secrets.clone(),
            }),
        };
        self.propose_operation(
            now,
            &Operation::Register(Registration { worker: self.me.node.0, replaces, profile, killed }),
        );
    }

    fn former_hosts(&self) -> Vec<String> {
        let stored =
            self.store.topics.workers.profile(self.me.node.0).filter(|_| self.config.worker.keeps_host_names);
        let Some(stored) = stored else { return Vec::new() };
        let known =
            stored.details.iter().flat_map(|details| &details.former_hosts).chain(stored.labels.get("host"));
        let mut hosts: Vec<String> =
            known.filter(|host| Some(*host) != self.config.worker.labels.get("host")).cloned().collect();
        if hosts.len() > FORMER_HOSTS_MAX {
            hosts.remove(1);
        }
        hosts
    }

    /// Returns the timeout for an attempt of this job on this worker, if it is longer than the worker's own.
    ///
    /// Stopping an attempt helps only if another worker could take it over. For the job of a run, that worker must be on another machine,
    /// because a stall affects a whole machine.
    pub(super) fn longer_timeout(&self, id: JobId, worker: u16) -> Option<WorkerTimeout> {
        let job = self.store.job(id).filter(|_| self.store.is_upgraded())?;
        let workers = &self.store.topics.workers;
        let own = workers.profile(worker)?;
        let submitted = self.store.array_or_self(job);
        let is_scheduled = submitted.run().is_some();
        let labels = submitted.spec.options().labels;
        let servers = self.members.iter().filter(|member| member.kind == NodeKind::Server);
        let can_move = servers.map(|member| member.node.0).filter(|other| *other != worker).any(|other| {
            workers.profile(other).map_or(
                self.member_list().joined().any(|node| node.0 == other),
                |profile| {
                    let shares_machine = own.pid_space.is_some() && profile.pid_space == own.pid_space;
                    workers.has_labels(other, &labels) && !(is_scheduled && shares_machine)
                },
            )
        });
        let timeout = match (can_move, is_scheduled) {
            (false, _) => {
                WorkerTimeout::new(Duration::from_millis(submitted.spec.timeout_ms) + AFTER_TIME_LIMIT)
            }
            (true, true) => {
                own.details.as_ref().map_or(WorkerTimeout::SCHEDULED, |details| details.scheduled_timeout)
            }
            (true, false) => return None,
        };
        (timeout > own.timeout).then_some(timeout)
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
        let Some(leader) = self.leader.as_mut().filter(|_| self.config.process.pid_space.is_some()) else {
            return;
        };
        for (worker, _) in self.peers.iter().filter(|(_, peer)| !peer.is_connected) {
            if let Some(profile) = self.store.topics.workers.profile(*worker)
                && profile.pid_space == self.config.process.pid_space
                && leader.exited_at(*worker, profile.boot_id).is_none()
                && (self.config.process.has_exited)(profile.pid)
            {
                leader.on_exit(now, *worker, profile.boot_id);
            }
        }
    }
}
