//! Graceful shutdown. Running programs may finish, jobs that have not started are returned to the leader for reassignment, and the node
//! remains a voter until its results are committed.
//!
//! When a whole cluster shuts down, the number of voters shrinks with each node that leaves, but committing the last result still needs a
//! majority. A shutdown is therefore announced in the replicated log ([`Change::Stopping`]), so all nodes agree on the order of the
//! announcements. From one node's point of view, the nodes that stay are those that announced a shutdown later or not at all. The node may
//! leave immediately if the nodes that stay form a majority that includes the leader. This rule is safe no matter how many nodes leave at
//! once. A node that does not meet this condition waits until no worker has a job.

use super::{Node, Peer};
use crate::config::process::{Logger, Severity};
use crate::job::JobState;
use crate::lease::LEASE;
use crate::members::member::NodeKind;
use crate::message::Cx;
use crate::state_machine::Change;
use crate::worker::Worker;
use crate::worker::drain::Drain;
use core::time::Duration;
use machine::{Instant, NodeId};

/// Running programs are killed this long before the shutdown deadline, so that their jobs can be returned in time.
const RETURN_WITHIN: Duration = Duration::from_secs(1);

/// A shutdown step that has had no effect is repeated after this interval.
const REPEAT_AFTER: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct Shutdown {
    stop_programs_at: Instant,
    is_announced: bool,
    /// When the node last announced its shutdown, returned jobs or transferred leadership.
    acted_at: Option<Instant>,
    is_complete: bool,
}

impl Node {
    /// Starts a shutdown that must complete before `by`.
    pub(crate) fn on_shutdown(&mut self, by: Instant, cx: &mut impl Cx) {
        let left = by.since(cx.now());
        let stop_programs_at = cx.now() + left.saturating_sub(RETURN_WITHIN.min(left / 4));
        if let Some(worker) = &mut self.worker {
            worker.drain = Some(Drain {
                began_at: cx.now(),
                kill_at: stop_programs_at,
                imported: self.config.cron.at_shutdown,
            });
        }
        self.shutdown =
            Some(Shutdown { stop_programs_at, is_announced: false, acted_at: None, is_complete: false });
        self.log("Is shutting down");
        if let (Logger::Plain(print), Some(running @ 1..)) =
            (self.config.process.logger, self.worker.as_ref().map(Worker::running))
        {
            let seconds = left.as_secs_f64();
            print(
                Severity::Info,
                &format!("waiting up to {seconds:.0} s (--drain-timeout) for running jobs: {running}"),
            );
        }
        self.schedule_advance(cx);
    }

    /// Performs the shutdown steps that are due. Returns whether this node's Raft group has new work.
    pub(super) fn advance_shutdown(&mut self, now: Instant) -> bool {
        let is_announced = self.own_stopping_position().is_some();
        let Some(shutdown) = &mut self.shutdown else { return false };
        if now >= shutdown.stop_programs_at
            && let Some(worker) = &mut self.worker
        {
            worker.lease.end();
        }
        let is_new = is_announced && !core::mem::replace(&mut shutdown.is_announced, is_announced);
        if !is_new && shutdown.acted_at.is_some_and(|at| now.since(at) < REPEAT_AFTER) {
            return false;
        }
        shutdown.acted_at = Some(now);
        if !is_announced {
            let change = Change::Stopping { node: self.me.node.0, boot_id: self.boot_id };
            self.proposals.add(now, change, None);
        }
        for change in self.unstarted_jobs() {
            self.proposals.add(now, change, None);
        }
        let successor = self.successor(now);
        if successor.is_some() {
            self.raft.transfer_leadership(now, successor);
        }
        successor.is_some()
    }

    /// Completes the shutdown once nothing depends on this node.
    pub(super) fn complete_shutdown(&mut self, cx: &mut impl Cx) {
        if self.shutdown.as_ref().is_none_or(|shutdown| shutdown.is_complete) {
            return;
        }
        let is_inactive = self.is_stopped || self.storage.has_failed || self.storage.is_full;
        let may_leave = is_inactive || (self.outcomes.is_empty() && self.may_leave(cx.now()));
        if let Some(shutdown) = self.shutdown.as_mut().filter(|_| may_leave) {
            shutdown.is_complete = true;
            cx.shutdown_complete();
        }
    }

