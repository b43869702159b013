//! The methods of an [`App`] that concern its stored data and its cluster.

use super::builder::App;
use super::data::{Migration, Table, Transaction, while_leader};
use super::error::HttpError;
use super::handle::{Core, DataInfo};
use super::storage::{Mode, Storage, StorageSettings};
use machine::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

impl<S: 'static> App<S> {
    /// Adds a [migration](crate::guide::data#migrations), which is a transaction that runs once, before any handler uses a table. Afterwards,
    /// a program that lacks this migration refuses the data. If the migration fails, it changes nothing, and the program exits.
    ///
    /// Unlike other transactions, a migration may write more than 3 MiB, so it can build an index over a whole table. After a crash or a
    /// failover, `body` may be called again, and the changes of only one call take effect.
    ///
    /// # Panics
    /// Panics unless the migrations are numbered 1, 2, 3 and so on.
    #[track_caller]
    pub fn migration(
        self,
        version: u32,
        body: impl Fn(&mut Transaction<'_>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.add_migration(version, Migration::at_once(body))
    }

    /// Adds a [migration](Self::migration) that converts every value of a table, however large the table is. `convert` gets the key and the
    /// old value. Each entry is converted once, even if the program crashes. If `convert` fails, the program exits, and the next start
    /// continues the migration.
    ///
    /// # Panics
    /// Panics if the number is not the next one, or if the table is not transactional.
    #[track_caller]
    pub fn migration_of_entries<Old: DeserializeOwned, V: Serialize + DeserializeOwned + Send + 'static>(
        self,
        version: u32,
        table: Table<V>,
        convert: impl Fn(&str, Old) -> Result<V, HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.add_migration(version, Migration::of_entries(table, convert))
    }

    /// Fills an empty data directory from a [backup](Core::backup), before the migrations run. The program exits if the backup is damaged
    /// or the directory has other data. A later start with the same backup changes nothing.
    pub fn restore(mut self, backup: Vec<u8>) -> Self {
        self.settings.preparation.backup = Some(Arc::new(backup));
        self
    }

    /// Like [`background`](Self::background), but in a cluster only the leader runs the task. The task is cancelled at its current `await`
    /// when its node loses the leadership, and the next leader starts it again. A leader that is cut off needs up to a second to notice,
    /// and a transaction that it has started may commit later. A transaction must therefore check that its work is still due.
    pub fn background_on_leader(
        self,
        task: impl AsyncFn(Core<S>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.background(async move |core| while_leader(core, &task).await)
    }

    /// Makes the app a cluster with this many nodes, for a simulation of a [`ReplicatedService`](super::ReplicatedService). Real nodes use
    /// [`Runtime::replicate`](crate::Runtime::replicate) instead.
    #[cfg(feature = "raft")]
    pub fn replicated(mut self, nodes: u16) -> Self {
        self.settings.nodes = (0..nodes).map(machine::NodeId).collect();
        self
    }

    #[track_caller]
    fn add_migration(mut self, version: u32, migration: Migration) -> Self {
        let migrations = &mut self.settings.preparation.migrations;
        migrations.push(migration);
        assert!(
            version as usize == migrations.len(),
            "migration {version} must have the number {}",
            migrations.len()
        );
        self
    }
}

/// The methods with which the runtime and `AppService` set up the data.
impl<S: 'static> App<S> {
    pub(crate) fn is_replicated(&self) -> bool {
        !self.settings.nodes.is_empty()
    }

    /// Makes the app a cluster of the nodes with these link addresses.
    #[cfg(feature = "raft")]
    pub(crate) fn replicated_at(mut self, nodes: &[impl AsRef<str>]) -> Result<Self, String> {
        let parse = |text: &str| match crate::executor::net::parse_address(text) {
            Some(machine::Address::Unix(_)) | None => Err(format!(
                "`{text}` is not the address of a node: write a host and a port, such as shop-0:7200"
            )),
            Some(address) => Ok(address),
        };
        self.settings.node_addresses =
            nodes.iter().map(|text| parse(text.as_ref())).collect::<Result<_, _>>()?;
        Ok(self.replicated(nodes.len() as u16))
    }

    pub(super) fn link_nodes(&self, cx: &mut impl Context) {
        for (node, address) in self.settings.nodes.iter().zip(&self.settings.node_addresses) {
            cx.set_node_address(*node, Some(address.clone()));
        }
    }

    pub(super) fn data_info(&self) -> DataInfo {
        let schema_version = self.settings.preparation.migrations.len() as u32;
        DataInfo {
            is_replicated: self.is_replicated(),
            schema_version,
            is_restored: self.settings.preparation.backup.is_some(),
        }
    }

    pub(super) fn new_storage<M: Mode>(&self, cx: &mut impl Context) -> Option<M::Storage> {
        let settings = StorageSettings {
            nodes: self.settings.nodes.clone(),
            is_simulated: self.settings.executor.process.is_none(),
        };
        if M::IS_REPLICATED != self.is_replicated() {
            cx.fail("simulate an app as a `ReplicatedService` if it calls `App::replicated`, and as an `AppService` if it does not");
            return None;
        }
        M::Storage::new(&settings, cx)
    }

    /// Adds the task that prepares the data and then opens the tables. An app that cannot have data needs no preparation.
    pub(super) fn with_preparation(self, core: &Core<S>) -> Self {
        let preparation = self.settings.preparation.clone();
        if !self.settings.has_disk && preparation.migrations.is_empty() && preparation.backup.is_none() {
            core.open_tables();
            return self;
        }
        self.background(async move |core| {
            preparation.clone().run(core).await;
            Ok(())
        })
    }
}
