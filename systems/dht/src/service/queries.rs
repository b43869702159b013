//! Commands about the cores themselves: each core is asked, and the results become one reply.

use super::DhtCore;
use crate::clients::client_info::Purpose;
use crate::clients::session::Session;
use crate::log::SEQUENCER;
use crate::message::{DhtContext, Message, QueryResult, Stamp};
use crate::stats::core_stats::CoreStats;
use crate::stats::info::{self, ServerInfo, SnapshotInfo};
use crate::stats::key_survey::KeyReport;
use crate::stats::latency::{self, LatencySeries};
use crate::stats::metrics_server;
use crate::stats::replication;
use crate::stats::slowlog::{self, SlowEvent};
use dht_data::acl::log::AclLogEntry;
use dht_data::commands::permissions::allows_on_all_keys;
use dht_data::commands::server_command::{LatencyQuery, Query};
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::commands::tracking::TrackingOptions;
use dht_data::keyspace::store::StoreId;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{Reply, ReplyTo};
use dht_data::sharding::request::ShardRequest;
use machine::id::Key;
use machine::{ConnId, CoreId, Instant, Ticket};
use web::RequestId;

const SCAN: usize = id_of("scan");
pub(super) const NOT_REPLICATED: Error =
    Error::new("ERR this server is not replicated: start it with --key-file");

/// A query whose answers are torn is repeated at most this often. A move takes only a few turns, so the first repetition nearly always
/// succeeds. After the last one, a client that was moving may be missing from the result.
const REPEATS_MAX: u16 = 1000;

/// A query that waits for results.
#[derive(Debug)]
pub(super) struct PendingQuery {
    asker: Asker,
    missing: usize,
    results: Results,
    repeats: u16,
}

#[derive(Debug)]
enum Asker {
    Client(ReplyTo),
    StatusPage(RequestId),
    /// A CLIENT TRACKING with REDIRECT.
    Tracker(ReplyTo, Box<TrackingOptions>),
    /// The shard that coordinates the moving of slots, which needs a count of keys or bytes for its plan. The number identifies its
    /// request.
    Coordinator(u64),
}

/// A query with the results that have arrived, in any order.
#[derive(Debug)]
struct Results {
    query: Query,
    server: ServerInfo,
    count: u64,
    text: String,
    error: Option<String>,
    cores: Vec<CoreStats>,
    slowlog: Vec<SlowEvent>,
    acl_log: Vec<AclLogEntry>,
    latency: Vec<LatencySeries>,
    /// The key statistics for the status page, merged from all cores. It is `None` if any core has not collected them yet.
    keys: Option<KeyReport>,
    client: Option<(CoreId, ConnId)>,
    stamps: Vec<Stamp>,
}

impl Results {
    fn new(query: Query, server: ServerInfo) -> Self {
        Self {
            query,
            server,
            count: 0,
            text: String::new(),
            error: None,
            cores: Vec::new(),
            slowlog: Vec::new(),
            acl_log: Vec::new(),
            latency: Vec::new(),
            keys: Some(KeyReport::default()),
            client: None,
            stamps: Vec::new(),
        }
    }

    fn add(&mut self, result: QueryResult) {
        match result {
            QueryResult::Count(count) => self.count += count,
            QueryResult::Text(text) => self.text.push_str(&text),
            QueryResult::Error(error) => self.error = Some(error),
            QueryResult::Stats(stats) => self.cores.push(*stats),
            QueryResult::Slowlog(events) => self.slowlog.extend(events),
            QueryResult::AclLog(entries) => self.acl_log.extend(entries),
            QueryResult::Latency(series) => latency::merge(&mut self.latency, series),
            QueryResult::KeySurvey(Some(report)) => {
                self.keys.iter_mut().for_each(|keys| keys.merge(report.clone()))
            }
            QueryResult::KeySurvey(None) => self.keys = None,
            QueryResult::Runtime(runtime) => self.server.runtime = Some(*runtime),
            QueryResult::Client(core, conn) => self.client = Some((CoreId(core), ConnId::from_bits(conn))),
        }
    }

    fn is_torn(&self) -> bool {
        self.query.depends_on_placement()
            && (self.stamps.windows(2).any(|pair| pair[0].epoch != pair[1].epoch)
                || self.stamps.iter().fold(0, |moves, stamp| moves ^ stamp.moves) != 0)
    }

