//! Executes CONFIG SET, and passes the settings in effect to the components that enforce them.
//!
//! A value comes from the configuration, from a CONFIG SET that has changed only this node, or from the shard's
//! [stored settings](dht_data::config::stored_settings). Each of these sources overrides those before it.
//!
//! A release without stored settings exits when it finds them in the log. The leader therefore stores the first setting only if every
//! member is known to support them, and from then on admits only such nodes. A node whose admission is still uncommitted at that moment
//! is not checked, and exits with a request to upgrade it.

use super::DhtCore;
use crate::clients::pipe::Origin;
use crate::clients::session::Session;
use crate::log::SEQUENCER;
use crate::membership::view::MemberView;
use crate::message::DhtContext;
use crate::node_config::container_memory;
use dht_data::commands::replicaof::in_config_set;
use dht_data::commands::row::Command;
use dht_data::commands::server_command::Query;
use dht_data::commands::table::id_of;
use dht_data::config::Config;
use dht_data::config::parameters::{self, ConfigChange};
use dht_data::config::stored_settings::{VALUE_MAX, Values, stored_name};
use dht_data::protocol::archive;
use dht_data::protocol::errors::{Error, Result};

const STORE_SETTINGS: usize = id_of("store-settings");

const MIXED_SCOPES: Error = Error::new(
    "ERR masterauth, masteruser and tls-replication apply only to this node, so they must be set by a CONFIG SET of their own",
);

/// The values that belong to this node.
#[derive(Debug)]
pub(super) struct NodeSettings {
    pub(super) configured: Values,
    /// The latest change of each parameter by a CONFIG SET that applied only to this node.
    pub(super) changes: Vec<ConfigChange>,
    /// On core 0, describes each stored setting that differs from the configuration. These differences have been logged.
    overridden: Vec<String>,
    /// On core 0, the value of `maxmemory` that was last compared with the container's limit.
    checked_memory_max: Option<u64>,
}

impl NodeSettings {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            configured: Values { limits: config.limits, ..Values::default() },
            changes: Vec::new(),
            overridden: Vec::new(),
            checked_memory_max: None,
        }
    }
}

