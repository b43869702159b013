//! Commands about the cores themselves: each is asked, and the results become one reply.

use super::Dht;
use crate::clients::session::Session;
use crate::message::{CoreQuery, DhtContext, Message, PartialResult};
use crate::multi_core::combined_reply::{Combine, CombinedReply};
use crate::protocol::reply::ReplyTo;
use crate::stats::core_stats::CoreStats;
use crate::stats::info::{ServerInfo, SnapshotInfo};
use machine::id::Key;
use machine::{CoreId, Instant, Ticket};

/// A query that waits for results.
#[derive(Debug)]
pub(super) struct PendingQuery {
    reply_to: ReplyTo,
    /// Results that have yet to come.
    missing: usize,
    reply: CombinedReply,
}

impl Dht {
    /// Asks every core, this one included.
    pub(super) fn query_every_core(
        &mut self,
        session: &mut Session,
        query: CoreQuery,
        mut combine: Combine,
        cx: &mut impl DhtContext,
    ) {
        if let Combine::Info { server, .. } = &mut combine {
            **server = self.server_info(session.is_at_core_port, cx.now());
        }
        let mut reply = self.combined(combine);
        reply.add(self.answer(query.clone(), cx));
        // The session of the client is taken out, so it is not among those that were asked.
        match &query {
            CoreQuery::Clients(filter) if filter.matches(&session.info) => {
                reply.add(PartialResult::Text(session.describe(cx.now(), self.shard.core.0)));
            }
            CoreQuery::KillClients(filter) if !filter.skip_self && filter.matches(&session.info) => {
                reply.add(PartialResult::Count(1));
                session.is_closing = true;
            }
            _ => {}
        }
        let (format, needs_runtime) = (session.format(), reply.needs_runtime());
        let missing = usize::from(self.shard.cores) - 1 + usize::from(needs_runtime);
        if missing == 0 {
            return self.clients.reply(session, reply, format, cx);
        }
        let reply_to = session.reserve_reply(format);
        let id = self.queries.insert(PendingQuery { reply_to, missing, reply }).to_bits();
        for core in self.shard.other_cores() {
            self.ask_core(core, &Message::Query { id, query: query.clone() }, None, cx);
        }
        if needs_runtime {
            cx.collect_metrics(Ticket(id));
        }
    }

    /// Answers the query of another core.
    pub(super) fn answer_core(&mut self, from: CoreId, id: u64, query: CoreQuery, cx: &mut impl DhtContext) {
        let result = self.answer(query, cx);
        self.messages.send(from, &Message::QueryDone { id, result }, None, cx);
    }

    /// A result for a query of this core's clients has come.
    pub(super) fn query_done(&mut self, id: u64, result: PartialResult, cx: &mut impl DhtContext) {
        let key = Key::from_bits(id);
        let Some(query) = self.queries.get_mut(key) else { return };
        query.reply.add(result);
        query.missing -= 1;
        if query.missing == 0
            && let Some(PendingQuery { reply_to, reply, .. }) = self.queries.remove(key)
        {
            self.clients.reply_late(reply_to, reply, cx);
        }
    }

    fn answer(&mut self, query: CoreQuery, cx: &mut impl DhtContext) -> PartialResult {
        match query {
            CoreQuery::Stats => PartialResult::Stats(Box::new(self.core_stats())),
            CoreQuery::ResetStats => {
                self.stats.reset(self.core_stats());
                self.keyspace.reset_stats();
                PartialResult::Done
            }
            CoreQuery::Clients(filter) => PartialResult::Text(self.clients.list(&filter, cx.now())),
            CoreQuery::KillClients(filter) => PartialResult::Count(self.clients.kill(&filter, cx) as i64),
            CoreQuery::Configure(changes) => {
                changes.into_iter().for_each(|change| change.apply(&mut self.config.limits));
                self.apply_limits(cx);
                PartialResult::Done
            }
            CoreQuery::Slowlog(count) => PartialResult::Slowlog(self.stats.slowlog.newest(count as usize)),
            CoreQuery::SlowlogLen => PartialResult::Count(self.stats.slowlog.events.len() as i64),
            CoreQuery::ResetSlowlog => {
                self.stats.slowlog.events.clear();
                PartialResult::Done
            }
            CoreQuery::Latency => PartialResult::Latency(self.stats.latency.series.clone()),
            CoreQuery::ResetLatency(events) => PartialResult::Latency(self.stats.latency.reset(&events)),
        }
    }

    /// What all parts of this core count.
    pub(super) fn core_stats(&self) -> CoreStats {
        let mut stats = self.stats.report();
        self.keyspace.report(&mut stats);
        self.clients.report(&mut stats);
        (stats.forwarded, stats.forward_failures) = (self.nodes.forwarded, self.nodes.failed);
        stats.slots = self.cluster.own_slot_count() as u64;
        stats
    }

    fn server_info(&self, is_cluster: bool, now: Instant) -> ServerInfo {
        let snapshots = &self.keyspace.store.snapshots;
        let running_seconds = snapshots.began_at.map(|began_at| now.since(began_at).as_secs());
        ServerInfo {
            pid: self.config.pid,
            port: self.config.resp.map_or(0, |at| at.port()),
            uptime_seconds: now.since(self.started_at).as_secs(),
            now,
            limits: self.config.limits,
            cores: self.shard.cores,
            durability: self.config.durability,
            snapshots: SnapshotInfo { running_seconds, ..snapshots.info },
            is_cluster,
            core: self.shard.core.0,
            runtime: None,
        }
    }
}
