//! Notices trouble that no job reports: overdue runs, lost nodes and full disks.

use super::{Node, reports};
use crate::job::JobId;
use crate::members::member::Member;
use crate::state_machine::hung::{HungJob, hung_jobs};
use crate::state_machine::{LEVEL, Operation, Run};
use core::time::Duration;
use machine::{Context, Instant, Now};
use std::collections::BTreeSet;

/// A node is reported as lost after this much silence, which is longer than a restart takes.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The maximum number of runs in one alarm, and the minimum interval between two alarms.
const ALARM_RUNS_MAX: usize = 200;
const ALARM_EVERY: Duration = Duration::from_millis(100);

/// The interval between searches for hung jobs.
const HUNG_EVERY: Duration = Duration::from_millis(500);

/// At most this many slow runs, and as many hung jobs and long jobs, are listed as problems.
const SLOW_RUNS_MAX: usize = 20;

/// A notification that is this old counts as a problem.
const UNDELIVERED_MS: u64 = 60_000;

fn describe_pile(name: &str, job: &HungJob) -> String {
    match job.unfinished {
        1 => format!("{name} seems to hang, and holds up its schedule"),
        count => format!("{name} seems to hang, and has {count} unfinished runs"),
    }
}

impl Node {
    /// Updates the leader's list of hung jobs, and reports those whose runs pile up.
    pub(super) fn watch_jobs(&mut self, now: Now) {
        if self.leader.as_ref().is_none_or(|leader| now.at < leader.search_hung_at) {
            return;
        }
        let hung = hung_jobs(&self.store, self.cluster_time_ms(now));
        for (name, job) in &hung {
            let runs: Vec<JobId> = job.unreported(&self.store).take(ALARM_RUNS_MAX).collect();
            if !runs.is_empty() && self.store.has_level(2) {
                self.propose_operation(now.at, &Operation::Hung { runs, why: describe_pile(name, job) });
            }
        }
        if let Some(leader) = &mut self.leader {
            leader.hung = hung.into();
            leader.search_hung_at = now.at + HUNG_EVERY;
        }
    }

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
            let name = self.members.name(node.0).into_owned();
            (is_lost != was_lost).then_some(Operation::SetLost { node: node.0, name, is_lost })
        });
        if let Some(operation) = changed {
            self.propose_operation(now, &operation);
        }
    }

    /// Whether a member has a full disk, which the log may be unable to show.
    fn lacks_space(&self, member: &Member) -> bool {
        match self.peers.get(&member.node.0) {
            Some(peer) => peer.heartbeat.as_ref().is_some_and(|(_, last)| last.resources.size().is_zero()),
            None => self.is_disk_low() == Some(true),
        }
    }

    /// Returns whether a disk of this node is full or nearly full, or `None` if that has not been measured yet.
    pub(super) fn is_disk_low(&self) -> Option<bool> {
        if self.storage.is_full || self.storage.is_deferring() {
            Some(true)
        } else {
            self.load_sensor.is_disk_low()
        }
    }

    /// Reports that this node's disk has filled up or has space again. The notification bypasses the log, which may be on that disk.
    pub(super) fn watch_disk(&mut self, cx: &mut impl Context) {
        let Some(is_low) = self.is_disk_low() else { return };
        let Some(is_marked) = self.disk_marker.is_set() else { return };
        // After a restart, the receivers are known only once the log has been applied.
        let is_current = self.store.topics.workers.boot_id(self.me.node.0) == Some(self.boot_id)
            || self.storage.is_full
            || self.worker.is_none();
        // Below level 2, the log reports a disk that is nearly full.
        let is_responsible =
            self.store.has_level(2) || self.storage.is_full || self.reported_disk_low.is_some();
        if !is_current || !is_responsible {
            return;
        }
        // A disk that is still full after a restart is reported again, because the first notification may have been lost.
        let is_news = match self.reported_disk_low.replace(is_low) {
            Some(reported) => reported != is_low,
            None => is_low || is_marked || self.store.topics.workers.is_disk_low(self.me.node.0),
        };
        if is_news {
            let at_ms = self.cluster_time_ms(cx.clocks());
            self.webhooks.disk_notices.add(&self.store, &self.me.name, is_low, at_ms);
        }
        let has_undelivered = self.webhooks.disk_notices.heads().next().is_some();
        self.disk_marker.store(is_low || has_undelivered, cx);
    }

    /// Returns a sentence for each problem of the cluster that this node knows of.
    pub(crate) fn problems(&self, now: Now) -> Vec<String> {
        let mut problems: Vec<String> = self.refusal_of_changes(now.at).into_iter().collect();
        problems.extend(self.config.cron.foreground.and_then(|cron| (cron.problem)()));
        let topics = &self.store.topics;
        for status in self.members(now.at) {
            let name = &status.member.name;
            if status.state != "alive" {
                problems.push(format!("{name} is {}; see `scheduler nodes`", status.state));
            } else if topics.workers.is_disk_low(status.member.node.0) || self.lacks_space(status.member) {
                // The refusal of changes has already reported this node's own disk.
                let is_listed = status.member.node == self.me.node
                    && self.storage.is_deferring()
                    && self.minority_reason(now.at).is_none();
                if !is_listed {
                    problems.push(format!("the disk of {name} is full"));
                }
            }
        }
        if let Some(member) = self.outdated_member(LEVEL).filter(|_| topics.level < LEVEL) {
            let name = &member.name;
            problems.push(format!(
                "the features of this release are off until {name} has been upgraded or removed"
            ));
        }
        let is_old = |at_ms: u64| self.cluster_time_ms(now).saturating_sub(at_ms) >= UNDELIVERED_MS;
        let mut piles = hung_jobs(&self.store, self.cluster_time_ms(now));
        piles.retain(|_, job| job.is_piling_up() || job.holds_up_schedule);
        problems.extend(piles.iter().take(SLOW_RUNS_MAX).map(|(name, job)| describe_pile(name, job)));
        let piled: BTreeSet<&JobId> = piles.values().flat_map(|job| &job.runs).collect();
        let slow = self.store.slow_runs().filter(|run| !piled.contains(&run.id)).take(SLOW_RUNS_MAX);
        problems.extend(slow.map(|run| format!("the run {} of {} takes too long", run.id, run.name)));
        problems.extend(reports::long_jobs(&self.store, self.cluster_time_ms(now)).take(SLOW_RUNS_MAX));
        problems.extend(reports::interruptions(&self.store, self.cluster_time_ms(now)));
        let failures = &self.webhooks.failures;
        problems.extend(failures.values().map(|(_, why)| format!("a notification was not delivered: {why}")));
        let mut pending = topics.outbox.heads().chain(self.webhooks.disk_notices.heads());
        if failures.is_empty() && pending.any(|notification| is_old(notification.at_ms)) {
            problems.push("a notification has not been delivered; see `scheduler logs`".into());
        }
        problems
    }
}
