//! Chooses the next transaction of a migration. Several nodes may migrate at once, and any of them may crash, so each transaction does
//! nothing unless the schema is still the one for which it was chosen.

use super::access::{Kind, is_temporary, pinned_keys, request_early};
use super::migration::{Migration, check_room};
use super::schema::{Schema, Staging, Unfinished};
use super::staging::{self, Plan};
use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::storage::{Draft, ENTRY_BYTES_MAX};
use machine::{CoreId, Instant};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A node takes over if another node has staged nothing for this long. The time doubles with each takeover, so that slow nodes cannot keep
/// interrupting each other.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);

/// One run of a migration's closure. The transaction stores its result here, because its outcome may remain unknown.
struct Run {
    id: String,
    version: u32,
    has_begun: AtomicBool,
    plan: OnceLock<Plan>,
}

impl Run {
    fn plan_for(&self, staging: &Staging) -> Option<&Plan> {
        self.plan.get().filter(|plan| plan.freeze == staging.freeze)
    }
}

pub(super) struct Migrator<'a, S: 'static> {
    core: &'a Core<S>,
    migrations: &'a [Migration],
    last_run: Option<Arc<Run>>,
    /// The progress of another node, and the time at which this node takes over unless that progress changes.
    awaited: Option<(Staging, Instant)>,
    takeover_delay: Duration,
}

impl<'a, S: 'static> Migrator<'a, S> {
    pub(super) fn new(core: &'a Core<S>, migrations: &'a [Migration]) -> Self {
        Self { core, migrations, last_run: None, awaited: None, takeover_delay: TAKEOVER_DELAY }
    }

    /// Takes one step, and returns the schema afterwards. The program must have the due migration, unless that can still be discarded.
    pub(super) async fn step(&mut self, schema: Schema) -> Result<Schema, HttpError> {
        match schema.staging.clone() {
            None => self.run_migration(schema).await,
            Some(Staging { is_complete: true, .. }) => {
                self.last_run = None;
                self.change(schema, staging::apply).await
            }
            Some(staging) => {
                self.await_other_node(&staging)?;
                let Some(migration) = self.migrations.get(staging.version as usize - 1) else {
                    log::warn!("discarding the interrupted migration {}", staging.version);
                    return self.discard(schema).await;
                };
                match self.stage(schema.clone(), staging, migration.clone()).await {
                    Err(error) if !is_temporary(&error) => self.discard(schema).await.and(Err(error)),
                    result => result,
                }
            }
        }
    }

    /// Runs the due migration, or its next step, while the tables are not frozen.
    async fn run_migration(&mut self, schema: Schema) -> Result<Schema, HttpError> {
        let (version, last_key) = match schema.unfinished.clone() {
            Some(Unfinished::Migration { last_key }) => (schema.version, Some(last_key)),
            Some(Unfinished::Restore { .. }) => unreachable!("a restore ends before any migration"),
            None => (schema.version + 1, None),
        };
        let migration = self.migrations[version as usize - 1].clone();
        // The writes of other nodes could overtake a slow closure every time, so its second run gets frozen tables.
        let was_overtaken = migration.is_atomic
            && self
                .last_run
                .as_ref()
                .is_some_and(|run| run.version == version && run.has_begun.load(Ordering::Relaxed));
        let run = self.new_run(version);
        self.change(schema, move |draft, schema| {
            if was_overtaken {
                staging::freeze(schema, run.id.clone());
                return Ok(());
            }
            run.has_begun.store(true, Ordering::Relaxed);
            let last_key = migration.run(draft, version, last_key)?;
            if migration.is_atomic && draft.bytes() > ENTRY_BYTES_MAX {
                _ = run.plan.set(Plan::take(draft, run.id.clone(), run.id.clone()));
                staging::freeze(schema, run.id.clone());
                return Ok(());
            }
            schema.version = version;
            schema.unfinished = last_key.map(|last_key| Unfinished::Migration { last_key });
            Ok(())
        })
        .await
    }

    /// Stages a part of this node's plan. Without a plan, runs the closure on the frozen tables to make one.
    async fn stage(
        &mut self,
        schema: Schema,
        mut staging: Staging,
        migration: Migration,
    ) -> Result<Schema, HttpError> {
        if let Some(run) = self.last_run.clone().filter(|run| run.plan_for(&staging).is_some()) {
            let stage = move |draft: &mut Draft<'_>, schema: &mut Schema| {
                run.plan_for(&staging).expect("the run has a plan").stage(draft, &mut staging);
                schema.staging = Some(staging);
                check_room(draft, run.version)
            };
            return self.change(schema, stage).await;
        }
        // A node that has frozen the tables keeps the ID that it has stored, or it would wait for itself.
        let unused = self.last_run.clone().filter(|run| run.id == staging.plan && run.plan.get().is_none());
        let run = unused.unwrap_or_else(|| self.new_run(staging.version));
        // Unlike a write, a read may take any time.
        request_early(self.core, CoreId(0), Kind::Read, pinned_keys(), move |draft| {
            let current = Schema::load(draft)?;
            if current == schema {
                migration.run(draft, run.version, None)?;
                _ = run.plan.set(Plan::take(draft, run.id.clone(), staging.freeze));
            }
            Ok(current)
        })
        .await
    }

    /// Fails with a temporary error while another node may be staging its plan.
    fn await_other_node(&mut self, staging: &Staging) -> Result<(), HttpError> {
        if !self.core.data().is_replicated {
            return Ok(());
        }
        if self.last_run.as_ref().is_some_and(|run| run.id == staging.plan) {
            if self.awaited.take().is_some() {
                self.takeover_delay *= 2;
            }
            return Ok(());
        }
        let now = self.core.now();
        self.awaited.take_if(|(seen, _)| seen != staging);
        let (_, deadline) = self.awaited.get_or_insert_with(|| (staging.clone(), now + self.takeover_delay));
        if now < *deadline {
            return Err(HttpError::new(503, "another node is migrating the data"));
        }
        Ok(())
    }

    fn new_run(&mut self, version: u32) -> Arc<Run> {
        // The time keeps the IDs distinct across the restarts of a simulated node.
        let id = format!("{}-{}", self.core.token(), self.core.wall_time().millis());
        self.last_run
            .insert(Arc::new(Run { id, version, has_begun: AtomicBool::new(false), plan: OnceLock::new() }))
            .clone()
    }

    async fn discard(&self, schema: Schema) -> Result<Schema, HttpError> {
        self.change(schema, |draft, schema| {
            staging::discard(draft, schema);
            Ok(())
        })
        .await
    }

    /// Runs `body` as a transaction if the schema is still `expected`. Returns the schema afterwards.
    async fn change(
        &self,
        expected: Schema,
        body: impl FnOnce(&mut Draft<'_>, &mut Schema) -> Result<(), HttpError> + Send + 'static,
    ) -> Result<Schema, HttpError> {
        request_early(self.core, CoreId(0), Kind::Write, pinned_keys(), move |draft| {
            let mut schema = Schema::load(draft)?;
            if schema == expected {
                body(draft, &mut schema)?;
                schema.store(draft)?;
            }
            Ok(schema)
        })
        .await
    }
}
