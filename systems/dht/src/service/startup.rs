//! Builds the state of a core from the configuration.

use super::DhtCore;
use super::access::Access;
use super::connections::Listeners;
use super::encrypted_pipes::OpeningPipes;
use super::exports::Exports;
use super::invalidations::InvalidationDelivery;
use super::key_transfers::KeyTransfers;
use super::scripts::ScriptBatch;
use super::settings::NodeSettings;
use super::shutdown::Shutdown;
use super::slot_changes::SlotChanges;
use super::snapshots::SnapshotRequests;
use super::spreading::Spreading;
use super::transfers::Transfers;
use crate::broadcast::Broadcaster;
use crate::clients::Clients;
use crate::cluster::node_connections::NodeConnections;
use crate::execution::Engine;
use crate::membership::discovery::Announcer;
use crate::message::DhtContext;
use crate::node_config::FullConfig;
use crate::stats::metrics_server;
use dht_data::acl::log::AclLog;
use dht_data::commands::names::CommandNames;
use dht_data::config::Config;
use dht_data::config::access_control::AccessControl;
use dht_data::config::encoding_parameters::EncodingParameters;
use dht_data::config::settings::Settings;
use dht_data::config::tls::TlsSetup;
use machine::{Instant, Seed, ShardInfo, Slab};
use std::sync::Arc;

impl DhtCore {
    pub(super) fn new(config: &Config, shard: ShardInfo, seed: Seed) -> Self {
        let mut config = config.clone();
        if !config.nodes.is_empty() {
            config.limits.databases = 1;
        }
        let acl = AccessControl::new(&config.users);
        let mut engine = Engine::new(&config, shard, seed);
        engine.configure_users(acl.users.clone(), false);
        Self {
            shard,
            settings: Settings::default(),
            node_settings: NodeSettings::new(&config),
            replication: None,
            access: Access::default(),
            slot_changes: SlotChanges::default(),
            opening_pipes: OpeningPipes::default(),
            acl,
            acl_log: AclLog::default(),
            failed_logins: web::FailedLogins::default(),
            tls: TlsSetup::default(),
            announcer: Announcer::default(),
            tls_announcer: Announcer::default(),
            started_at: Instant::ZERO,
            listeners: Listeners::default(),
            unix_socket: Box::default(),
            encoding: EncodingParameters::default(),
            clients: Clients::new(shard, &config),
            engine,
            nodes: NodeConnections::new(&config),
            queries: Slab::new(),
            scripts: ScriptBatch::default(),
            broadcaster: Broadcaster::default(),
            invalidations: InvalidationDelivery::default(),
            snapshots: SnapshotRequests::default(),
            exports: Exports::default(),
            metrics_server: metrics_server::new(&config.host_names),
            shutdown: Shutdown::Running { saves: true },
            spreading: Spreading::default(),
            transfers: Transfers::default(),
            key_transfers: KeyTransfers::default(),
            polled_waiters: Vec::new(),
            host: Arc::default(),
            checks_invariants: false,
            config,
        }
    }

    /// Applies the parts of the configuration that [`Config`] has no fields for.
    pub(super) fn configure(&mut self, config: FullConfig, seed: Seed) {
        self.spreading = Spreading::new(config.spread, self.shard, seed);
        self.engine.stores.replay_time = config.host.started_at;
        self.engine.stats.slow_request.renamed = config.renamed_commands.clone();
        self.engine.names = Arc::new(CommandNames::new(config.renamed_commands));
        self.host = Arc::new(config.host);
        self.checks_invariants = config.checks_invariants;
        self.replication = config.replication;
        self.node_settings.configured.settings = config.settings.clone();
        self.restore_node_settings();
        if let Some(acl) = config.acl {
            self.engine.configure_users(acl.users.clone(), acl.file.is_some());
            self.acl = acl;
        }
        if let Some(replication) = &mut self.replication {
            self.engine.enable_replication(replication);
            replication.tls_address = config.tls.announced.clone();
        }
        self.engine.configure_primary(config.settings.replica_of.primary.as_ref());
        self.nodes.set_tls(&self.config, &config.tls);
        self.tls = config.tls;
        self.metrics_server.set_tokens(config.page_tokens);
    }

    /// Begins to serve, once the recovery has ended.
    pub(super) fn on_ready(&mut self, cx: &mut impl DhtContext) {
        self.started_at = cx.now();
        self.snapshots.info.last_second = cx.wall_time().millis() / 1000;
        self.engine.start(&self.config, self.replication.as_ref(), cx);
        self.apply_limits(cx);
        self.refresh_users(cx);
        self.warn_of_overridden_users();
        self.listen(cx);
        self.begin_spreading(cx);
    }
}
