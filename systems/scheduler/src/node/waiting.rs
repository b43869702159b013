//! Explains on demand why a job is waiting. Any node can give the explanation, because every node has all jobs and
//! receives all heartbeats.

use super::Node;
use crate::job::{Job, JobId, JobState, labels};
use crate::leader::{Candidate, Shares, exclude_leader, waiting_reason};
use crate::members::member::NodeKind;
use crate::state_machine::hung::HungJobs;
use core::cell::OnceCell;
use machine::Instant;
use std::collections::BTreeMap;

/// The reported number of jobs ahead of a queued job is capped at this value. Beyond it, an exact figure would not help the user.
const AHEAD_MAX: usize = 1000;

/// Computes the waiting reasons for one response. State that all jobs share is computed once, and only if needed.
pub(crate) struct WaitingReasons<'a> {
    node: &'a Node,
    now: Instant,
    /// The workers, and the number of jobs ahead of each waiting job.
    shared: OnceCell<(Vec<Candidate>, BTreeMap<JobId, usize>)>,
    shares: OnceCell<Shares<'a>>,
}

impl WaitingReasons<'_> {
    /// Returns why the job has no worker and what would help, or `None` if it is not waiting for one.
    pub(crate) fn of(&self, job: &Job) -> Option<String> {
        let node = self.node;
        if job.state != JobState::Accepted {
            return None;
        }
        if let Some(why) = node.minority_reason(self.now) {
            return Some(format!("no majority of nodes answers: {why}; restart the other nodes"));
        }
        if node.raft.leader().is_none() {
            return Some("waits for the nodes to elect a leader".into());
        }
        let store = &node.store;
        if let Some(array) = job.element().and_then(|(array, _)| store.array(array))
            && (store.job(job.id).is_none() || store.is_blocked(job))
        {
            let limit = if array.is_at_limit() { ", which is at its limit of parallel jobs" } else { "" };
            return Some(format!("waits for its turn in its array{limit}"));
        }
        if let Some(why) = store.open_prerequisites(job) {
            return Some(why);
        }
        if let Some(array) = store.array(job.id) {
            // A job array runs one job (an element) for each index. The array counts as waiting only while no element has a worker.
            let elements = || array.unfinished().filter_map(|id| store.job(id));
            let is_waiting = elements().all(|each| each.state == JobState::Accepted);
            return self.of(elements().find(|each| is_waiting && !store.is_blocked(each))?);
        }
        if job.spec.at_most_once && node.storage.is_deferring() {
            return Some("waits for disk space, because it may start at most once".into());
        }
        let left_ms = job.not_before_ms.saturating_sub(node.wall_ms);
        if left_ms > 0 {
            return Some(format!("waits {} s before the next attempt", left_ms.div_ceil(1000)));
        }
        let (workers, ahead) = self.shared.get_or_init(|| {
            let due = node.store.waiting().filter(|job| job.not_before_ms <= node.wall_ms);
            (node.workers(self.now), due.take(AHEAD_MAX).map(|job| job.id).zip(0..).collect())
        });
        let required = job.spec.options().labels;
        let mut workers = workers.clone();
        workers.retain(|each| store.topics.workers.has_labels(each.worker, &required));
        if workers.is_empty() && !required.is_empty() {
            let labels = labels::describe(&required);
            return Some(format!("waits for a worker with {labels}: no live worker matches (--label)"));
        }
        exclude_leader(&mut workers, node.raft.leader()?.0);
        let hung = node.leader.as_ref().map_or(const { &HungJobs::new() }, |leader| &*leader.hung);
        let shares = self.shares.get_or_init(|| Shares::new(store, hung));
        if shares.overlaps(job) {
            return Some("waits for another run to end, because its schedule allows no overlap".into());
        }
        if !workers.is_empty() && !workers.iter().any(|each| shares.allow(job, each)) {
            return Some(
                "waits for other runs to end: it has used its share of the worker's processes, files or memory"
                    .into(),
            );
        }
        Some(waiting_reason(&job.spec, &workers, ahead.get(&job.id).copied().unwrap_or(AHEAD_MAX)))
    }
}

impl Node {
    pub(crate) fn waiting_reasons(&self, now: Instant) -> WaitingReasons<'_> {
        WaitingReasons { node: self, now, shared: OnceCell::new(), shares: OnceCell::new() }
    }

    /// Whether there is a waiting job for which at least one worker is large enough and has the required labels.
    pub(super) fn has_placeable_job(&self) -> bool {
        let servers = self.members.iter().filter(|member| member.kind == NodeKind::Server);
        let rooms = servers.filter_map(|member| match self.peers.get(&member.node.0) {
            Some(peer) => {
                peer.heartbeat.as_ref().map(|(_, heartbeat)| (member.node.0, heartbeat.resources.size()))
            }
            None => Some((member.node.0, self.resources.size())),
        });
        let profiles = &self.store.topics.workers;
        self.store.waiting_demands().any(|demand| {
            rooms.clone().any(|(worker, room)| {
                demand.size.fits_in(room) && profiles.has_labels(worker, &demand.labels)
            })
        })
    }

    /// Returns the workers that accept jobs, with their current load.
    fn workers(&self, now: Instant) -> Vec<Candidate> {
        let alive = self
            .members(now)
            .filter(|member| member.member.kind == NodeKind::Server && member.state == "alive");
        let mut workers: Vec<Candidate> = alive
            .filter_map(|member| {
                let (worker, resources) = (member.member.node.0, member.heartbeat?.resources);
                Some(Candidate::new(worker, resources))
            })
            .filter(|each| each.resources.cpu_milli > 0)
            .collect();
        for job in self.store.with_workers() {
            if let Some(each) = workers.iter_mut().find(|each| Some(each.worker) == job.worker) {
                each.add(job.spec.size());
            }
        }
        workers
    }
}
