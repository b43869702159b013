//! Records the changes of CONFIG SET, and passes the settings in effect to the components that enforce them.
//!
//! A value comes from the configuration, from a CONFIG SET that has changed only this node, or from the shard's
//! [stored settings](dht_data::config::stored_settings). Each of these sources overrides those before it.
//!
//! A release without stored settings exits when it finds them in the log. The leader therefore stores the first setting only if every
//! member is known to support them, and from then on admits only such nodes. A node whose admission is still uncommitted at that moment
//! is not checked, and exits with a request to upgrade it.

use super::node::Node;
use super::submission::submit_shard_change;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::membership::view::MemberView;
use crate::message::DhtContext;
use crate::node_config::replication::Replication;
use crate::node_config::{FullConfig, container_memory};
use dht_data::commands::row::Command;
use dht_data::commands::table::id_of;
use dht_data::config::Config;
use dht_data::config::parameters::{self, ConfigChange};
use dht_data::config::settings::Settings;
use dht_data::config::stored_settings::{VALUE_MAX, Values, stored_name};
use dht_data::protocol::archive;
use dht_data::protocol::errors::{Error, Result};
use std::collections::BTreeSet;
use wire::redis_settings;

const STORE_SETTINGS: usize = id_of("store-settings");

const MIXED_SCOPES: Error = Error::new(
    "ERR masterauth, masteruser, tls-replication and auto-aof-rewrite-percentage apply only to this node, so they must be set by a \
     CONFIG SET of their own",
);

/// The values that belong to this node.
#[derive(Debug)]
pub(super) struct NodeSettings {
    configured: Values,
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
    pub(super) fn new(config: &Config, settings: Settings, replication: Option<&Replication>) -> Self {
        let restored = replication.and_then(|config| archive::decode(&config.restart_memory));
        Self {
            configured: Values { limits: config.limits, settings, ..Values::default() },
            changes: restored.unwrap_or_default(),
            overridden: Vec::new(),
            checked_memory_max: None,
            ignored: BTreeSet::new(),
        }
    }

    /// Replaces the configured values, and discards the changes. The caller must then [`apply`](Self::apply) the values.
    pub(super) fn reload(&mut self, config: FullConfig) {
        self.configured.settings = config.settings;
        self.configured.limits = config.base.limits;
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
        node.config.limits.reload(&own.limits);
        own.limits = node.config.limits;
        own.settings.writes_before_reply |= node.settings.writes_before_reply;
        let values = engine.configure(own);
        node.copy_values(values);
        if node.writes_before_reply() {
            engine.write_before_replies(cx);
        }
        let stored = engine.common.settings.clone();
        // When a stored setting is removed, the node must return to its configuration, and not to an earlier CONFIG SET.
        for change in stored.iter().flat_map(|stored| stored.changes()) {
            self.changes.retain(|own| !own.has_same_parameter(&change));
        }
        if let Some(replica) = engine.role.replica_mut() {
            replica.set_options(&node.config, &node.settings, stored.as_deref(), node.acl.is_open());
        }
        clients.limits = node.config.limits;
        clients.arm_idle_timer(cx);
        self.warn_of_container_memory(node);
        if let Some(config) = node.replication.as_ref().filter(|_| node.shard.core == SEQUENCER) {
            config.write_restart_memory.inspect(|write| write(&archive::encode(&self.changes)));
            self.warn_of_overridden_settings(engine, node);
        }
    }

    /// Warns of each stored setting that has begun to differ from the configuration. The stored value takes precedence, which would
    /// surprise an operator who has just edited the configuration.
    fn warn_of_overridden_settings(&mut self, engine: &Engine, node: &Node) {
        let Some(stored) = &engine.common.settings else { return };
        let Values { limits, settings, encoding } = &self.configured;
        let config = Config { limits: *limits, ..Config::default() };
        let configured = parameters::all(&config, settings, *encoding, "", &node.tls);
        let overridden: Vec<String> =
            parameters::all(&node.config, &node.settings, node.encoding, "", &node.tls)
                .into_iter()
                .zip(configured)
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
        let memory_max = node.config.limits.memory_max;
        if let Some(container_bytes) = node.host.container_bytes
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
pub(super) fn configures_shard(command: &Command, words: &[&[u8]], engine: &Engine) -> bool {
    command.name == "config|set"
        && words[2..].iter().step_by(2).any(|name| stored_name(name).is_some())
        && member_with_support(Some(false), engine).is_none()
}

/// Finds a member by its `MemberView::stores_settings`. Once the shard has stored settings, every member must support them, so the
/// result is `None`.
pub(super) fn member_with_support(support: Option<bool>, engine: &Engine) -> Option<&MemberView> {
    let view = engine.role.optional_view().filter(|_| engine.common.settings.is_none())?;
    view.members.iter().find(|member| member.stores_settings == support)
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
    if let Some(MemberView { node, endpoint, .. }) = member_with_support(None, engine) {
        return Err(format!(
            "ERR node {node} at {endpoint} has been unreachable since the leader started, and may run a version without stored \
             settings: start that node, or remove it with `dht cluster remove`"
        )
        .into());
    }
    let values =
        Values { limits: node.config.limits, settings: node.settings.clone(), encoding: node.encoding }
            .with(changes);
    // The client may have named only some classes of clients, but the stored value must not depend on a node's configuration.
    let output_limits = values.limits.output.to_string();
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
    node.copy_values(values);
    engine.settings.has_changed = true;
    let reply_to = session.reserve_reply();
    submit_shard_change(session, STORE_SETTINGS, &request, reply_to, engine, node.shard);
    Ok(())
}
