//! Computes the settings in effect on this core, which are the node's own values with the shard's
//! [stored settings](dht_data::config::stored_settings) on top.

use dht_data::commands::acl_rules::rule_context;
use dht_data::config::Limits;
use dht_data::config::settings::Settings;
use dht_data::keyspace::common::Common;
use dht_data::keyspace::store::WHOLE_BYTES_MAX;
use dht_data::keyspace::stores::Stores;

#[derive(Debug)]
pub(crate) struct CoreSettings {
    /// A change takes effect with the next call of [`combine`](Self::combine).
    pub(super) node: Settings,
    current: Settings,
    /// Set if the service's copy of the values in effect is outdated.
    pub(crate) has_changed: bool,
    has_other_nodes: bool,
    /// The value of `Testing::small_bytes_max`.
    pub(crate) small_bytes_max: Option<usize>,
}

impl CoreSettings {
    pub(super) fn new(limits: Limits, has_other_nodes: bool) -> Self {
        Self {
            node: Settings::default(),
            current: Settings { limits, ..Settings::default() },
            has_changed: false,
            has_other_nodes,
            small_bytes_max: None,
        }
    }

    pub(crate) fn current(&self) -> &Settings {
        &self.current
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.current.limits
    }

    /// Computes the values in effect, and returns them.
    pub(super) fn combine(&mut self, common: &Common) -> &Settings {
        self.current = self.node.clone().with(common.settings.iter().flat_map(|stored| stored.changes()));
        &self.current
    }

    pub(super) fn pass_to(&self, stores: &mut Stores) {
        let settings @ Settings { limits, encoding, .. } = &self.current;
        for store in stores.iter_mut() {
            store.databases.track(limits.policy.tracking());
            store.hll_sparse_max = encoding.hll_sparse_max();
            store.stream_chunk_max = encoding.stream_chunk_max();
            store.message_window = settings.message_window;
            store.has_other_nodes = self.has_other_nodes;
            store.whole_bytes_max = self.small_bytes_max.unwrap_or(WHOLE_BYTES_MAX);
            store.programs.interpreter.set_memory_max(settings.scripts.memory_max);
            store.users.context = rule_context(settings.logins.grants_all_channels);
        }
    }
}
