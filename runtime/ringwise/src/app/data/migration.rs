//! The kinds of migrations, and the limits on their changes.

use super::keys::Keys;
use super::table::Table;
use super::transaction::Transaction;
use crate::app::error::HttpError;
use crate::app::storage::{Draft, ENTRY_BYTES_MAX, MIGRATED_BYTES_MAX, STEP_BYTES, TRANSACTION_BYTES_MAX};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::sync::Arc;

/// A step of a migration of entries ends after this many entries, or once it has written [`STEP_BYTES`].
const STEP_ENTRIES_MAX: usize = 1000;

/// A step gets the last key of the previous step. It returns its own last key, or `None` if the migration is complete.
type Step = dyn Fn(&mut Draft<'_>, Option<String>) -> Result<Option<String>, HttpError> + Send + Sync;

#[derive(Clone)]
pub(in crate::app) struct Migration {
    step: Arc<Step>,
    /// Whether the migration has only one step, which may have any size.
    pub(super) is_atomic: bool,
}

impl Migration {
    pub(in crate::app) fn at_once(
        body: impl Fn(&mut Transaction<'_>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        let step: Arc<Step> = Arc::new(move |draft, _| body(&mut Transaction::new(draft)).map(|()| None));
        Self { step, is_atomic: true }
    }

    #[track_caller]
    pub(in crate::app) fn of_entries<
        Old: DeserializeOwned,
        V: Serialize + DeserializeOwned + Send + 'static,
    >(
        table: Table<V>,
        convert: impl Fn(&str, Old) -> Result<V, HttpError> + Send + Sync + 'static,
    ) -> Self {
        assert!(
            table.is_transactional,
            "only a transactional table can be migrated, and `{}` is sharded",
            table.name
        );
        let step: Arc<Step> = Arc::new(move |draft, mut last_key| {
            for _ in 0..STEP_ENTRIES_MAX {
                let keys = last_key.iter().fold(Keys::all(), Keys::after);
                let Some((key, json)) = table.entries(draft, &keys)?.next() else { return Ok(None) };
                let converted = table.decode(json).and_then(|old| table.encode(&convert(&key, old)?));
                let json = converted.map_err(|error| format!("at the key {key:?}: {error}"))?;
                draft.set(&table.stored_key(&key), Some(json));
                last_key = Some(key);
                if draft.bytes() >= STEP_BYTES {
                    break;
                }
            }
            Ok(last_key)
        });
        Self { step, is_atomic: false }
    }

    /// Runs one [`Step`] of this migration, whose number is `version`.
    pub(super) fn run(
        &self,
        draft: &mut Draft<'_>,
        version: u32,
        last_key: Option<String>,
    ) -> Result<Option<String>, HttpError> {
        let last_key = (self.step)(draft, last_key).map_err(|error| failure(version, error))?;
        if draft.largest_change() > ENTRY_BYTES_MAX {
            return Err(failure(
                version,
                format!("a value has more than {} MiB", TRANSACTION_BYTES_MAX >> 20),
            ));
        }
        check_room(draft, version).map(|()| last_key)
    }
}

/// Fails if a cluster has no room for the changes of the migration with this number.
pub(super) fn check_room(draft: &Draft<'_>, version: u32) -> Result<(), HttpError> {
    if draft.grows_beyond(MIGRATED_BYTES_MAX) {
        return Err(failure(
            version,
            format!("a cluster can store at most {} GiB", MIGRATED_BYTES_MAX >> 30),
        ));
    }
    Ok(())
}

fn failure(version: u32, why: impl Display) -> HttpError {
    format!("migration {version} failed: {why}").into()
}
