//! Changes the [stored settings](crate::config::stored_settings) of all stores.

use super::Keyspace;
use crate::config::stored_settings::StoredSettings;
use crate::keyspace::effect::Effect;
use crate::protocol::archive;
use std::sync::Arc;

impl Keyspace<'_> {
    pub(crate) fn settings(&self) -> StoredSettings {
        self.stores[0].settings.as_deref().cloned().unwrap_or_default()
    }

    /// Logs the new settings and sets them in every store, unless they are unchanged. The keyspace must have the stores of all cores.
    pub(crate) fn set_settings(&mut self, settings: StoredSettings) {
        if settings != self.settings() {
            self.journal.record_for_all(1, &Effect::Settings(&archive::encode(&settings)));
            let settings = Arc::new(settings);
            self.stores.iter_mut().for_each(|store| store.settings = Some(settings.clone()));
        }
    }
}
