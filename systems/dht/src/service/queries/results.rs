//! Merges the answers of the cores to a query, and writes the reply.

use crate::message::{ArchivedQueryResult, QueryResult, Stamp, unarchive};
use crate::stats::core_stats::CoreStats;
use crate::stats::info::{self, ServerInfo};
use crate::stats::key_survey::KeyReport;
use crate::stats::latency::{self, LatencySeries};
use crate::stats::replication;
use crate::stats::slowlog::{self, SlowEvent};
use dht_data::acl::log::AclLogEntry;
use dht_data::commands::server_command::Query;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::Reply;
use machine::{ConnId, CoreId};

/// A query with the results that have arrived, in any order.
#[derive(Debug)]
pub(super) struct Results {
    pub(super) query: Query,
    pub(super) server: ServerInfo,
    pub(super) count: u64,
    pub(super) text: String,
    error: Option<String>,
    pub(super) cores: Vec<CoreStats>,
    slowlog: Vec<SlowEvent>,
    acl_log: Vec<AclLogEntry>,
    latency: Vec<LatencySeries>,
    /// The key statistics for the status page, merged from all cores. It is `None` if any core has not collected them yet.
    pub(super) keys: Option<KeyReport>,
    pub(super) client: Option<(CoreId, ConnId)>,
    pub(super) stamps: Vec<Stamp>,
}

impl Results {
    pub(super) fn new(query: Query, server: ServerInfo) -> Self {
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

    pub(super) fn add(&mut self, result: QueryResult) {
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
            QueryResult::Client(core, conn) => self.client = Some((CoreId(core), ConnId::from_bits(conn))),
        }
    }

    /// Adds a result from a message. Texts and statistics are read in place, which saves an allocation.
    pub(super) fn add_archived(&mut self, result: &ArchivedQueryResult, stamp: Option<Stamp>) {
        match result {
            ArchivedQueryResult::Text(text) => self.text.push_str(text),
            ArchivedQueryResult::Stats(stats) => self.cores.push(unarchive(stats.get())),
            other => self.add(unarchive(other)),
        }
        self.stamps.extend(stamp);
    }

    /// Returns the query that must follow once all answers have arrived, or `None` if the result is final.
    ///
    /// CLIENT PAUSE waits for the requests that were read before all cores paused. Those have been executed after the first drain. The
    /// second drain lets the cores send the last effects to the log, and serve the blocked clients that those requests have woken.
    pub(super) fn next_query(&self) -> Option<Query> {
        match self.query {
            Query::Pause(Some(_)) => Some(Query::Drain { is_last: false }),
            Query::Drain { is_last: false } => Some(Query::Drain { is_last: true }),
            _ => self.is_torn().then(|| self.query.clone()),
        }
    }

    fn is_torn(&self) -> bool {
        self.query.depends_on_placement()
            && (self.stamps.windows(2).any(|pair| pair[0].epoch != pair[1].epoch)
                || self.stamps.iter().fold(0, |moves, stamp| moves ^ stamp.moves) != 0)
    }

    /// Discards the answers, except that killed clients stay counted.
    pub(super) fn restart(&mut self, query: Query) {
        let count = if matches!(self.query, Query::KillClients { .. }) { self.count } else { 0 };
        *self = Self { count, ..Self::new(query, core::mem::take(&mut self.server)) };
    }

    pub(super) fn write(self, reply: &mut Reply<'_>) -> Result {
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
            | Query::Drain { .. }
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
                    replication::write_role(
                        view.as_deref(),
                        &replication::replicas_of(&self.cores),
                        &mut reply.resp(),
                    );
                }
            }
            Query::KeySurvey | Query::FindClient(_) | Query::CountKeys(_) | Query::CountBytes(_) => {
                unreachable!("no client sends this query")
            }
        }
        Ok(())
    }
}
