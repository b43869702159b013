//! Answers a [query](super::queries) from the state of this core's subsystems, and passes the outcome of a finished query on.

use super::Dht;
use super::idle_cores::Activity;
use super::queries::{Answer, Finished, NOT_REPLICATED};
use crate::clients::session::Session;
use crate::log::SEQUENCER;
use crate::message::{DhtContext, Message, QueryResult};
use crate::stats::core_stats::CoreStats;
use crate::stats::info::ServerInfo;
use dht_data::commands::server_command::{LatencyQuery, Query};
use dht_data::config::parameters::ConfigChange;
use dht_data::protocol::errors::Result;
use machine::CoreId;

impl Dht {
    /// Asks every core, including this one.
    pub(super) fn query_every_core(
        &mut self,
        session: &mut Session,
        query: Query,
        cx: &mut impl DhtContext,
    ) -> Result {
        if let Query::KillClients { filter, .. } = &query
            && let Some(user) = filter.user.as_ref().filter(|user| self.clients.users.get(user).is_none())
        {
            return Err(format!("ERR No such user '{user}'").into());
        }
        if matches!(query, Query::ClusterStatus | Query::ChangeCluster(_))
            && self.node.config.replication.is_none()
        {
            return Err(NOT_REPLICATED);
        }
        let snapshots = self.snapshots.status.info(cx.now());
        let dumps = self.dumps.as_ref().map(|dumps| dumps.info(cx.now()));
        let is_append_only = self.is_append_only();
        let server = ServerInfo {
            is_append_only,
            snapshots,
            dumps,
            ..self.node.server_info(session.port.store(), cx.now())
        };
        let own = (self.answer(&query, cx), self.transfers.stamp(&self.engine));
        self.queries.ask_other_cores(session, query, server, own, &mut self.clients, &mut self.engine, cx);
        Ok(())
    }

    pub(super) fn answer_core(&mut self, from: CoreId, id: u64, query: &Query, cx: &mut impl DhtContext) {
        if !query.is_monitoring() {
            self.activity.begin_event(cx);
        }
        if let Query::Drain { .. } = query {
            return self.pause_drains.begin(from, id, &mut self.engine);
        }
        let result = self.answer(query, cx);
        if self.node.shard.core == CoreId(0) && query.changes_all_cores() {
            for core in self.node.shard.other_cores() {
                cx.send_to_core(core, Message::Repeat(query.clone()));
            }
        }
        let stamp = self.transfers.stamp(&self.engine);
        if from == CoreId(0) && self.lasts_until_next_event(&result) {
            self.activity = Activity::Cached;
            cx.send_to_core(from, Message::IdleAnswer { id, result, stamp });
        } else {
            cx.send_to_core(from, Message::QueryDone { id, result, stamp: Some(stamp) });
        }
    }

    fn lasts_until_next_event(&self, result: &QueryResult) -> bool {
        let changes_by_itself = match result {
            // The entries include their ages.
            QueryResult::AclLog(entries) => !entries.is_empty(),
            // The latency monitor also times the queries.
            QueryResult::Latency(_) => self.engine.stats.latency.is_enabled(),
            _ => false,
        };
        !changes_by_itself
            && self.activity != Activity::Busy
            && self.node.shard.core.0 >= self.engine.cluster.arrangement().active_cores
            && self.clients.is_empty()
    }

    pub(super) fn on_query_result(&mut self, id: u64, answer: Answer<'_>, cx: &mut impl DhtContext) {
        match self.queries.on_result(id, answer, &mut self.clients, &self.node.config, cx) {
            None => {}
            Some(Finished::StatusPage(request, json)) => {
                self.metrics_server.respond_json(request, 200, &json, cx)
            }
            Some(Finished::Tracker(to, options, target)) => {
                self.trackers().on_client_found(to, *options, target, cx)
            }
            Some(Finished::Coordinator { number, count }) => {
                if let Some(replica) = self.engine.role.replica_mut() {
                    replica.shards.report_count(number, count, cx);
                }
            }
        }
    }

