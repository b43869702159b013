//! The configuration in effect on a core, and the time limits that follow from it.

use crate::config::Config;
use crate::stats::info::{ServerInfo, SnapshotInfo};
use core::time::Duration;
use dht_data::config::settings::Settings;
use dht_data::config::{Limits, parameters};
use dht_data::keyspace::store::StoreId;
use machine::{Instant, ShardInfo};
use std::net::SocketAddr;
use wire::cluster_auth::Key;

/// Requests wait for this many election timeouts before they are refused, which is enough for two elections.
const PATIENCE_TIMEOUTS: u32 = 6;
/// For this long after start-up, a node that has not yet seen a leader lets requests wait instead of refusing them, because it may still be
/// creating or joining a cluster.
const START_UP_PATIENCE: Duration = Duration::from_secs(4);
/// A forwarded request is retried for longer than a request normally waits for a leader, because moving slots may involve several
/// elections. This is the ratio of the two time limits.
const PATIENCE_FACTOR: u32 = 4;

/// The values that all subsystems may read. After start-up, only CONFIG SET, a reload and the appearance of a second shard change them.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) shard: ShardInfo,
    pub(super) config: Config,
    /// The path of the Unix socket that the runtime has added to the RESP listener; empty for none.
    pub(super) unix_socket: Box<str>,
    pub(super) started_at: Instant,
}

impl Node {
    pub(super) fn election_timeout(&self) -> Duration {
        self.config.replication.as_ref().map_or(Duration::ZERO, |config| config.election_timeout)
    }

    pub(super) fn patience(&self) -> Duration {
        self.election_timeout() * PATIENCE_TIMEOUTS
    }

    pub(super) fn forwarding_patience(&self) -> Duration {
        self.patience() * PATIENCE_FACTOR
    }

    pub(super) fn is_starting(&self, now: Instant) -> bool {
        now.since(self.started_at) < START_UP_PATIENCE
    }

    pub(super) fn cluster_key(&self) -> &Key {
        &self.config.replication.as_ref().expect("only a replicated node has pipes").key
    }

    pub(super) fn sentinel_port(&self) -> Option<SocketAddr> {
        self.config.replication.as_ref()?.sentinel_port
    }

    pub(super) fn sentinel_name(&self) -> &str {
        &self.config.replication.as_ref().expect("only a replicated node has a Sentinel port").sentinel_name
    }

    /// Returns the limits in effect.
    #[inline]
    pub(super) fn limits(&self) -> &Limits {
        &self.config.settings.limits
    }

    /// Returns the parameters of CONFIG GET with the values in `settings`, except the harmless ones.
    pub(super) fn parameters(&self, settings: &Settings) -> Vec<(&'static str, String)> {
        parameters::all(settings, self.config.durability, &self.config.network, &self.unix_socket)
    }

    pub(super) fn warn(&self, sentence: &str) {
        self.config.hooks.warn.inspect(|warn| warn(sentence));
    }

    /// Returns the facts about the server that INFO shows, without those about snapshots and dumps.
    pub(super) fn server_info(&self, port_store: Option<StoreId>, now: Instant) -> ServerInfo {
        ServerInfo {
            host: self.config.host.clone(),
            port: self.config.network.resp.map_or(0, |at| at.port()),
            tls_port: self.config.network.tls.port,
            uptime_seconds: now.since(self.started_at).as_secs(),
            now,
            limits: *self.limits(),
            cores: self.shard.cores,
            durability: self.config.durability,
            is_append_only: false,
            snapshots: SnapshotInfo::default(),
            dumps: None,
            is_cluster: port_store.is_some(),
            port_store,
            is_sentinel: false,
            is_tls: false,
            runtime: None,
        }
    }
}
