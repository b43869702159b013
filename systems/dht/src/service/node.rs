//! The configuration in effect on a core, and the time limits that follow from it.

use crate::node_config::Host;
use crate::node_config::replication::Replication;
use crate::stats::info::{ServerInfo, SnapshotInfo};
use core::time::Duration;
use dht_data::config::access_control::AccessControl;
use dht_data::config::encoding_parameters::EncodingParameters;
use dht_data::config::settings::Settings;
use dht_data::config::stored_settings::Values;
use dht_data::config::tls::TlsSetup;
use dht_data::config::{Config, Durability};
use dht_data::keyspace::store::StoreId;
use machine::{Instant, ShardInfo};
use std::net::SocketAddr;
use std::sync::Arc;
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
    pub(super) settings: Settings,
    pub(super) encoding: EncodingParameters,
    pub(super) replication: Option<Replication>,
    pub(super) acl: AccessControl,
    pub(super) tls: TlsSetup,
    pub(super) host: Arc<Host>,
    /// The path of the Unix socket that the runtime has added to the RESP listener; empty for none.
    pub(super) unix_socket: Box<str>,
    pub(super) started_at: Instant,
}

impl Node {
    pub(super) fn election_timeout(&self) -> Duration {
        self.replication.as_ref().map_or(Duration::ZERO, |config| config.election_timeout)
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
        &self.replication.as_ref().expect("only a replicated node has pipes").key
    }

    pub(super) fn sentinel_port(&self) -> Option<SocketAddr> {
        self.replication.as_ref()?.sentinel_port
    }

    pub(super) fn sentinel_name(&self) -> &str {
        &self.replication.as_ref().expect("only a replicated node has a Sentinel port").sentinel_name
    }

    pub(super) fn copy_values(&mut self, values: Values) {
        self.config.limits = values.limits;
        self.settings = values.settings;
        self.encoding = values.encoding;
    }

    /// Whether `--durability write` is in effect.
    pub(super) fn writes_before_reply(&self) -> bool {
        self.settings.writes_before_reply && self.config.durability == Durability::Batch
    }

    pub(super) fn warn(&self, sentence: &str) {
        self.config.warn.inspect(|warn| warn(sentence));
    }

    /// Returns the facts about the server that INFO shows, without those about snapshots.
    pub(super) fn server_info(&self, port_store: Option<StoreId>, now: Instant) -> ServerInfo {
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
            writes_before_reply: self.writes_before_reply(),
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