    fn own_stopping_position(&self) -> Option<usize> {
        self.store.stopping_position(self.me.node.0, self.boot_id)
    }

    /// Builds a `Change::Returned` for each job that is assigned to this node but has not started. A node that is
    /// shutting down never starts such a job.
    fn unstarted_jobs(&self) -> Vec<Change> {
        let Some(worker) = &self.worker else { return Vec::new() };
        let (me, known) = (self.me.node.0, [worker.attempts(), worker.given_up()].concat());
        let own = self.store.with_workers().filter(|job| {
            job.state == JobState::Assigned && (job.worker, job.worker_boot_id) == (Some(me), self.boot_id)
        });
        let unstarted = own.filter(|job| !known.contains(&(job.id, job.attempt)));
        unstarted.map(|job| Change::Returned { id: job.id, attempt: job.attempt, worker: me }).collect()
    }

    /// If this node is the leader, returns its successor, which is the `NodeKind::Server` node that will shut down last. Returns `None` if
    /// no such node will outlast this one.
    fn successor(&self, now: Instant) -> Option<NodeId> {
        if self.raft.leader() != Some(self.me.node) {
            return None;
        }
        let own = self.own_stopping_position()?;
        let place = |node: NodeId| {
            let peer = self.peers.get(&node.0).filter(|peer| peer.is_alive(now) && self.is_voter(node))?;
            Some(peer.stopping_position(node.0, &self.store).unwrap_or(usize::MAX))
        };
        let servers = self.members.iter().filter(|member| member.kind == NodeKind::Server);
        let successors = servers.filter_map(|member| Some((place(member.node)?, member.node)));
        successors.filter(|(place, _)| *place > own).max().map(|(_, node)| node)
    }

    fn may_leave(&self, now: Instant) -> bool {
        let worker = self.worker.as_ref();
        let has_programs = worker.is_some_and(|it| it.running() > 0 || !it.attempts().is_empty());
        let alive: Vec<(u16, &Peer)> = self.alive_voters(now).collect();
        let majority = self.member_list().joined().count() / 2 + 1;
        if has_programs {
            return false;
        }
        if !self.is_voter(self.me.node) {
            return self.waiting_requests().is_empty();
        }
        if 1 + alive.len() < majority {
            // Nothing can be committed without a majority, so there is normally no reason to stay. However, if this node has just started,
            // some peers may only seem dead because their first heartbeat has not arrived. Those peers do not know that this node is
            // shutting down, and may depend on its vote, so the node waits for a while.
            let is_new = self.peers.values().any(|peer| peer.heartbeat.is_none());
            return !is_new || self.leaderless_since.is_some_and(|since| now.since(since) >= LEASE);
        }
        let Some(own) = self.own_stopping_position() else { return false };
        let me = Some(self.me.node.0);
        let mut held = self.store.with_workers();
        let has_jobs = held.any(|job| (job.worker, job.worker_boot_id) == (me, self.boot_id));
        let has_output = worker.is_some_and(Worker::has_interrupted_output);
        if has_jobs || has_output || !self.waiting_requests().is_empty() || self.successor(now).is_some() {
            return false;
        }
        let place = |(node, peer): &(u16, &Peer)| peer.stopping_position(*node, &self.store);
        let staying = alive.iter().filter(|each| place(each).is_none_or(|place| place > own));
        let staying: Vec<u16> = staying.map(|(node, _)| *node).collect();
        // The leader must be among the nodes that stay. If the leader is due to leave before this node, it will soon
        // transfer leadership, perhaps to this node.
        let is_led = self.raft.leader().is_some_and(|leader| staying.contains(&leader.0));
        // Stay while a peer still holds results. That peer needs a leader to learn that its results are committed, and
        // a leader needs a majority.
        let has_result = |(_, peer): &(u16, &Peer)| {
            peer.heartbeat.as_ref().is_some_and(|(_, heartbeat)| !heartbeat.attempts.is_empty())
        };
        (is_led && staying.len() >= majority)
            || (self.store.counts().with_workers == 0 && !alive.iter().any(has_result))
    }
}
