//! Builds the state of a core from the configuration.

use super::blocking::Polls;
use super::dumps::{Dumps, Scheduler};
use super::exports::Exports;
use super::idle_cores::Activity;
use super::key_transfers::KeyTransfers;
use super::listeners::Listeners;
use super::node::Node;
use super::permissions::PermissionState;
use super::queries::Queries;
use super::routing::GatewayState;
use super::routing::encrypted_pipes::OpeningPipes;
use super::scripts::ScriptBatch;
use super::sentinel::Sentinel;
use super::settings::NodeSettings;
use super::shutdown::Shutdown;
use super::snapshots::SnapshotRequests;
use super::spreading::Spreading;
use super::tracking::TrackerState;
use super::transfers::Transfers;
use super::{DhtCore, acl_commands};
use crate::broadcast::Broadcaster;
use crate::clients::Clients;
use crate::cluster::node_connections::NodeConnections;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::node_config::FullConfig;
use crate::stats::metrics_server;
use dht_data::commands::names::CommandNames;
use dht_data::config::Durability;
use dht_data::config::access_control::AccessControl;
use dht_data::config::encoding_parameters::EncodingParameters;
use dht_data::config::settings::Settings;
use machine::{Instant, Seed, ShardInfo};
use std::sync::Arc;

impl DhtCore {
    pub(super) fn new(full: FullConfig, shard: ShardInfo, seed: Seed) -> Self {
        let FullConfig { base: mut config, settings, tls, mut replication, .. } = full;
        if !config.nodes.is_empty() {
            config.limits.databases = 1;
        }
        let mut acl = AccessControl::new(&config.users);
        let mut engine = Engine::new(&config, shard, seed);
        engine.configure_users(acl.users.clone(), false);
        if settings.writes_before_reply && config.durability == Durability::Batch {
            // A request may arrive before the sequencer's first message.
            engine.data.hold_replies();
        }
        engine.data.stores.replay_time = full.host.started_at;
        engine.settings.small_bytes_max = full.small_bytes_max;
        engine.stats.slow_request.renamed = full.renamed_commands.clone();
        engine.names = Arc::new(CommandNames::new(full.renamed_commands));
        if let Some(configured) = full.acl {
            acl = configured;
            engine.configure_users(acl.users.clone(), acl.file.is_some());
        }
        if let Some(replication) = &mut replication {
            engine.enable_replication(replication);
            replication.tls_address = tls.announced.clone();
            replication.exit_report = full.exit_report.clone();
        }
        engine.following.exit_report = full.exit_report;
        engine.following.configure_primary(settings.replica_of.primary.as_ref());
        let mut nodes = NodeConnections::new(&config);
        nodes.set_tls(&config, &tls);
        let mut metrics_server = metrics_server::new(&config.host_names);
        metrics_server.set_tokens(full.page_tokens);
        Self {
            clients: Clients::new(shard, &config),
            engine,
            node_settings: NodeSettings::new(&config, settings, replication.as_ref()),
            listeners: Listeners::default(),
            permissions: PermissionState::default(),
            routing: GatewayState::default(),
            opening_pipes: OpeningPipes::default(),
            sentinel: Sentinel::default(),
            nodes,
            activity: Activity::Busy,
            queries: Queries::default(),
            scripts: ScriptBatch::default(),
            polls: Polls::default(),
            key_transfers: KeyTransfers::default(),
            broadcaster: Broadcaster::default(),
            trackers: TrackerState::default(),
            snapshots: SnapshotRequests::default(),
            dumps: full.dumps.clone().map(|settings| Box::new(Dumps::new(settings, shard.core))),
            dump_scheduler: full
                .dumps
                .filter(|_| shard.core == SEQUENCER)
                .map(|settings| Box::new(Scheduler::new(settings, &config, shard.cores))),
            exports: Exports::new(config.warn),
            metrics_server,
            shutdown: Shutdown::Running { saves: true },
            spreading: Spreading::new(full.spread, shard, seed),
            transfers: Transfers::new(shard),
            checks_invariants: full.checks_invariants,
            node: Node {
                shard,
                config,
                settings: Settings::default(),
                encoding: EncodingParameters::default(),
                replication,
                acl,
                tls,
                host: Arc::new(full.host),
                unix_socket: Box::default(),
                started_at: Instant::ZERO,
            },
        }
    }

    /// Begins to serve, once the recovery has ended.
    pub(super) fn on_ready(&mut self, cx: &mut impl DhtContext) {
        self.node.started_at = cx.now();
        self.snapshots.status.set_last(cx.wall_time());
        self.engine.start(&self.node.config, self.node.replication.as_ref(), cx);
        self.node_settings.apply(&mut self.clients, &mut self.engine, &mut self.node, cx);
        self.refresh_users(cx);
        acl_commands::warn_of_overridden_users(&self.engine, &self.node);
        self.dump_scheduler.iter_mut().for_each(|scheduler| scheduler.on_ready(cx));
        self.dumps.iter_mut().for_each(|dumps| dumps.on_ready(&mut self.engine, cx));
        self.listeners.open(self.spreading.all_cores_accept(&self.engine), &self.node, cx);
        self.spreading.begin(&mut self.engine, cx);
    }
}
