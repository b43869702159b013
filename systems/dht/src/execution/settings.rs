//! Computes the settings in effect on this core, which are the node's own values with the shard's
//! [stored settings](dht_data::config::stored_settings) on top.

use super::Engine;
use dht_data::commands::acl_rules::rule_context;
use dht_data::config::stored_settings::Values;

#[derive(Debug, Default)]
pub(crate) struct SettingSources {
    node: Values,
    /// Set if the service's copy of the values in effect is outdated.
    pub(crate) has_changed: bool,
}

impl Engine {
    /// Sets the node's own values, and returns the values in effect.
    pub(crate) fn configure(&mut self, node: Values) -> Values {
        self.setting_sources.node = node;
        self.combine_settings();
        self.configure_stores();
        self.setting_sources.has_changed = false;
        Values { limits: self.limits, settings: self.settings.clone(), encoding: self.encoding }
    }

    fn combine_settings(&mut self) {
        let values = self
            .setting_sources
            .node
            .clone()
            .with(self.common.settings.iter().flat_map(|stored| stored.changes()));
        self.journal.notifications = values.settings.keyspace_events;
        self.stats.configure(&values.limits);
        self.limits = values.limits;
        self.settings = values.settings;
        self.encoding = values.encoding;
    }

    pub(super) fn on_stored_settings_changed(&mut self) {
        self.setting_sources.has_changed = true;
        self.combine_settings();
        self.pass_settings_to_stores();
    }

    pub(super) fn pass_settings_to_stores(&mut self) {
        for store in self.stores.iter_mut() {
            store.databases.track(self.settings.policy(self.limits.policy).tracking());
            store.hll_sparse_max = self.encoding.hll_sparse_max();
            store.stream_chunk_max = self.encoding.stream_chunk_max();
            store.programs.interpreter.set_memory_max(self.settings.script_memory_max);
            store.users.context = rule_context(self.settings.grants_all_channels);
        }
    }
}
