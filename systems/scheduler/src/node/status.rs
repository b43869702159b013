//! This node's view of the cluster, for pages and the JSON API, and the node's metrics.

use super::{Node, Peer};
use crate::members::member::Member;
use crate::message::Heartbeat;
use crate::worker::Worker;
use consensus::Standing;
use machine::{Instant, Metrics};
use std::borrow::Cow;

pub(crate) struct MemberStatus<'a> {
    pub(crate) member: &'a Member,
    /// One of `alive`, `stopping`, `leaving`, `dead`, `unknown` (it has never sent a heartbeat), `broken` (its disk failed),
    /// `joining` (it is not a voter yet) or `foreign` (it has another cluster's data or a different list of nodes).
    pub(crate) state: &'static str,
    /// The node's last heartbeat.
    pub(crate) heartbeat: Option<Cow<'a, Heartbeat>>,
}

impl Node {
    pub(crate) fn members(&self, now: Instant) -> impl Iterator<Item = MemberStatus<'_>> {
        self.members.iter().map(move |member| {
            if member.node == self.me.node {
                let state = match self.shutdown {
                    _ if self.storage.has_failed || self.has_hung_disk() => "broken",
                    _ if self.is_leaving(member.node) => "leaving",
                    _ if !self.is_voter(member.node) => "joining",
                    Some(_) => "stopping",
                    None => "alive",
                };
                return MemberStatus { member, state, heartbeat: Some(Cow::Owned(self.heartbeat())) };
            }
            let peer = self.peers.get(&member.node.0);
            let heartbeat = peer.and_then(|peer| peer.heartbeat.as_ref()).map(|(_, heartbeat)| heartbeat);
            let is_stopping = |peer: &Peer| peer.stopping_position(member.node.0, &self.store).is_some();
            let state = match heartbeat {
                _ if self.raft.standing(member.node) == Standing::Foreign => "foreign",
                _ if peer.is_some_and(|peer| peer.is_alive(now)) && self.is_leaving(member.node) => "leaving",
                _ if peer.is_some_and(|peer| peer.is_alive(now)) && !self.is_voter(member.node) => "joining",
                _ if peer.is_some_and(|peer| peer.is_alive(now) && is_stopping(peer)) => "stopping",
                _ if peer.is_some_and(|peer| peer.is_alive(now)) => "alive",
                Some(_) => "dead",
                None => "unknown",
            };
            MemberStatus { member, state, heartbeat: heartbeat.map(Cow::Borrowed) }
        })
    }

    pub(crate) fn metrics(&self, into: &mut Metrics) {
        self.chunks.metrics(into);
        self.schedule_metrics(into);
        let jobs = self.store.counts();
        into.gauge("scheduler_jobs{state=\"waiting\"}", "jobs by state", jobs.waiting as i64);
        into.gauge("scheduler_jobs{state=\"blocked\"}", "jobs by state", self.store.blocked_count() as i64);
        into.gauge("scheduler_jobs{state=\"held\"}", "jobs by state", jobs.with_workers as i64);
        into.gauge("scheduler_jobs{state=\"ended\"}", "jobs by state", jobs.ended as i64);
        into.gauge(
            "scheduler_ledger_bytes",
            "approximate size of all stored jobs in bytes",
            self.store.bytes() as i64,
        );
        into.counter(
            "scheduler_late_total",
            "late results, from attempts that had been abandoned",
            self.store.late(),
        );
        into.counter("scheduler_acknowledged_total", "job submissions this node answered", self.acknowledged);
        into.gauge(
            "scheduler_applied_index",
            "index of the last applied Raft log entry",
            self.store.applied() as i64,
        );
        into.gauge(
            "scheduler_term",
            "current Raft term, which increases with each election",
            self.raft.term() as i64,
        );
        let leads = self.raft.leader() == Some(self.me.node) && !self.is_stopped;
        into.gauge("scheduler_leads", "1 if this node is the leader, otherwise 0", i64::from(leads));
        let totals = self.store.topics.outbox.totals;
        into.gauge(
            "scheduler_notifications_pending",
            "webhook notifications waiting to be delivered",
            totals.pending() as i64,
        );
        into.counter(
            "scheduler_notifications_delivered_total",
            "notifications that a webhook has accepted",
            totals.delivered,
        );
        into.counter(
            "scheduler_notifications_dropped_total",
            "webhook notifications dropped without being delivered",
            totals.dropped,
        );
        let worker = self.worker.as_ref();
        into.gauge(
            "scheduler_running",
            "jobs running on this node",
            worker.map_or(0, Worker::running) as i64,
        );
        let started = worker.map_or(0, |worker| worker.started);
        into.counter("scheduler_started_total", "job attempts started on this node", started);
        let help = "job attempts stopped on this node because its lease expired";
        into.counter("scheduler_fenced_total", help, worker.map_or(0, |worker| worker.fenced));
    }
}
