//! The stored record of which migrations have run, and of how far a migration or a restore has come.

use crate::app::error::HttpError;
use crate::app::handle::DataInfo;
use crate::app::storage::Draft;
use crate::durable_map::PINNED;
use serde::{Deserialize, Serialize};

/// No table has this key, because a table's name is UTF-8.
pub(super) const KEY: &[u8] = &[PINNED, PINNED];

/// Earlier releases ignore [`Schema::staging`]. They refuse frozen tables all the same, because these are stored with this version.
const FROZEN_VERSION: u32 = u32::MAX;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Schema {
    /// The number of the last migration that has begun.
    pub(super) version: u32,
    pub(super) unfinished: Option<Unfinished>,
    /// The checksum of the backup from which the data was restored.
    pub(super) backup: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) staging: Option<Staging>,
}

/// The progress of a [large migration](super::staging).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Staging {
    /// The number of the migration.
    pub(super) version: u32,
    /// The ID of this freeze of the tables.
    pub(super) freeze: String,
    /// The ID of the plan that is being staged, and the number of its parts so far.
    pub(super) plan: String,
    pub(super) parts: u32,
    /// Whether all parts have been staged. The migration can then no longer be discarded.
    pub(super) is_complete: bool,
}

/// Work that takes several transactions, and continues after a crash.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Unfinished {
    Migration { last_key: String },
    Restore { entries_done: usize },
}

impl Schema {
    pub(super) fn load(draft: &Draft<'_>) -> Result<Self, HttpError> {
        Self::parse(draft.get(KEY))
    }

    pub(super) fn parse(json: Option<&[u8]>) -> Result<Self, HttpError> {
        let stored: Self = json.map(serde_json::from_slice).transpose()?.unwrap_or_default();
        let version = stored.staging.as_ref().map_or(stored.version, |staging| staging.version);
        Ok(Self { version, ..stored })
    }

    pub(super) fn store(&self, draft: &mut Draft<'_>) -> Result<(), HttpError> {
        let version = if self.staging.is_some() { FROZEN_VERSION } else { self.version };
        draft.set(KEY, Some(serde_json::to_vec(&Self { version, ..self.clone() })?));
        Ok(())
    }

    /// Returns whether no migration or restore is under way.
    pub(super) fn is_settled(&self) -> bool {
        self.unfinished.is_none() && self.staging.is_none()
    }

    /// Returns the number of the last migration that can no longer be discarded.
    pub(super) fn required_version(&self) -> u32 {
        self.version - u32::from(self.staging.as_ref().is_some_and(|staging| !staging.is_complete))
    }

    /// Fails unless the handlers of this program may use the data.
    pub(super) fn admit(&self, program: DataInfo) -> Result<(), HttpError> {
        let lacks_backup = program.is_restored && self.backup.is_none();
        if self.version > program.schema_version {
            Err(HttpError::new(503, "this node must be upgraded, because the data has a newer schema"))
        } else if self.version < program.schema_version || !self.is_settled() || lacks_backup {
            Err(HttpError::new(503, "the data is being migrated or restored"))
        } else {
            Ok(())
        }
    }
}
