//! Commands about the cores themselves: each core is asked, and the results become one reply.

mod results;

use super::idle_cores::IdleAnswers;
use super::node::Node;
use crate::clients::Clients;
use crate::clients::client_info::Purpose;
use crate::clients::session::Session;
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::message::{ArchivedQueryResult, DhtContext, Message, QueryResult, Stamp, unarchive};
use crate::stats::info::ServerInfo;
use crate::stats::metrics_server;
use crate::stats::runtime_stats::RuntimeStats;
use dht_data::commands::permissions::allows_on_all_keys;
use dht_data::commands::server_command::Query;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::commands::tracking::TrackingOptions;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::ReplyTo;
use dht_data::sharding::request::ShardRequest;
use machine::id::Key;
use machine::{ConnId, CoreId, ShardInfo, Slab, Ticket};
use results::Results;
use web::RequestId;

const SCAN: usize = id_of("scan");
pub(super) const NOT_REPLICATED: Error =
    Error::new("ERR this server is not replicated: start it with --key-file");

/// A query whose answers are torn is repeated at most this often. A move takes only a few turns, so the first repetition nearly always
/// succeeds. After the last one, a client that was moving may be missing from the result.
const REPEATS_MAX: u16 = 1000;

/// The queries that this core has asked.
#[derive(Debug, Default)]
pub(super) struct Queries {
    pending: Slab<PendingQuery>,
    /// The queries for which the runtime's counters are being collected.
    collecting: Vec<u64>,
    /// The queries that have arrived since that collection began. They share the next one.
    uncollected: Vec<u64>,
    pub(super) idle: IdleAnswers,
}

