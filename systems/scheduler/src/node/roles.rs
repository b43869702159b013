//! Carries out the decisions of the leader and worker roles.

use super::{CORE, Node};
use crate::crash_point::CrashPoint;
use crate::job::{Job, JobId};
use crate::leader::Action;
use crate::members::member::port;
use crate::message::{Cx, Message};
use crate::state_machine::{Change, Operation};
use crate::worker::WorkerEvent;
use consensus::Standing;
use machine::NodeId;
use std::collections::BTreeSet;

impl Node {
    /// Runs the leader and the worker, and sends their proposals. Returns whether this node's Raft group has new work.
    pub(super) fn act(&mut self, cx: &mut impl Cx) -> bool {
        if self.pending_crash.is_some() {
            return false;
        }
        self.raise_level(cx.now());
        self.watch_disk(cx);
        self.watch_jobs(cx.clocks());
        self.register_worker(cx.now());
        self.raise_alarms(cx.clocks());
        self.deliver_notifications(cx);
        let is_full = self.storage.is_full;
        let clocks = self.observe_cluster_time(cx.clocks());
        if let Some(leader) = self.leader.as_mut().filter(|_| !is_full) {
            let me = self.me.node.0;
            let takes_jobs = |node: u16| match self.peers.get(&node) {
                _ if self.discovery.list.is_leaving(node) => false,
                Some(_) if self.raft.standing(NodeId(node)) != Standing::Voter => false,
                Some(peer) => peer.is_reachable && peer.stopping_position(node, &self.store).is_none(),
                None => node == me && self.shutdown.is_none(),
            };
            let is_registered = |node: u16| {
                let heartbeat = self.peers.get(&node).and_then(|peer| peer.heartbeat.as_ref());
                let boot_id = heartbeat.map_or(self.boot_id, |(_, heartbeat)| heartbeat.boot_id);
                self.store.topics.workers.boot_id(node) == Some(boot_id)
            };
            let is_ready = |node| takes_jobs(node) && is_registered(node);
            leader.may_forget = self.storage.is_deferring();
            leader.are_ages_known = self.clock_steps.is_steady_for(self.config.storage.result_ttl);
            let actions = leader.step(clocks, &self.store, is_ready, self.config.storage.result_ttl);
            for action in actions {
                self.carry_out(action, cx);
            }
        }
        if let Some(worker) = &mut self.worker {
            if is_full {
                worker.forget_requested();
            }
            let changes = worker.step(&self.store, &mut self.workspaces, cx);
            // On a full disk, the log may lack these jobs and their repetitions, so none may be repeated.
            let confined =
                if is_full || self.storage.has_unlogged() { &BTreeSet::new() } else { &worker.confined };
            self.confined_runs.store(confined, cx);
            for event in core::mem::take(&mut worker.events) {
                self.on_worker_event(event);
            }
            for change in changes {
                self.proposals.add_report(cx.now(), change);
            }
        }
        self.advance_schedules(cx.clocks());
        let has_file_work = self.step_files(cx);
        let has_transferred = self.advance_shutdown(cx.now());
        self.send_proposals(cx) || has_transferred || has_file_work
    }

    /// Returns whether an action may be carried out now, without the risk that a full disk makes an imported job run twice. The leader
    /// repeats an action that is held back.
    fn admit(&mut self, action: &Action, cx: &mut impl Cx) -> bool {
        if self.members.len() > 1 {
            return true;
        }
        let imported = |id| self.store.job(id).filter(|job: &&Job| job.spec.is_imported());
        match *action {
            Action::Propose(Change::Assigned { id, attempt, .. }) => {
                let Some(job) = imported(id) else { return true };
                // Only the log limits a job to one repetition.
                let has_started = self.unlogged_starts.has(job, &self.store)
                    || (job.was_repeated() && self.storage.has_unlogged());
                if has_started {
                    self.propose_operation(cx.now(), &Operation::Forgotten { id, attempt });
                }
                !has_started && !self.unlogged_starts.is_loading()
            }
            Action::RunJob { id, .. } if self.storage.has_unlogged() => {
                imported(id).is_none_or(|job| self.unlogged_starts.record(job, &self.store, cx))
            }
            Action::Propose(_) | Action::RunJob { .. } | Action::ReportDeadWorker => true,
        }
    }

    fn carry_out(&mut self, action: Action, cx: &mut impl Cx) {
        if !self.admit(&action, cx) {
            return;
        }
        match action {
            Action::Propose(change) => {
                if matches!(change, Change::Assigned { .. }) {
                    self.crash_at(CrashPoint::BeforeAssigning);
                }
                self.proposals.add(cx.now(), change, None);
            }
            // After a crash, the log would not show that this job has started.
            Action::RunJob { id, .. }
                if self.storage.has_unlogged()
                    && self.store.job(id).is_some_and(|job| job.spec.at_most_once) => {}
            Action::RunJob { worker, id, attempt, index, boot_id } => {
                self.crash_at(CrashPoint::BeforeSending);
                let port = self.members.get(NodeId(worker)).map_or(0, |member| port(&member.http));
                self.trace(&format!("Sent payload: {id} for execution to port: {port}"));
                if worker == self.me.node.0 {
                    self.on_run_job(id, attempt, index, boot_id);
                } else {
                    let message = Message::RunJob { id, attempt, index, boot_id };
                    cx.send_to_node(NodeId(worker), CORE, message);
                }
            }
            Action::ReportDeadWorker => self.warn("Worker has crashed"),
        }
    }

    pub(super) fn on_run_job(&mut self, id: JobId, attempt: u32, index: u64, boot_id: u64) {
        self.crash_at(CrashPoint::BeforeStarting);
        // A job that arrives during shutdown is not started. It is returned to the leader.
        if let Some(worker) = self.worker.as_mut().filter(|_| self.shutdown.is_none()) {
            worker.on_run_job(id, attempt, index, boot_id);
        }
    }

    fn on_worker_event(&mut self, event: WorkerEvent) {
        match event {
            WorkerEvent::Received(id) => {
                self.trace(&format!("Received payload: {id}"));
                self.trace(&format!("The CPU usage is: {:.1}", self.resources.cpu_used as f64 / 10.0));
                self.trace(&format!("RAM memory /%/ used: {:.1}", self.resources.memory_used as f64 / 10.0));
            }
            WorkerEvent::Started => self.crash_at(CrashPoint::AfterStarting),
            WorkerEvent::Ended => self.crash_at(CrashPoint::BeforeResult),
            WorkerEvent::ResultSent(id) => {
                let leader = self.raft.leader().and_then(|node| self.members.get(node));
                let port = leader.map_or(0, |member| port(&member.http));
                self.trace(&format!("Sent result: {id} for leader to port: {port}"));
                self.exit_after_flush(CrashPoint::AfterResult);
            }
        }
    }
}
