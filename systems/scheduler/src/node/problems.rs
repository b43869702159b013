//! Notices trouble that no job reports: overdue runs, lost nodes and full disks.

use super::Node;
use crate::job::JobId;
use crate::state_machine::{LEVEL, Operation, Run};
use core::time::Duration;
use machine::{Instant, Now};

/// A node is reported as lost after this much silence, which is longer than a restart takes.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The maximum number of runs in one alarm, and the minimum interval between two alarms.
const ALARM_RUNS_MAX: usize = 200;
const ALARM_EVERY: Duration = Duration::from_millis(100);

/// At most this many slow runs are listed as problems.
const SLOW_RUNS_MAX: usize = 20;

/// A notification that is this old counts as a problem.
const UNDELIVERED_MS: u64 = 60_000;

impl Node {
    /// Proposes an alarm for the runs whose deadline has passed. It must precede the leader's assignments, so that an overdue run
    /// is dropped instead of started.
    pub(super) fn raise_alarms(&mut self, now: Now) {
        let has_deadlines = self.store.runs_due(u64::MAX).next().is_some();
        if !has_deadlines || !self.is_leader() || !self.is_active() || now.at < self.alarm_at {
            return;
        }
        let Some(now_ms) = self.agreed_time_ms(now) else { return };
        let due = self.store.runs_due(now_ms).take(ALARM_RUNS_MAX);
        let reasons = self.waiting_reasons(now.at);
        let waits = |run: &Run| {
            let mut free = self.store.jobs_of(run).filter(|job| self.store.open_prerequisites(job).is_none());
            free.find_map(|job| Some(format!("{} {}", job.spec.option("name")?, reasons.of(job)?)))
        };
        let runs: Vec<(JobId, Option<String>)> = due.map(|run| (run.id, waits(run))).collect();
        if !runs.is_empty() {
            self.alarm_at = now.at + ALARM_EVERY;
            self.propose_operation(now.at, &Operation::Alarm { now_ms, runs });
        }
    }

    /// Reports the nodes that have fallen silent or have returned. `elapsed` is the time since the previous call.
    pub(super) fn watch_nodes(&mut self, now: Instant, elapsed: Duration) {
        // A stall of this node must not count as silence of the others.
        self.peers.values_mut().for_each(|peer| peer.silence += elapsed.min(Duration::from_secs(1)));
        if !self.is_leader() || !self.store.is_upgraded() {
            return;
        }
        let changed = self.member_list().joined().find_map(|node| {
            let was_lost = self.store.topics.lost_nodes.contains(&node.0);
            let is_lost = self.peers.get(&node.0).is_some_and(|peer| {
                if was_lost {
                    !peer.is_alive(now)
                } else {
                    peer.silence >= LOST_AFTER && !self.is_leaving(node)
                }
            });
            let name = self.config.node_name(node.0).into_owned();
            (is_lost != was_lost).then_some(Operation::SetLost { node: node.0, name, is_lost })
        });
        if let Some(operation) = changed {
            self.propose_operation(now, &operation);
        }
    }

    /// Returns a sentence for each problem of the cluster that this node knows of.
    pub(crate) fn problems(&self, now: Now) -> Vec<String> {
        let mut problems: Vec<String> = self.refusal_of_changes(now.at).into_iter().collect();
        let topics = &self.store.topics;
        for status in self.members(now.at) {
            let name = &status.member.name;
            if status.state != "alive" {
                problems.push(format!("{name} is {}; see `scheduler nodes`", status.state));
            } else if topics.workers.is_disk_low(status.member.node.0) {
                problems.push(format!("the disk of {name} is full"));
            }
        }
        if let Some(name) = self.outdated_member(LEVEL).filter(|_| topics.level < LEVEL) {
            problems.push(format!(
                "the features of this release are off until {name} has been upgraded or removed"
            ));
        }
        let is_old = |at_ms: u64| self.cluster_time_ms(now).saturating_sub(at_ms) >= UNDELIVERED_MS;
        let slow = self.store.slow_runs().take(SLOW_RUNS_MAX);
        problems.extend(slow.map(|run| format!("the run {} of {} takes too long", run.id, run.name)));
        let failures = &self.webhooks.failures;
        problems.extend(failures.values().map(|(_, why)| format!("a notification was not delivered: {why}")));
        if failures.is_empty() && topics.outbox.heads().any(|notification| is_old(notification.at_ms)) {
            problems.push("a notification has not been delivered; see `scheduler logs`".into());
        }
        problems
    }
}