pub(super) enum Answer<'a> {
    Core(&'a ArchivedQueryResult, Option<Stamp>),
    /// The answer of an idle core, which may be reused.
    Idle(CoreId, &'a ArchivedQueryResult, Stamp),
    /// The runtime's counters, which the asking core collects itself.
    Runtime(RuntimeStats),
}

/// The result of a finished query, for the [`Asker`] of the same name.
pub(super) enum Finished {
    StatusPage(RequestId, serde_json::Value),
    Tracker(ReplyTo, Box<TrackingOptions>, Option<(CoreId, ConnId)>),
    Coordinator { number: u64, count: u64 },
}

/// A query that waits for results.
#[derive(Debug)]
struct PendingQuery {
    asker: Asker,
    missing: usize,
    results: Results,
    repeats: u16,
}

#[derive(Debug)]
pub(super) enum Asker {
    Client(ReplyTo),
    StatusPage(RequestId),
    /// A CLIENT TRACKING with REDIRECT.
    Tracker(ReplyTo, Box<TrackingOptions>),
    /// The shard that coordinates the moving of slots, which needs a count of keys or bytes for its plan. The number identifies its
    /// request.
    Coordinator(u64),
}

impl Queries {
    /// Begins a client's query, which this core has already answered.
    pub(super) fn ask_other_cores(
        &mut self,
        session: &mut Session,
        query: Query,
        server: ServerInfo,
        (answer, stamp): (QueryResult, Stamp),
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let mut results = Results::new(query.clone(), server);
        results.server.is_sentinel = session.info.purpose == Purpose::Sentinel;
        results.server.is_cluster |= session.routing.is_cluster_client;
        results.server.is_tls = session.info.is_tls;
        results.add(answer);
        results.stamps.push(stamp);
        if let Query::KillClients { filter, .. } = &mut results.query {
            // The requesting client is dealt with below, and not again if the query is repeated.
            filter.except = Some(session.info.id);
        }
        // The requesting client's session has been taken out of `Clients` for this event, so `answer` did not include it.
        match &query {
            Query::Info(_) => results.cores[0].tracking_clients += u64::from(session.tracking.is_on()),
            Query::ListClients(filter) if session.matches(filter) => {
                results.text.push_str(&session.describe(cx.now(), cx.core().0));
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
        let asked = self.add_idle_answers(&mut results, cx.shard());
        let missing = asked.len() + usize::from(needs_runtime);
        let next = if missing == 0 { results.next_query() } else { None };
        if missing == 0 && next.is_none() {
            let _ = clients.try_reply(session, |reply| results.write(reply));
            return;
        }
        let asker = Asker::Client(session.reserve_reply());
        session.held.at_barrier |= query.changes_all_cores();
        if let Some(next) = next {
            results.restart(next);
            return self.ask_all_cores(PendingQuery { asker, missing, results, repeats: 1 }, cx);
        }
        let id = self.pending.insert(PendingQuery { asker, missing, results, repeats: 0 }).to_bits();
        let message = Message::Query { id, query };
        for core in asked {
            engine.stats.counters.forwarded_to_core += 1;
            engine.send_in_order(core, &message, cx);
        }
        if needs_runtime {
            self.uncollected.push(id);
            if self.collecting.is_empty() {
                self.next_collection(cx);
            }
        }
    }

    /// Adds the answers that are kept for idle cores, and returns the cores that must be asked.
    fn add_idle_answers(&mut self, results: &mut Results, shard: ShardInfo) -> Vec<CoreId> {
        let mut asked: Vec<CoreId> = shard.other_cores().collect();
        let may_be_outdated = core::mem::take(&mut self.idle.may_be_outdated);
        // An earlier query, such as CONFIG RESETSTAT in the same pipeline, may be about to change the answers.
        if !may_be_outdated && self.pending.is_empty() {
            asked.retain(|core| {
                let Some((answer, stamp)) = self.idle.get(*core, &results.query) else { return true };
                results.add(answer);
                results.stamps.push(stamp);
                false
            });
        }
        asked
    }

    /// Begins to collect the runtime's counters if a query needs them. Returns the queries of the previous collection.
    pub(super) fn next_collection(&mut self, cx: &mut impl DhtContext) -> Vec<u64> {
        if let Some(id) = self.uncollected.first() {
            self.idle.collect_runtime(Ticket(*id), cx);
        }
        core::mem::replace(&mut self.collecting, core::mem::take(&mut self.uncollected))
    }

    /// Passes a request to the replica on core 0. The replica answers with JSON, as it does for REPLICATION STATUS.
    pub(super) fn change_shards(
        &mut self,
        session: &mut Session,
        request: ShardRequest,
        engine: &Engine,
        node: &Node,
        cx: &mut impl DhtContext,
    ) -> Result {
        node.config.replication.as_ref().ok_or(NOT_REPLICATED)?;
        if engine.following.follows_primary() && matches!(request, ShardRequest::Start(_)) {
            return Err(
                "ERR slots cannot move while the cluster follows a Redis server: send REPLICAOF NO ONE first"
                    .into(),
            );
        }
        let results = Results::new(Query::ClusterStatus, node.server_info(None, cx.now()));
        let asker = Asker::Client(session.reserve_reply());
        let id = self.pending.insert(PendingQuery { asker, missing: 1, results, repeats: 0 }).to_bits();
        session.held.at_barrier = true;
        cx.send_to_core(SEQUENCER, Message::ChangeShards { id, request });
        Ok(())
    }

    pub(super) fn ask(&mut self, asker: Asker, query: Query, node: &Node, cx: &mut impl DhtContext) {
        let results = Results::new(query, node.server_info(None, cx.now()));
        self.ask_all_cores(PendingQuery { asker, missing: 0, results, repeats: 0 }, cx);
    }

    fn ask_all_cores(&mut self, pending: PendingQuery, cx: &mut impl DhtContext) {
        let query = pending.results.query.clone();
        let id = self.pending.insert(PendingQuery { missing: cx.shard().cores.into(), ..pending }).to_bits();
        cx.send_to_all_cores(Message::Query { id, query });
    }

    /// Adds a result. After the last one, replies to the client, or returns the outcome if the asker is not a client.
    pub(super) fn on_result(
        &mut self,
        id: u64,
        answer: Answer<'_>,
        clients: &mut Clients,
        config: &Config,
        cx: &mut impl DhtContext,
    ) -> Option<Finished> {
        let key = Key::from_bits(id);
        let query = self.pending.get_mut(key)?;
        match answer {
            Answer::Core(result, stamp) => query.results.add_archived(result, stamp),
            Answer::Idle(core, result, stamp) => {
                self.idle.insert(core, &query.results.query, unarchive(result), stamp);
                query.results.add_archived(result, Some(stamp));
            }
            Answer::Runtime(stats) => query.results.server.runtime = Some(stats),
        }
        query.missing -= 1;
        if query.missing > 0 {
            return None;
        }
        let mut pending = self.pending.remove(key)?;
        if let Some(next) = pending.results.next_query().filter(|_| pending.repeats < REPEATS_MAX) {
            pending.repeats += 1;
            pending.results.restart(next);
            self.ask_all_cores(pending, cx);
            return None;
        }
        let PendingQuery { asker, results, .. } = pending;
        match asker {
            Asker::Tracker(to, options) => Some(Finished::Tracker(to, options, results.client)),
            Asker::Client(to) => {
                clients.reply_late(to, |reply| results.write(reply), cx);
                None
            }
            Asker::Coordinator(number) => Some(Finished::Coordinator { number, count: results.count }),
            Asker::StatusPage(request) if results.query == Query::ClusterStatus => {
                // A node without replication has no status, and responds with `null`.
                Some(Finished::StatusPage(request, serde_json::from_str(&results.text).unwrap_or_default()))
            }
            Asker::StatusPage(request) => {
                // The page needs no password. Key names can be secret, so the page shows them only if anyone could also read them over RESP
                // without a password.
                let users = &clients.users;
                let shows_names = users.is_open()
                    && allows_on_all_keys(users.default_user(), &COMMANDS[SCAN], &[b"scan", b"0"])
                    && config.network.resp.is_some();
                Some(Finished::StatusPage(request, metrics_server::keys_as_json(results.keys, shows_names)))
            }
        }
    }
}
