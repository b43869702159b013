//! Records the changes of CONFIG SET, and passes the settings in effect to the components that enforce them.
//!
//! A value comes from the configuration, from a CONFIG SET that has changed only this node, or from the shard's
//! [stored settings](dht_data::config::stored_settings). Each of these sources overrides those before it.

use super::node::Node;
use super::submission::submit_shard_change;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::config::{Config, container_memory};
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use dht_data::commands::row::Command;
use dht_data::commands::table::id_of;
use dht_data::config::Durability;
use dht_data::config::parameters::{self, ConfigChange};
use dht_data::config::settings::Settings;
use dht_data::config::stored_settings::{VALUE_MAX, stored_name};
use dht_data::protocol::archive;
use dht_data::protocol::errors::{Error, Result};
use std::collections::BTreeSet;
use wire::redis_settings;

const STORE_SETTINGS: usize = id_of("store-settings");

const MIXED_SCOPES: Error = Error::new(
    "ERR masterauth, masteruser, tls-replication, appendfsync and auto-aof-rewrite-percentage apply only to this node, so they must be \
     set by a CONFIG SET of their own",
);

/// The values that belong to this node.
#[derive(Debug)]
pub(super) struct NodeSettings {
    configured: Settings,
    /// The latest change of each parameter by a CONFIG SET that applied only to this node.
    changes: Vec<ConfigChange>,
    /// On core 0, describes each stored setting that differs from the configuration. These differences have been logged.
    overridden: Vec<String>,
    /// On core 0, the value of `maxmemory` that was last compared with the container's limit.
    checked_memory_max: Option<u64>,
    /// The parameters without an effect that this core has warned of.
    ignored: BTreeSet<String>,
}

impl NodeSettings {
    /// After a restart in place, this function restores the changes that applied only to this node.
    pub(super) fn new(config: &Config) -> Self {
        let restored =
            config.replication.as_ref().and_then(|replication| archive::decode(&replication.restart_memory));
        Self {
            configured: config.settings.clone(),
            changes: restored.unwrap_or_default(),
            overridden: Vec::new(),
            checked_memory_max: None,
            ignored: BTreeSet::new(),
        }
    }

    /// Replaces the configured values, and discards the changes. The caller must then [`apply`](Self::apply) the values.
    pub(super) fn reload(&mut self, settings: Settings) {
        self.configured = settings;
        self.changes.clear();
    }

    /// Records a CONFIG SET that applies only to this node. The caller must then [`apply`](Self::apply) the values.
    pub(super) fn change(&mut self, changes: &[ConfigChange]) {
        for change in changes {
            self.changes.retain(|earlier| !earlier.has_same_parameter(change));
            self.changes.push(change.clone());
        }
    }

    /// Warns of the parameters without an effect in a CONFIG SET that has succeeded. A core warns of each only once, because some
    /// applications set them on every connection.
    pub(super) fn warn_of_ignored(&mut self, words: &[&[u8]], node: &Node) {
        let new: Vec<_> =
            parameters::without_effect(words).filter(|name| self.ignored.insert(name.clone())).collect();
        if let Some(warning) = redis_settings::warning(&new) {
            node.warn(&format!("CONFIG SET: {warning}"));
        }
    }

    /// Computes the values in effect, and passes them to the components that enforce them. It must be called whenever one of their sources
    /// changes.
    pub(super) fn apply(
        &mut self,
        clients: &mut Clients,
        engine: &mut Engine,
        node: &mut Node,
        cx: &mut impl DhtContext,
    ) {
        let mut own = self.configured.clone().with(self.changes.iter().cloned());
        node.config.settings.limits.reload(&own.limits);
        own.limits = *node.limits();
        node.config.settings = engine.configure(own);
        if self.changes.contains(&ConfigChange::WriteBeforeReply) {
            node.config.durability = Durability::Write;
        }
        if node.config.durability == Durability::Write {
            engine.write_before_replies(cx);
        }
        let stored = engine.common.settings.clone();
        // When a stored setting is removed, the node must return to its configuration, and not to an earlier CONFIG SET.
        for change in stored.iter().flat_map(|stored| stored.changes()) {
            self.changes.retain(|own| !own.has_same_parameter(&change));
        }
        if let Some(replica) = engine.role.replica_mut() {
            replica.set_options(&node.config, stored.as_deref());
        }
        clients.limits = node.config.settings.limits;
        clients.arm_idle_timer(cx);
        self.warn_of_container_memory(node);
        if let Some(config) = node.config.replication.as_ref().filter(|_| node.shard.core == SEQUENCER) {
            config.write_restart_memory.inspect(|write| write(&archive::encode(&self.changes)));
            self.warn_of_overridden_settings(engine, node);
        }
    }

    /// Warns of each stored setting that has begun to differ from the configuration. The stored value takes precedence, which would
    /// surprise an operator who has just edited the configuration.
    fn warn_of_overridden_settings(&mut self, engine: &Engine, node: &Node) {
        let Some(stored) = &engine.common.settings else { return };
        let overridden: Vec<String> = node
            .parameters(&node.config.settings)
            .into_iter()
            .zip(node.parameters(&self.configured))
            .filter(|((name, value), (_, own))| stored.contains(name) && value != own)
            .map(|((name, value), (_, own))| format!("{name} is {value:?} instead of {own:?}"))
            .collect();
        for difference in overridden.iter().filter(|text| !self.overridden.contains(text)) {
            node.warn(&format!(
                "a CONFIG SET that the cluster has stored overrides this node's configuration: {difference}; REPLICATION UNSET removes a \
                 stored setting"
            ));
        }
        self.overridden = overridden;
    }

    fn warn_of_container_memory(&mut self, node: &Node) {
        let memory_max = node.limits().memory_max;
        if let Some(container_bytes) = node.config.host.container_bytes
            && node.shard.core == SEQUENCER
            && self.checked_memory_max.replace(memory_max) != Some(memory_max)
            && let Some(warning) =
                container_memory::warning(memory_max, container_bytes, node.shard.cores, node.config.has_data)
        {
            node.warn(&warning);
        }
    }
}

/// Whether a request is a CONFIG SET that the leader must execute.
pub(super) fn configures_shard(command: &Command, words: &[&[u8]]) -> bool {
    command.name == "config|set" && words[2..].iter().step_by(2).any(|name| stored_name(name).is_some())
}

pub(super) fn store(
    session: &mut Session,
    words: &[&[u8]],
    changes: Vec<ConfigChange>,
    engine: &mut Engine,
    node: &mut Node,
) -> Result {
    if changes.iter().any(ConfigChange::stays_with_node) {
        return Err(MIXED_SCOPES);
    }
    let settings = node.config.settings.clone().with(changes);
    // The client may have named only some classes of clients, but the stored value must not depend on a node's configuration.
    let output_limits = settings.limits.output.to_string();
    let mut request: Vec<&[u8]> = vec![b""];
    for [name, value] in words.as_chunks::<2>().0 {
        let Some(name) = stored_name(name) else { continue };
        if value.len() > VALUE_MAX {
            return Err(parameters::failed(name, "argument is too long"));
        }
        let value = if name == "client-output-buffer-limit" { output_limits.as_bytes() } else { *value };
        request.extend([name.as_bytes(), value]);
    }
    // The remaining commands of an EXEC run before the settings are stored, but must see the new values. `refresh_settings` restores
    // the values in effect afterwards.
    node.config.settings = settings;
    engine.settings.has_changed = true;
    let reply_to = session.reserve_reply();
    submit_shard_change(session, STORE_SETTINGS, &request, reply_to, engine, node.shard);
    Ok(())
}
