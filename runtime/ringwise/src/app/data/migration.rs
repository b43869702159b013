//! Migrations. Each step is one transaction that also records its progress, so it runs once whatever crashes.

use super::keys::Keys;
use super::schema::{Schema, Unfinished};
use super::table::Table;
use super::transaction::Transaction;
use crate::app::error::HttpError;
use crate::app::storage::Draft;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// A step of a migration of entries ends after this many entries, or once it has written this many bytes.
const STEP_ENTRIES_MAX: usize = 1000;
const STEP_BYTES: usize = 256 << 10;

/// A step gets the last key of the previous step. It returns its own last key, or `None` if the migration is complete.
type Step = dyn Fn(&mut Draft<'_>, Option<String>) -> Result<Option<String>, HttpError> + Send + Sync;

#[derive(Clone)]
pub(in crate::app) struct Migration(Arc<Step>);

impl Migration {
    pub(in crate::app) fn at_once(
        body: impl Fn(&mut Transaction<'_>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |draft, _| body(&mut Transaction::new(draft)).map(|()| None)))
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
        Self(Arc::new(move |draft, mut last_key| {
            for _ in 0..STEP_ENTRIES_MAX {
                let keys = last_key.iter().fold(Keys::all(), Keys::after);
                let Some((key, json)) = table.entries(draft, &keys).next() else { return Ok(None) };
                let converted = table.decode(json).and_then(|old| table.encode(&convert(&key, old)?));
                let json = converted.map_err(|error| format!("at the key {key:?}: {error}"))?;
                draft.set(&table.stored_key(&key), Some(json));
                last_key = Some(key);
                if draft.bytes() >= STEP_BYTES {
                    break;
                }
            }
            Ok(last_key)
        }))
    }
}

/// Runs the next step that the data lacks, if `migrations` has it. Returns the schema afterwards.
pub(super) fn step(draft: &mut Draft<'_>, migrations: &[Migration]) -> Result<Schema, HttpError> {
    let schema = Schema::load(draft)?;
    let (version, last_key) = match schema.unfinished.clone() {
        Some(Unfinished::Restore { .. }) => return Ok(schema),
        Some(Unfinished::Migration { last_key }) => (schema.version, Some(last_key)),
        None => (schema.version + 1, None),
    };
    let Some(Migration(run)) = migrations.get(version as usize - 1) else { return Ok(schema) };
    let last_key = run(draft, last_key).map_err(|error| format!("migration {version} failed: {error}"))?;
    let schema =
        Schema { version, unfinished: last_key.map(|last_key| Unfinished::Migration { last_key }), ..schema };
    schema.store(draft)?;
    Ok(schema)
}
