//! The task that restores and migrates the data at startup. The handlers' accesses wait until it has opened the tables.

use super::access::{Kind, is_temporary, pinned_keys, request_early};
use super::backup::Backup;
use super::migration::Migration;
use super::migrator::Migrator;
use super::schema::{Schema, Unfinished};
use crate::app::error::HttpError;
use crate::app::handle::{Core, Job};
use crate::app::storage::Scope;
use crate::executor::join_handle::await_each;
use crate::time::sleep;
use machine::CoreId;
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval at which a node checks whether another node has migrated the data beyond this program's schema.
const SCHEMA_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(in crate::app) struct Preparation {
    pub(in crate::app) backup: Option<Arc<Vec<u8>>>,
    pub(in crate::app) migrations: Vec<Migration>,
}

impl Preparation {
    pub(in crate::app) async fn run<S: 'static>(self, core: Core<S>) {
        if let Err(error) = self.prepare(&core).await {
            return drop(core.submit::<()>(CoreId(0), Job::Fail(error.to_string())));
        }
        open(&core);
        if core.data().is_replicated {
            resign_when_outdated(&core).await;
        }
    }

    /// Retries until the data is ready, or until an error needs the operator.
    async fn prepare<S: 'static>(&self, core: &Core<S>) -> Result<(), HttpError> {
        let is_replicated = core.data().is_replicated;
        let backup = self.backup.as_ref().map(|bytes| Backup::parse(bytes)).transpose()?;
        if let Some(backup) = &backup {
            self.check_version("the backup", backup.schema.required_version())?;
            if is_replicated {
                backup.check_cluster_limits()?;
            }
        }
        if !is_replicated {
            take_census(core).await;
        }
        if is_replicated && backup.is_none() && self.migrations.is_empty() {
            open(core);
        }
        let mut migrator = Migrator::new(core, &self.migrations);
        let mut logged = String::new();
        loop {
            match self.attempt(core, backup.as_ref(), &mut migrator).await {
                Err(error) if is_temporary(&error) => {
                    if error.message != logged {
                        log::warn!("the tables are not ready yet: {error}");
                        logged = error.message;
                    }
                }
                result => return result,
            }
            // Without a majority, requests should fail instead of waiting for ever. In a cluster, every access checks the schema.
            if is_replicated {
                open(core);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt<S: 'static>(
        &self,
        core: &Core<S>,
        backup: Option<&Backup<'_>>,
        migrator: &mut Migrator<'_, S>,
    ) -> Result<(), HttpError> {
        if let Some(backup) = backup {
            backup.restore(core).await?;
        }
        let mut schema = load_schema(core).await?;
        loop {
            match schema.unfinished {
                // An older node must stay in its cluster, because the upgraded nodes may need its vote.
                _ if core.data().is_replicated && schema.required_version() > core.data().schema_version => {
                    return Ok(());
                }
                Some(Unfinished::Restore { .. }) if core.data().is_replicated => {
                    return Err(HttpError::new(503, "another node is restoring a backup"));
                }
                Some(Unfinished::Restore { .. }) => {
                    return Err(
                        "the restore of a backup was interrupted: start again with the same backup".into()
                    );
                }
                None if schema.is_settled() && schema.version == core.data().schema_version => return Ok(()),
                Some(Unfinished::Migration { .. }) | None => {
                    self.check_version("the data", schema.required_version())?
                }
            }
            schema = migrator.step(schema).await?;
            if schema.is_settled() {
                log::info!("the data has schema {}", schema.version);
            }
        }
    }

    fn check_version(&self, subject: &str, version: u32) -> Result<(), String> {
        let known = self.migrations.len();
        if version as usize > known {
            return Err(format!(
                "{subject} has schema {version}, but this program knows only schema {known}: \
                 run a newer program, or restore a backup from before the migration"
            ));
        }
        Ok(())
    }
}

fn open<S: 'static>(core: &Core<S>) {
    core.shard().all_cores().for_each(|each| drop(core.submit::<()>(each, Job::Open)));
}

/// Counts the stored tables on all cores. It must complete before any other access.
async fn take_census<S: 'static>(core: &Core<S>) {
    let counts = core.shard().all_cores().map(|owner| {
        let mut census = core.census().borrow().for_other_core();
        request_early(core, owner, Kind::Read, Scope::Prefix(Vec::new()), |draft| {
            census.count_stored(draft);
            Core::current().census().replace(census);
            Ok(())
        })
    });
    // If the data is unavailable, the next access reports that.
    await_each(counts.collect()).await;
}

async fn load_schema<S: 'static>(core: &Core<S>) -> Result<Schema, HttpError> {
    request_early(core, CoreId(0), Kind::Read, pinned_keys(), |draft| Schema::load(draft)).await
}

/// The tasks that run only on the leader cannot work on a node that must refuse the data, so such a node passes the leadership on.
async fn resign_when_outdated<S: 'static>(core: &Core<S>) {
    let mut has_warned = false;
    loop {
        if let Ok(Schema { version, .. }) = load_schema(core).await
            && version > core.data().schema_version
        {
            if !std::mem::replace(&mut has_warned, true) {
                log::warn!(
                    "the data has schema {version}, so this node refuses to use it: upgrade this node"
                );
            }
            drop(core.submit::<()>(CoreId(0), Job::Resign));
        }
        sleep(SCHEMA_CHECK_INTERVAL).await;
    }
}