    /// Discards the answers, except that killed clients stay counted.
    fn restart(&mut self) {
        let count = if matches!(self.query, Query::KillClients { .. }) { self.count } else { 0 };
        *self = Self { count, ..Self::new(self.query.clone(), core::mem::take(&mut self.server)) };
    }

    fn write(self, reply: &mut Reply<'_>) -> Result {
        if let Some(error) = self.error {
            return Err(error.into());
        }
        match &self.query {
            Query::Info(sections) => {
                reply.resp().verbatim(*b"txt", info::text(sections, &self.server, self.cores).as_bytes())
            }
            Query::Histograms(names) => info::write_histograms(&self.cores, names, &mut reply.resp()),
            Query::MemoryStats => info::write_memory(&self.cores, &mut reply.resp()),
            Query::ListClients(_) => reply.resp().verbatim(*b"txt", self.text.as_bytes()),
            Query::KillClients { is_old_form: false, .. } | Query::Unblock { .. } => {
                reply.count(self.count as usize)
            }
            Query::KillClients { .. } if self.count == 0 => return Err("ERR No such client".into()),
            Query::ClusterStatus => reply.resp().bulk(self.text.as_bytes()),
            Query::ChangeCluster(_) if !self.text.is_empty() => {
                return Err(format!("ERR {}", self.text).into());
            }
            Query::KillClients { .. }
            | Query::ChangeCluster(_)
            | Query::ResetStats
            | Query::Configure(_)
            | Query::Pause(_)
            | Query::ResetAclLog
            | Query::ResetSlowlog => reply.ok(),
            Query::AclLog(_) => {
                reply.array(self.acl_log.len());
                self.acl_log.iter().for_each(|entry| entry.write(&mut reply.resp()));
            }
            Query::Slowlog(count) => slowlog::write(self.slowlog, *count as usize, &mut reply.resp()),
            Query::SlowlogLen => reply.count(self.count.min(self.server.limits.slow_max.into()) as usize),
            Query::Latency(query) => latency::write(query, &self.latency, &mut reply.resp()),
            Query::Role => {
                let view = self.cores.iter().find_map(|stats| stats.view.as_ref());
                let view = view.map(|view| view.for_client(self.server.is_tls));
                let replicaof = self.cores.iter().find_map(|stats| stats.replicaof.as_ref());
                if !replicaof.is_some_and(|status| status.write_role(&mut reply.resp())) {
                    replication::write_role(view.as_deref(), &mut reply.resp());
                }
            }
            Query::KeySurvey | Query::FindClient(_) | Query::CountKeys(_) | Query::CountBytes(_) => {
                unreachable!("no client sends this query")
            }
        }
        Ok(())
    }
}

