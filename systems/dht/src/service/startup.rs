//! Builds the state of a core from the configuration.

use super::blocking::Polls;
use super::dumps::{Dumps, Scheduler};
use super::exports::Exports;
use super::idle_cores::Activity;
use super::key_transfers::KeyTransfers;
use super::listeners::Listeners;
use super::node::Node;
use super::pause::PauseDrains;
use super::permissions::PermissionState;
use super::queries::Queries;
use super::replicas::Replicas;
use super::routing::GatewayState;
use super::routing::encrypted_pipes::OpeningPipes;
use super::runs::RunBuilder;
use super::scripts::ScriptBatch;
use super::sentinel::Sentinel;
use super::settings::NodeSettings;
use super::shutdown::Shutdown;
use super::snapshots::SnapshotRequests;
use super::spreading::Spreading;
use super::tracking::TrackerState;
use super::transfers::Transfers;
use super::{Dht, acl_commands};
use crate::broadcast::Broadcaster;
use crate::clients::Clients;
use crate::cluster::node_connections::NodeConnections;
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::stats::metrics_server;
use dht_data::commands::names::CommandNames;
use dht_data::config::Durability;
use machine::{Instant, Seed, ShardInfo};
use std::sync::Arc;

impl Dht {
    pub(super) fn new(mut config: Config, shard: ShardInfo, seed: Seed) -> Self {
        if !config.nodes.is_empty() {
            config.settings.limits.databases = 1;
        }
        if let Some(replication) = &mut config.replication {
            replication.tls_address = config.network.tls.announced.clone();
        }
        let mut metrics_server = metrics_server::new(&config.network.host_names);
        metrics_server.set_tokens(config.page_tokens.clone());
        Self {
            clients: Clients::new(shard, &config),
            engine: configured_engine(&config, shard, seed),
            node_settings: NodeSettings::new(&config),
            listeners: Listeners::default(),
            permissions: PermissionState::default(),
            routing: GatewayState::default(),
            opening_pipes: OpeningPipes::default(),
            sentinel: Sentinel::default(),
            nodes: NodeConnections::new(&config),
            activity: Activity::Busy,
            pause_drains: PauseDrains::default(),
            queries: Queries::default(),
            run: RunBuilder::default(),
            scripts: ScriptBatch::default(),
            polls: Polls::default(),
            key_transfers: KeyTransfers::default(),
            broadcaster: Broadcaster::default(),
            trackers: TrackerState::default(),
            snapshots: SnapshotRequests::default(),
            dumps: config.dumps.clone().map(|settings| Box::new(Dumps::new(settings, shard.core))),
            dump_scheduler: config
                .dumps
                .clone()
                .filter(|_| shard.core == SEQUENCER)
                .map(|settings| Box::new(Scheduler::new(settings, &config, shard.cores))),
            exports: Exports::new(config.hooks.warn),
            replicas: Box::new(Replicas::new(&config)),
            metrics_server,
            shutdown: Shutdown::Running { saves: true },
            spreading: Spreading::new(config.spread, shard, seed),
            transfers: Transfers::new(shard),
            node: Node { shard, config, unix_socket: Box::default(), started_at: Instant::ZERO },
        }
    }

    /// Begins to serve, once the recovery has ended.
    pub(super) fn begin_serving(&mut self, cx: &mut impl DhtContext) {
        self.node.started_at = cx.now();
        self.snapshots.status.set_last(cx.wall_time());
        self.engine.start(&self.node.config, cx);
        self.node_settings.apply(&mut self.clients, &mut self.engine, &mut self.node, cx);
        self.refresh_users(cx);
        acl_commands::warn_of_overridden_users(&self.engine, &self.node);
        self.dump_scheduler.iter_mut().for_each(|scheduler| scheduler.on_ready(cx));
        self.dumps.iter_mut().for_each(|dumps| dumps.on_ready(&mut self.engine, cx));
        self.listeners.open(self.spreading.all_cores_accept(&self.engine), &self.node, cx);
        self.spreading.begin(&mut self.engine, cx);
    }
}

fn configured_engine(config: &Config, shard: ShardInfo, seed: Seed) -> Engine {
    let mut engine = Engine::new(config, shard, seed);
    engine.configure_users(config.acl.users.clone(), config.acl.file.is_some());
    if config.durability == Durability::Write {
        // A request may arrive before the sequencer's first message.
        engine.data.hold_replies();
    }
    engine.data.stores.replay_time = config.host.started_at;
    engine.settings.small_bytes_max = config.testing.small_bytes_max;
    engine.stats.slow_request.renamed = config.renamed_commands.clone();
    engine.names = Arc::new(CommandNames::new(config.renamed_commands.clone()));
    if let Some(replication) = &config.replication {
        engine.enable_replication(replication);
    }
    engine.following.configure_primary(config.settings.replica_of.primary.as_ref());
    engine
}
