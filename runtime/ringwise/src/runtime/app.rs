//! Runs an [`App`], on one node or in a cluster.

use super::tasks::die_if_interrupted;
use super::{APP, Runtime};
use crate::app::{App, AppService};
use crate::{error::Result, logger};
use machine::Service;
use reactor::{ExitError, Owner, fatal};
#[cfg(feature = "raft")]
use {super::REPLICATED_APP, machine::NodeId, reactor::ClusterConfig, std::net::SocketAddr};

impl<S: 'static> Runtime<App<S>> {
    /// Runs a [web service](crate::guide::web) until SIGTERM or Ctrl-C. See [`run`](crate::run) for the exit statuses. Tasks that are unfinished at the
    /// shutdown timeout are reported in the log, and do not change the exit status, except for a [main task](App::main).
    ///
    /// # Errors
    /// Never returns an error, because a fatal error exits the process. The `Result` lets `main` end with this call.
    pub fn serve(self) -> Result {
        #[cfg(feature = "raft")]
        if self.settings.config.is_replicated() {
            return self.serve_as::<crate::app::ReplicatedService<S>>(REPLICATED_APP);
        }
        self.serve_as::<AppService<S>>(APP)
    }

    /// Like [`block_on`](crate::block_on), with this runtime's settings. The app serves its clients until the future ends, and then shuts
    /// down gracefully. A [hot upgrade](Self::hot_upgrade) that cancels the future results in an error with status 6.
    pub fn block_on<F: IntoFuture>(self, future: F) -> std::result::Result<F::Output, ExitError> {
        #[cfg(feature = "raft")]
        if self.settings.config.is_replicated() {
            return self.block_on_as::<crate::app::ReplicatedService<S>, F>(REPLICATED_APP, future);
        }
        self.block_on_as::<AppService<S>, F>(APP, future)
    }

    /// Pins each core to a CPU, except while other threads compete for it or under a CPU quota. That is the default for a `Service`, but
    /// not for an app, because the threads and programs that a task starts inherit the one CPU.
    #[must_use]
    pub fn adaptive_pinning(self) -> Self {
        Self { pins_tasks: true, ..self }
    }

    /// [Replicates](crate::guide::data#three-nodes) the app's tables. `nodes` has the addresses at which the nodes accept each other's
    /// links, in the same order on every node, and `node` is this node's index in that list. All nodes need the same key, and each needs
    /// its own [data directory](Self::data). The key also encrypts the links.
    #[cfg(feature = "raft")]
    #[must_use]
    pub fn replicate(mut self, node: u16, nodes: &[SocketAddr], key: reactor::ClusterKey) -> Self {
        require_node(node, nodes.len());
        let at = nodes[usize::from(node)];
        let others = (0..).map(NodeId).zip(nodes.iter().copied()).filter(|(other, _)| other.0 != node);
        self.settings.config = self.settings.config.replicated(nodes.len() as u16);
        self.cluster(NodeId(node), ClusterConfig { at, version: 1, nodes: others.collect(), key: Some(key) })
    }

    /// Like [`replicate`](Self::replicate), for addresses that may have host names, such as `shop-0.shop:7200`. This node accepts links at
    /// `listen`, such as `0.0.0.0:7200`. A name is resolved at each attempt to connect, so it need not exist yet, and its address may change.
    #[cfg(feature = "raft")]
    #[must_use]
    pub fn replicate_by_name(
        mut self,
        node: u16,
        listen: SocketAddr,
        nodes: &[impl AsRef<str>],
        key: reactor::ClusterKey,
    ) -> Self {
        require_node(node, nodes.len());
        let app = self.settings.config.replicated_at(nodes);
        self.settings.config = app.unwrap_or_else(|mistake| fatal::exit(ExitError::misuse(mistake)));
        self.cluster(
            NodeId(node),
            ClusterConfig { at: listen, version: 1, nodes: Vec::new(), key: Some(key) },
        )
    }

    /// Makes a [backup](crate::guide::data#when-most-nodes-are-lost) from the [data directory](Self::data) of a stopped node of a
    /// replicated app, without the other nodes. `node` is the index that the node had. The directory is not changed.
    ///
    /// The backup lacks any writes that had not reached this node, and may include its last writes that were never confirmed.
    ///
    /// # Errors
    /// Fails if the directory is in use, is damaged, has no data, or belongs to another node or service.
    #[cfg(feature = "raft")]
    pub fn backup_of_node(&self, node: u16) -> Result<Vec<u8>> {
        let directory = self.settings.data.as_ref().ok_or("set the node's directory with `Runtime::data`")?;
        let name = self.name.unwrap_or(REPLICATED_APP);
        let version = self.settings.log_version;
        let backup = crate::app::backup_of_survivor(|read| {
            reactor::inspect_logs(directory, NodeId(node), name, version, &mut |_, stored| read(stored))?;
            Ok(())
        })?;
        Ok(backup.ok_or_else(|| format!("{} has no data of a replicated app", directory.display()))?)
    }

    fn serve_as<T: Service<Config = App<S>>>(mut self, kind: &'static str) -> Result {
        let name = self.name.unwrap_or(kind);
        fatal::set_name(name);
        let (_, signals) = self.prepare_tasks().unwrap_or_else(|why| fatal::exit(why));
        logger::install();
        let owner = Owner::Server(signals.clone());
        let ended =
            self.run_tasks(name, |settings| reactor::run_for::<T, ()>(owner, settings, drop).map(drop));
        die_if_interrupted(&signals, &ended);
        ended.map_err(|why| fatal::exit(why))
    }
}

/// Exits unless `node` is one of `count` nodes.
#[cfg(feature = "raft")]
fn require_node(node: u16, count: usize) {
    if usize::from(node) >= count {
        fatal::exit(ExitError::misuse(format!(
            "there is no node {node} among {count} nodes, which are counted from 0"
        )));
    }
}
