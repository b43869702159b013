//! The stored record of which migrations have run, and of how far a migration or a restore has come.

use crate::app::error::HttpError;
use crate::app::handle::DataInfo;
use crate::app::storage::Draft;
use crate::durable_map::PINNED;
use serde::{Deserialize, Serialize};

/// No table has this key, because a table's name is UTF-8.
pub(super) const KEY: &[u8] = &[PINNED, PINNED];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Schema {
    /// The number of the last migration that has begun.
    pub(super) version: u32,
    pub(super) unfinished: Option<Unfinished>,
    /// The checksum of the backup from which the data was restored.
    pub(super) backup: Option<u32>,
}

/// Work that takes several transactions, and continues after a crash.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Unfinished {
    Migration { last_key: String },
    Restore { entries_done: usize },
}

impl Schema {
    pub(super) fn load(draft: &Draft<'_>) -> Result<Self, HttpError> {
        Ok(draft.get(KEY).map(serde_json::from_slice).transpose()?.unwrap_or_default())
    }

    pub(super) fn store(&self, draft: &mut Draft<'_>) -> Result<(), HttpError> {
        draft.set(KEY, Some(serde_json::to_vec(self)?));
        Ok(())
    }

    /// Fails unless the handlers of this program may use the data.
    pub(super) fn admit(&self, program: DataInfo) -> Result<(), HttpError> {
        let lacks_backup = program.is_restored && self.backup.is_none();
        if self.version > program.schema_version {
            Err(HttpError::new(503, "this node must be upgraded, because the data has a newer schema"))
        } else if self.version < program.schema_version || self.unfinished.is_some() || lacks_backup {
            Err(HttpError::new(503, "the data is being migrated or restored"))
        } else {
            Ok(())
        }
    }
}