    pub(super) fn answer(&mut self, query: &Query, cx: &mut impl DhtContext) -> QueryResult {
        let stats = &mut self.engine.stats;
        match query {
            Query::Info(_) | Query::MemoryStats | Query::Histograms(_) | Query::Role => {
                if matches!(query, Query::Info(sections) if sections.has("memory", true)) {
                    self.engine
                        .data
                        .stores
                        .iter()
                        .for_each(|store| store.programs.interpreter.collect_garbage());
                }
                let mut report = Box::new(self.core_stats());
                if matches!(query, Query::Histograms(_))
                    || matches!(query, Query::Info(sections) if sections.need_command_times())
                {
                    self.engine.stats.report_times(&mut report);
                }
                return QueryResult::Stats(report);
            }
            Query::ListClients(filter) => return QueryResult::Text(self.clients.list(filter, cx.now())),
            Query::KillClients { filter, .. } => {
                return QueryResult::Count(self.clients.kill(filter, cx) as u64);
            }
            Query::FindClient(id) => {
                if let Some(conn) = self.trackers().pin_redirect_target(*id, cx) {
                    return QueryResult::Client(self.node.shard.core.0, conn.to_bits());
                }
            }
            Query::Unblock { id, is_error } => {
                let error = is_error.then(|| "UNBLOCKED client unblocked via CLIENT UNBLOCK".into());
                return QueryResult::Count(self.clients.unblock(*id, error, cx).into());
            }
            Query::Slowlog(count) => return QueryResult::Slowlog(stats.slowlog.newest(*count as usize)),
            Query::SlowlogLen => return QueryResult::Count(stats.slowlog.events.len() as u64),
            Query::Latency(LatencyQuery::Reset(events)) => {
                return QueryResult::Latency(stats.latency.reset(events));
            }
            Query::Latency(_) => return QueryResult::Latency(stats.latency.series.clone()),
            Query::CountKeys(slots) => {
                return QueryResult::Count(self.engine.data.count_keys_in(
                    slots,
                    &self.engine.cluster,
                    self.engine.role.shard(),
                ));
            }
            Query::CountBytes(slots) => {
                return QueryResult::Count(self.engine.data.count_bytes_in(
                    slots,
                    &self.engine.cluster,
                    self.engine.role.shard(),
                ));
            }
            Query::KeySurvey => {
                return QueryResult::KeySurvey(self.engine.surveys.request(&mut self.engine.data, cx));
            }
            Query::ClusterStatus => {
                let json = self.engine.role.replica().map(|replica| replica.view().status_json());
                return QueryResult::Text(json.unwrap_or_default());
            }
            Query::ChangeCluster(change) => {
                if let Some(Err(why)) =
                    self.engine.role.replica_mut().map(|replica| replica.administer(*change, cx))
                {
                    return QueryResult::Text(why);
                }
            }
            Query::AclLog(count) => {
                let entries = self.permissions.log().newest(*count as usize, cx.wall_time().millis());
                return QueryResult::AclLog(entries);
            }
            Query::ResetAclLog => self.permissions.log().clear(),
            Query::Pause(pause) => self.set_pause(*pause, cx),
            Query::Drain { .. } => unreachable!("a drain is answered at the end of a turn"),
            Query::ResetSlowlog => stats.slowlog.events.clear(),
            Query::ResetStats => {
                let current = self.core_stats();
                self.engine.stats.reset(current);
                self.replicas.counters = Default::default();
                self.engine.data.stores.iter_mut().for_each(|store| store.bytes_peak = 0);
            }
            Query::Configure(changes) => {
                // This happens before the client gets its reply, so that its next INFO shows the rewrite.
                if let Some(scheduler) = self
                    .dump_scheduler
                    .as_mut()
                    .filter(|_| changes.iter().any(ConfigChange::announces_backup))
                {
                    scheduler.prepare_backup(&mut self.engine, cx);
                }
                self.node_settings.change(changes);
                self.node_settings.apply(&mut self.clients, &mut self.engine, &mut self.node, cx);
            }
        }
        QueryResult::Count(0)
    }

    /// The counters of all parts of this core.
    pub(super) fn core_stats(&self) -> CoreStats {
        let mut stats = self.engine.report();
        self.clients.report(&mut stats);
        stats.unsaved = self.dumps.as_ref().map_or(stats.unsaved, |dumps| dumps.unsaved(&self.engine));
        if let Some(scheduler) = &self.dump_scheduler {
            stats.is_rewriting = scheduler.rewrites.is_in_progress();
            stats.has_rewrite_failed = scheduler.rewrites.has_last_failed();
        }
        stats.replicas = (self.node.shard.core == SEQUENCER).then(|| self.replicas.status(&self.engine));
        stats.arrangement = self.spreading.stats(&self.engine);
        stats.forwarded = self.nodes.forwarded;
        stats.forward_failures = self.nodes.failed;
        stats
    }
}
