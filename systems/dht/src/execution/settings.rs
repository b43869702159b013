//! Computes the settings in effect on this core, which are the node's own values with the shard's
//! [stored settings](crate::config::stored_settings) on top.

use super::Engine;
use crate::commands::acl_rules::rule_context;
use crate::config::stored_settings::{StoredSettings, Values};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct SettingSources {
    node: Values,
    /// This core's copy of `Store::settings`. The copy stays available while the store is lent to a transaction.
    pub(crate) stored: Option<Arc<StoredSettings>>,
    /// Set if the service's copy of the values in effect is outdated.
    pub(crate) has_changed: bool,
}

impl Engine {
    /// Sets the node's own values, and returns the values in effect.
    pub(crate) fn configure(&mut self, node: Values) -> Values {
        self.setting_sources.node = node;
        self.combine_settings();
        self.configure_store();
        self.setting_sources.has_changed = false;
        Values { limits: self.limits, settings: self.settings.clone(), encoding: self.encoding }
    }

    fn combine_settings(&mut self) {
        let SettingSources { node, stored, .. } = &self.setting_sources;
        let values = node.clone().with(stored.iter().flat_map(|stored| stored.changes()));
        self.journal.notifications = values.settings.keyspace_events;
        self.stats.configure(&values.limits);
        self.limits = values.limits;
        self.settings = values.settings;
        self.encoding = values.encoding;
    }

    /// Must be called whenever the settings of the store may have changed, before the store is used or lent again.
    pub(super) fn copy_settings(&mut self) {
        let Some(stored) = self.store.as_ref().and_then(|store| store.settings.as_ref()) else { return };
        if !self.setting_sources.stored.as_ref().is_some_and(|copy| Arc::ptr_eq(copy, stored)) {
            self.setting_sources.stored = Some(stored.clone());
            self.setting_sources.has_changed = true;
            self.combine_settings();
            self.pass_settings_to_store();
        }
    }

    pub(super) fn pass_settings_to_store(&mut self) {
        if let Some(store) = &mut self.store {
            store.databases.track(self.limits.policy.track());
            store.hll_sparse_max = self.encoding.hll_sparse_max();
            store.stream_chunk_max = self.encoding.stream_chunk_max();
            store.programs.interpreter.set_memory_max(self.settings.script_memory_max);
            store.users.context = rule_context(self.settings.grants_all_channels);
        }
    }
}
