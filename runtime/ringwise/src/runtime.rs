//! How a service is run: what can be set, and the run itself.

use crate::{error::Result, logger, metrics_server};
use machine::{NodeId, Service};
use reactor::{
    ClusterConfig, ExitError, ProcessSupervisor, RecoveryScope, RuntimeConfig, UpgradeHandover, core_count,
    fatal,
};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Runs a service on every core of this machine until SIGTERM or Ctrl-C: what `main` ends with.
///
/// What keeps it from starting or going on ends the program with a sentence and a status: 3 where the machine lacks something, such as
/// a free port, or the service [fails](crate::Context::fail), 5 for data that cannot be read, 6 when a core does not complete its shutdown, 101 after a panic.
///
/// # Errors
/// None are returned: the type is that of `main`.
pub fn run<S>(config: S::Config) -> Result
where
    S: Service + Send,
    S::Config: Clone + Send,
{
    Runtime::new(config).run::<S>()
}

/// A service's configuration, and how it is to be run.
pub struct Runtime<C> {
    plan: RuntimeConfig<C>,
    metrics: Option<SocketAddr>,
    has_children: bool,
}

impl<C: Clone + Send> Runtime<C> {
    /// On every core of this machine, with nothing stored.
    #[must_use]
    pub fn new(config: C) -> Self {
        let mut plan = RuntimeConfig::new("", config);
        plan.must_complete = true;
        plan.warn = |sentence| log::warn!("{sentence}");
        Self { plan, metrics: None, has_children: false }
    }

    /// On these cores, by the kernel's numbers.
    #[must_use]
    pub fn cores(self, cores: impl IntoIterator<Item = usize>) -> Self {
        self.with(|plan| plan.cores = cores.into_iter().collect())
    }

    /// Stores records and snapshots in this folder, which is made where there is none.
    #[must_use]
    pub fn data(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|plan| (plan.data, plan.recovery) = (Some(folder.into()), RecoveryScope::All))
    }

    /// Answers every HTTP request at this address with the metrics of all cores, for Prometheus. They include what the runtime
    /// counts: connections, bytes, messages between cores, and events that took long.
    #[must_use]
    pub fn metrics(self, at: SocketAddr) -> Self {
        Self { metrics: Some(at), ..self }
    }

    /// The service starts child processes. Whoever calls `run` then has no other thread yet.
    #[must_use]
    pub fn child_processes(self) -> Self {
        Self { has_children: true, ..self }
    }

    /// As one of several nodes, each a process, which send messages to each other's cores.
    #[must_use]
    pub fn cluster(self, node: NodeId, others: ClusterConfig) -> Self {
        self.with(|plan| (plan.node, plan.cluster) = (node, Some(others)))
    }

    /// SIGUSR2 starts the program anew, with the same command line, and the new process takes its place: both accept connections until
    /// it serves, then this one shuts down. What a core's share knows goes over by [`on_upgrade`](Service::on_upgrade) and
    /// [`on_import_state`](Service::on_import_state). Whoever calls `run` then has no other thread yet.
    #[must_use]
    pub fn hot_upgrade(self) -> Self {
        self.with(|plan| plan.hot_upgrade = true)
    }

    /// How long a shutdown may take (10 s).
    #[must_use]
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        self.with(|plan| plan.shutdown_timeout = timeout)
    }

    /// Everything else that can be set: limits, reloading, spinning.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut RuntimeConfig<C>)) -> Self {
        change(&mut self.plan);
        self
    }

    /// Runs the service as [`run`] does, which also says how it ends.
    ///
    /// # Errors
    /// None are returned: the type is that of `main`.
    pub fn run<S: Service<Config = C> + Send>(self) -> Result {
        fatal::install(name::<S>());
        match self.try_run::<S>() {
            Ok(_) => Ok(()),
            Err(why) => fatal::exit(why),
        }
    }

    /// Runs the service and gives back the share of each core, for a program that has more to do.
    ///
    /// # Errors
    /// What keeps it from starting or going on.
    pub fn try_run<S: Service<Config = C> + Send>(mut self) -> std::result::Result<Vec<S>, ExitError> {
        logger::install();
        let cores = core_count(&self.plan.cores);
        let mut handover = if self.plan.hot_upgrade { UpgradeHandover::take(cores)? } else { None };
        if let Some(handover) = &mut handover {
            (self.plan.listen, self.plan.supervisor) = (handover.listen_addresses(), handover.supervisor());
        }
        let is_upgrade = handover.is_some();
        self.plan.handover = handover;
        if self.has_children && self.plan.supervisor.is_none() {
            self.plan.supervisor = Some(ProcessSupervisor::fork(cores)?);
        }
        let metrics = self.metrics.map(|at| {
            let port = metrics_server::Port::open(at, is_upgrade);
            port.map_err(|error| ExitError::taken(format!("metrics at {at}: {error}")))
        });
        let (metrics, gatherer) = (metrics.transpose()?, self.plan.metrics.clone());
        self.plan.name = name::<S>();
        let on_ready = std::mem::replace(&mut self.plan.on_ready, Box::new(|| {}));
        self.plan.on_ready = Box::new(move || {
            log::info!("{} runs on {cores} cores", name::<S>());
            // Not earlier: a thread from before the runtime's would receive the signals that are for it.
            if let Some(port) = metrics {
                metrics_server::start(port, gatherer);
            }
            on_ready();
        });
        reactor::run::<S>(self.plan)
    }
}

/// What a service is called in messages, files and links: its type, without the path.
fn name<S>() -> &'static str {
    let path = std::any::type_name::<S>();
    let path = path.split('<').next().unwrap_or(path);
    path.rsplit("::").next().unwrap_or(path)
}