impl DhtCore {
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
        if matches!(query, Query::ClusterStatus | Query::ChangeCluster(_)) && self.replication.is_none() {
            return Err(NOT_REPLICATED);
        }
        let mut results = Results::new(query.clone(), self.server_info(session.port.store(), cx.now()));
        results.server.is_sentinel = session.info.purpose == Purpose::Sentinel;
        results.server.is_cluster |= session.routing.is_cluster_client;
        results.server.is_tls = session.info.is_tls;
        results.add(self.answer(&query, cx));
        results.stamps.push(self.stamp());
        if let Query::KillClients { filter, .. } = &mut results.query {
            // The requesting client is dealt with below, and not again if the query is repeated.
            filter.except = Some(session.info.id);
        }
        // The requesting client's session has been taken out of `Clients` for this event, so `answer` did not include it.
        match &query {
            Query::Info(_) => results.cores[0].tracking_clients += u64::from(session.tracking.is_some()),
            Query::ListClients(filter) if session.matches(filter) => {
                results.text.push_str(&session.describe(cx.now(), self.shard.core.0));
            }
            Query::KillClients { filter, .. }
                if !filter.skip_self
                    && session.info.is_old_enough(filter, cx.now())
                    && session.matches(filter) =>
            {
                results.count += 1;
                session.is_closing = true;
            }
            _ => {}
        }
        let needs_runtime = matches!(&query, Query::Info(sections) if sections.need_runtime());
        let missing = usize::from(self.shard.cores) - 1 + usize::from(needs_runtime);
        if missing == 0 {
            let _ = self.clients.try_reply(session, |reply| results.write(reply));
            return Ok(());
        }
        let id = self
            .queries
            .insert(PendingQuery {
                asker: Asker::Client(session.reserve_reply()),
                missing,
                results,
                repeats: 0,
            })
            .to_bits();
        session.is_at_barrier |= query.changes_all_cores();
        let message = Message::Query { id, query };
        for core in self.shard.other_cores() {
            self.engine.stats.counters.forwarded_to_core += 1;
            self.engine.outbox.send_in_order(core, &message, cx);
        }
        if needs_runtime {
            cx.collect_metrics(Ticket(id));
        }
        Ok(())
    }

    /// Responds to a request of the status page, once all cores have answered its query.
    pub(super) fn query_for_page(&mut self, query: Query, request: RequestId, cx: &mut impl DhtContext) {
        self.query_for(Asker::StatusPage(request), query, cx);
    }

    pub(super) fn count_for_plan(&mut self, number: u64, query: Query, cx: &mut impl DhtContext) {
        self.query_for(Asker::Coordinator(number), query, cx);
    }

    pub(super) fn find_redirect_target(
        &mut self,
        id: u64,
        reply_to: ReplyTo,
        options: Box<TrackingOptions>,
        cx: &mut impl DhtContext,
    ) {
        self.query_for(Asker::Tracker(reply_to, options), Query::FindClient(id), cx);
    }

    /// Passes a request to the replica on core 0. The replica answers with JSON, as it does for REPLICATION STATUS.
    pub(super) fn change_shards(
        &mut self,
        session: &mut Session,
        request: ShardRequest,
        cx: &mut impl DhtContext,
    ) -> Result {
        self.replication.as_ref().ok_or(NOT_REPLICATED)?;
        if self.engine.follows_primary() && matches!(request, ShardRequest::Start(_)) {
            return Err(
                "ERR slots cannot move while the cluster follows a Redis server: send REPLICAOF NO ONE first"
                    .into(),
            );
        }
        let results = Results::new(Query::ClusterStatus, self.server_info(None, cx.now()));
        let asker = Asker::Client(session.reserve_reply());
        let id = self.queries.insert(PendingQuery { asker, missing: 1, results, repeats: 0 }).to_bits();
        session.is_at_barrier = true;
        cx.send_to_core(SEQUENCER, Message::ChangeShards { id, request });
        Ok(())
    }

    fn query_for(&mut self, asker: Asker, query: Query, cx: &mut impl DhtContext) {
        let results = Results::new(query, self.server_info(None, cx.now()));
        self.ask_all_cores(PendingQuery { asker, missing: 0, results, repeats: 0 }, cx);
    }

    fn ask_all_cores(&mut self, pending: PendingQuery, cx: &mut impl DhtContext) {
        let query = pending.results.query.clone();
        let id = self.queries.insert(PendingQuery { missing: self.shard.cores.into(), ..pending }).to_bits();
        cx.send_to_all_cores(Message::Query { id, query });
    }

    pub(super) fn answer_core(&mut self, from: CoreId, id: u64, query: &Query, cx: &mut impl DhtContext) {
        let result = self.answer(query, cx);
        if self.shard.core == CoreId(0) && query.changes_all_cores() {
            self.shard.other_cores().for_each(|core| cx.send_to_core(core, Message::Repeat(query.clone())));
        }
        cx.send_to_core(from, Message::QueryDone { id, result, stamp: Some(self.stamp()) });
    }

    pub(super) fn on_query_result(
        &mut self,
        id: u64,
        result: QueryResult,
        stamp: Option<Stamp>,
        cx: &mut impl DhtContext,
    ) {
        let key = Key::from_bits(id);
        let Some(query) = self.queries.get_mut(key) else { return };
        query.results.add(result);
        query.results.stamps.extend(stamp);
        query.missing -= 1;
        if query.missing > 0 {
            return;
        }
        let Some(mut pending) = self.queries.remove(key) else { return };
        if pending.results.is_torn() && pending.repeats < REPEATS_MAX {
            pending.repeats += 1;
            pending.results.restart();
            return self.ask_all_cores(pending, cx);
        }
        let PendingQuery { asker, results, .. } = pending;
        match asker {
            Asker::Tracker(to, options) => self.on_client_found(to, *options, results.client, cx),
            Asker::Client(to) => self.clients.reply_late(to, |reply| results.write(reply), cx),
            Asker::Coordinator(number) => self
                .engine
                .role
                .replica_mut()
                .into_iter()
                .for_each(|replica| replica.report_count(number, results.count, cx)),
            Asker::StatusPage(request) if results.query == Query::ClusterStatus => {
                // A node without replication has no status, and responds with `null`.
                let json: serde_json::Value = serde_json::from_str(&results.text).unwrap_or_default();
                self.metrics_server.respond_json(request, 200, &json, cx);
            }
            Asker::StatusPage(request) => {
                // The page needs no password. Key names can be secret, so the page shows them only if anyone could also read them over RESP
                // without a password.
                let users = &self.clients.users;
                let shows_names = users.is_open()
                    && allows_on_all_keys(users.default_user(), &COMMANDS[SCAN], &[b"scan", b"0"])
                    && self.config.resp.is_some();
                let json = metrics_server::keys_as_json(results.keys, shows_names);
                self.metrics_server.respond_json(request, 200, &json, cx);
            }
        }
    }

    pub(super) fn answer(&mut self, query: &Query, cx: &mut impl DhtContext) -> QueryResult {
        let stats = &mut self.engine.stats;
        match query {
            Query::Info(_) | Query::MemoryStats | Query::Histograms(_) | Query::Role => {
                self.engine.stores.iter().for_each(|store| store.programs.interpreter.collect_garbage());
                return QueryResult::Stats(Box::new(self.core_stats()));
            }
            Query::ListClients(filter) => return QueryResult::Text(self.clients.list(filter, cx.now())),
            Query::KillClients { filter, .. } => {
                return QueryResult::Count(self.clients.kill(filter, cx) as u64);
            }
            Query::FindClient(id) => {
                if let Some(conn) = self.pin_redirect_target(*id, cx) {
                    return QueryResult::Client(self.shard.core.0, conn.to_bits());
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
            Query::CountKeys(slots) => return QueryResult::Count(self.engine.count_keys_in(slots)),
            Query::CountBytes(slots) => return QueryResult::Count(self.engine.count_bytes_in(slots)),
            Query::KeySurvey => return QueryResult::KeySurvey(self.engine.survey_keys(cx)),
            Query::ClusterStatus => {
                return QueryResult::Text(
                    self.engine
                        .role
                        .replica()
                        .into_iter()
                        .map(|replica| replica.view().status_json())
                        .collect(),
                );
            }
            Query::ChangeCluster(change) => {
                if let Some(Err(why)) =
                    self.engine.role.replica_mut().map(|replica| replica.administer(*change, cx))
                {
                    return QueryResult::Text(why);
                }
            }
            Query::AclLog(count) => {
                return QueryResult::AclLog(self.acl_log.newest(*count as usize, cx.wall_time().millis()));
            }
            Query::ResetAclLog => self.acl_log.clear(),
            Query::Pause(pause) => self.set_pause(*pause, cx),
            Query::ResetSlowlog => stats.slowlog.events.clear(),
            Query::ResetStats => {
                let current = self.core_stats();
                self.engine.stats.reset(current);
                self.engine.stores.iter_mut().for_each(|store| store.bytes_peak = 0);
            }
            Query::Configure(changes) => self.configure_node(changes, cx),
        }
        QueryResult::Count(0)
    }

    /// The counters of all parts of this core.
    pub(super) fn core_stats(&self) -> CoreStats {
        let mut stats = self.engine.report();
        self.clients.report(&mut stats);
        stats.arrangement = self.arrangement_stats();
        stats.forwarded = self.nodes.forwarded;
        stats.forward_failures = self.nodes.failed;
        stats
    }

    pub(super) fn server_info(&self, port_store: Option<StoreId>, now: Instant) -> ServerInfo {
        let running_seconds = self.snapshots.began_at.map(|began_at| now.since(began_at).as_secs());
        ServerInfo {
            pid: self.config.pid,
            host: self.host.clone(),
            policy: self.settings.policy(self.config.limits.policy),
            port: self.config.resp.map_or(0, |at| at.port()),
            tls_port: self.tls.port,
            uptime_seconds: now.since(self.started_at).as_secs(),
            now,
            limits: self.config.limits,
            cores: self.shard.cores,
            durability: self.config.durability,
            snapshots: SnapshotInfo { running_seconds, ..self.snapshots.info },
            is_cluster: port_store.is_some(),
            port_store,
            is_sentinel: false,
            is_tls: false,
            runtime: None,
        }
    }
}