impl DhtCore {
    /// `words` are the names and values.
    pub(super) fn config_set(
        &mut self,
        session: &mut Session,
        words: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> Result {
        if let Some(change) = in_config_set(words) {
            return self.configure_role(session, change?, cx);
        }
        let changes = parameters::parse_changes(words, &self.config, &self.tls)?;
        if let Some(password) = parameters::new_password(words) {
            return self.set_default_password(session, password, changes, cx);
        }
        if self.replication.is_some() && !changes.iter().all(ConfigChange::stays_with_node) {
            let Some(old) = self.member_with_support(Some(false)) else {
                return self.store_settings(session, words, changes);
            };
            // The client expects a change of the follower that has forwarded the command.
            if session.origin != Origin::Direct {
                return Err(format!(
                    "ERR the node at {} must be upgraded before CONFIG SET can be forwarded",
                    old.endpoint
                )
                .into());
            }
            self.warn_of_settings(&format!(
                "CONFIG SET has changed only this node, because the node at {} runs a version without stored settings: repeat the \
                 command after the upgrade",
                old.endpoint
            ));
        }
        self.query_every_core(session, Query::Configure(changes), cx)
    }

    /// Whether a request is a CONFIG SET that the leader must execute.
    pub(super) fn configures_shard(&self, command: &Command, words: &[&[u8]]) -> bool {
        command.name == "config|set"
            && words[2..].iter().step_by(2).any(|name| stored_name(name).is_some())
            && self.member_with_support(Some(false)).is_none()
    }

    /// Finds a member by its `MemberView::stores_settings`. Once the shard has stored settings, every member must support them, so the
    /// result is `None`.
    fn member_with_support(&self, support: Option<bool>) -> Option<&MemberView> {
        let view = self.optional_view().filter(|_| self.engine.common.settings.is_none())?;
        view.members.iter().find(|member| member.stores_settings == support)
    }

    fn store_settings(
        &mut self,
        session: &mut Session,
        words: &[&[u8]],
        changes: Vec<ConfigChange>,
    ) -> Result {
        if changes.iter().any(ConfigChange::stays_with_node) {
            return Err(MIXED_SCOPES);
        }
        if let Some(MemberView { node, endpoint, .. }) = self.member_with_support(None) {
            return Err(format!(
                "ERR node {node} at {endpoint} has been unreachable since the leader started, and may run a version without stored \
                 settings: start that node, or remove it with `dht cluster remove`"
            )
            .into());
        }
        let values =
            Values { limits: self.config.limits, settings: self.settings.clone(), encoding: self.encoding }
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
        self.copy_values(values);
        self.engine.setting_sources.has_changed = true;
        let reply_to = session.reserve_reply();
        self.submit_shard_change(session, STORE_SETTINGS, &request, reply_to);
        Ok(())
    }

    /// Carries out this core's part of a CONFIG SET that applies only to this node.
    pub(super) fn configure_node(&mut self, changes: &[ConfigChange], cx: &mut impl DhtContext) {
        for change in changes {
            self.node_settings.changes.retain(|earlier| !earlier.has_same_parameter(change));
            self.node_settings.changes.push(change.clone());
        }
        self.apply_limits(cx);
    }

    /// After a restart in place, restores the changes that applied only to this node.
    pub(super) fn restore_node_settings(&mut self) {
        if let Some(config) = &self.replication {
            self.node_settings.changes = archive::decode(&config.restart_memory).unwrap_or_default();
        }
    }

    /// Applies the stored settings if they have changed.
    #[inline]
    pub(super) fn refresh_settings(&mut self, cx: &mut impl DhtContext) {
        if self.engine.setting_sources.has_changed {
            self.apply_limits(cx);
        }
    }

    /// Computes the values in effect, and passes them to the components that enforce them. It must be called whenever one of their sources
    /// changes.
    pub(super) fn apply_limits(&mut self, cx: &mut impl DhtContext) {
        let mut node = self.node_settings.configured.clone().with(self.node_settings.changes.iter().cloned());
        self.config.limits.reload(&node.limits);
        node.limits = self.config.limits;
        let values = self.engine.configure(node);
        self.copy_values(values);
        let stored = self.engine.common.settings.clone();
        // When a stored setting is removed, the node must return to its configuration, and not to an earlier CONFIG SET.
        for change in stored.iter().flat_map(|stored| stored.changes()) {
            self.node_settings.changes.retain(|own| !own.has_same_parameter(&change));
        }
        if let Some(replica) = self.engine.role.replica_mut() {
            replica.set_options(&self.config, &self.settings, stored.as_deref(), self.acl.is_open());
        }
        self.clients.limits = self.config.limits;
        self.clients.arm_idle_timer(cx);
        self.warn_of_container_memory();
        if let Some(config) = self.replication.as_ref().filter(|_| self.shard.core == SEQUENCER) {
            config.write_restart_memory.inspect(|write| write(&archive::encode(&self.node_settings.changes)));
            self.warn_of_overridden_settings();
        }
    }

    fn copy_values(&mut self, values: Values) {
        self.config.limits = values.limits;
        self.settings = values.settings;
        self.encoding = values.encoding;
    }

    /// Warns of each stored setting that has begun to differ from the configuration. The stored value takes precedence, which would
    /// surprise an operator who has just edited the configuration.
    fn warn_of_overridden_settings(&mut self) {
        let Some(stored) = &self.engine.common.settings else { return };
        let Values { limits, settings, encoding } = &self.node_settings.configured;
        let config = Config { limits: *limits, ..Config::default() };
        let configured = parameters::all(&config, settings, *encoding, "", &self.tls);
        let overridden: Vec<String> =
            parameters::all(&self.config, &self.settings, self.encoding, "", &self.tls)
                .into_iter()
                .zip(configured)
                .filter(|((name, value), (_, own))| stored.contains(name) && value != own)
                .map(|((name, value), (_, own))| format!("{name} is {value:?} instead of {own:?}"))
                .collect();
        for difference in overridden.iter().filter(|text| !self.node_settings.overridden.contains(text)) {
            self.warn_of_settings(&format!(
                "a CONFIG SET that the cluster has stored overrides this node's configuration: {difference}; REPLICATION UNSET removes a \
                 stored setting"
            ));
        }
        self.node_settings.overridden = overridden;
    }

    fn warn_of_container_memory(&mut self) {
        let memory_max = self.config.limits.memory_max;
        if let Some(container_bytes) = self.host.container_bytes
            && self.shard.core == SEQUENCER
            && self.node_settings.checked_memory_max.replace(memory_max) != Some(memory_max)
            && let Some(warning) = container_memory::warning(memory_max, container_bytes, self.shard.cores)
        {
            self.warn_of_settings(&warning);
        }
    }

    fn warn_of_settings(&self, sentence: &str) {
        self.config.warn.inspect(|warn| warn(sentence));
    }
}
