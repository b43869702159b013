//! Configures and runs a service.

#[cfg(feature = "http")]
mod app;
#[cfg(feature = "tasks")]
pub(crate) mod block_on;
#[cfg(feature = "tasks")]
pub(crate) mod builder;
#[cfg(feature = "tasks")]
mod tasks;

use crate::{error::Result, logger, metrics_server};
use machine::{NodeId, Service};
use reactor::{
    ClusterConfig, ExitError, Owner, ProcessSupervisor, RecoveryScope, RuntimeConfig, Signals,
    UpgradeHandover, core_count, fatal,
};
use std::convert::identity;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The header of a data file has room for this many bytes of the service's name.
const NAME_BYTES_MAX: usize = 16;
/// The names of apps are stored in their data directories, so they must never change.
const APP: &str = "app";
const REPLICATED_APP: &str = "replicated-app";

/// Runs a service on every core of this machine until SIGTERM or Ctrl-C. Call it at the end of `main`.
///
/// On a fatal error, the program prints a message and exits with one of these statuses:
///
/// - 2: a configured CPU is not available to this process, a TLS certificate is unusable, or the links of a cluster cannot be encrypted.
/// - 3: a resource such as a free port is unavailable, or the service [fails](crate::Context::fail).
/// - 4: the address for metrics cannot be bound.
/// - 5: the stored data cannot be read.
/// - 6: a core did not complete its shutdown.
/// - 101: the service or the runtime panicked. A panic on one of the program's own threads does not end the process.
///
/// # Errors
/// Never returns an error, because a fatal error exits the process. The `Result` lets `main` end with this call.
pub fn run<S>(config: S::Config) -> Result
where
    S: Service + Send,
    S::Config: Clone + Send,
{
    Runtime::new(config).run::<S>()
}

/// A builder that holds a service's configuration and the runtime's settings.
pub struct Runtime<C> {
    settings: RuntimeConfig<C>,
    name: Option<&'static str>,
    metrics: Option<SocketAddr>,
    has_children: bool,
    allows_plain_links: bool,
    #[cfg(feature = "tasks")]
    pins_tasks: bool,
    #[cfg(feature = "tls")]
    tls: tls::TlsConfig,
}

impl<C: Clone + Send> Runtime<C> {
    /// Creates a runtime that uses every core of this machine and has no persistent storage.
    #[must_use]
    pub fn new(config: C) -> Self {
        let mut settings = RuntimeConfig::new("", config);
        settings.must_complete = true;
        settings.warn = |message| log::warn!("{message}");
        Self {
            settings,
            name: None,
            metrics: None,
            has_children: false,
            allows_plain_links: false,
            #[cfg(feature = "tasks")]
            pins_tasks: false,
            #[cfg(feature = "tls")]
            tls: tls::TlsConfig::default(),
        }
    }

    /// Runs the service on these CPUs, identified by the kernel's CPU numbers. Each core is pinned to its CPU, and so are the threads and
    /// programs that it starts.
    #[must_use]
    pub fn cores(self, cores: impl IntoIterator<Item = usize>) -> Self {
        self.with(|settings| settings.cores = cores.into_iter().collect())
    }

    /// Stores records and snapshots in this directory, which is created if necessary.
    #[must_use]
    pub fn data(self, directory: impl Into<PathBuf>) -> Self {
        self.with(|settings| {
            (settings.data, settings.recovery) = (Some(directory.into()), RecoveryScope::All)
        })
    }

    /// Sets the name that identifies the service in its data files and on links between nodes. By default, that is the name of the
    /// service's type, so set the old name here when you rename the type.
    ///
    /// # Panics
    /// Panics unless the name has 1 to 16 bytes.
    #[must_use]
    #[track_caller]
    pub fn name(self, name: &'static str) -> Self {
        assert!(
            (1..=NAME_BYTES_MAX).contains(&name.len()),
            "a service's name must have 1 to {NAME_BYTES_MAX} bytes"
        );
        Self { name: Some(name), ..self }
    }

    /// Serves the metrics of all cores in Prometheus format at this address, under any path. They include the runtime's
    /// own metrics for connections, bytes, messages between cores and slow events.
    #[must_use]
    pub fn metrics(self, at: SocketAddr) -> Self {
        Self { metrics: Some(at), ..self }
    }

    /// Sets the certificates for [`listen_tls`](crate::Context::listen_tls) and for outgoing connections (dials) with TLS. See the
    /// [guide](crate::guide::tls). By default, dials trust the operating system's certificate authorities.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, config: tls::TlsConfig) -> Self {
        Self { tls: config, ..self }
    }

    /// Allows the service to start child processes. The process must still be single-threaded when `run` is called.
    #[must_use]
    pub fn child_processes(self) -> Self {
        Self { has_children: true, ..self }
    }

    /// Runs the service as a node of a cluster. Each node is a process, and can send messages to the cores of the
    /// others.
    ///
    /// The cluster's key encrypts the links. Without a key or without the feature `tls`, the node refuses to start, unless you call
    /// [`allow_plain_links`](Self::allow_plain_links).
    #[must_use]
    pub fn cluster(self, node: NodeId, others: ClusterConfig) -> Self {
        self.with(|settings| (settings.node, settings.cluster) = (node, Some(others)))
    }

    /// Lets a node of a [cluster](Self::cluster) start although it cannot encrypt its links. Anyone on the network can then read and change
    /// its messages.
    #[must_use]
    pub fn allow_plain_links(self) -> Self {
        Self { allows_plain_links: true, ..self }
    }

    /// Enables hot upgrades. On SIGUSR2, the program starts a new process with the same command line. Both processes
    /// accept connections until the new one is ready, and then the old one shuts down.
    ///
    /// State is transferred through [`on_upgrade`](Service::on_upgrade) and
    /// [`on_import_state`](Service::on_import_state). The process must still be single-threaded when `run` is called.
    /// Unix listeners are not handed over, so the upgrade of a service that has one fails, and the old process continues.
    #[must_use]
    pub fn hot_upgrade(self) -> Self {
        self.with(|settings| settings.hot_upgrade = true)
    }

    /// Sets the maximum duration of a shutdown. The default is 10 s.
    #[must_use]
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        self.with(|settings| settings.shutdown_timeout = timeout)
    }

    /// Changes any other setting, such as the limits, how the configuration is reloaded, or how long an idle core spins before it sleeps.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut RuntimeConfig<C>)) -> Self {
        change(&mut self.settings);
        self
    }

    /// Runs the service. See [`run`] for the exit statuses.
    ///
    /// # Errors
    /// Never returns an error, because a fatal error exits the process. The `Result` lets `main` end with this call.
    pub fn run<S: Service<Config = C> + Send>(self) -> Result {
        let name = self.name.unwrap_or(name::<S>());
        fatal::set_name(name);
        match self.run_for::<S>(Owner::Server(Signals::new(|_| {})), name) {
            Ok(_) => Ok(()),
            Err(why) => fatal::exit(why),
        }
    }

    /// Runs the service and returns the final state of each core. Use this instead of `run` if the program continues after the service has
    /// ended.
    ///
    /// # Errors
    /// Returns the fatal error that prevented the service from starting or continuing. If the service has panicked, its status is 101.
    pub fn try_run<S: Service<Config = C> + Send>(self) -> std::result::Result<Vec<S>, ExitError> {
        let name = self.name.unwrap_or(name::<S>());
        self.run_for(Owner::FallibleServer(Signals::new(|_| {})), name)
    }

    fn run_for<S: Service<Config = C> + Send>(
        self,
        owner: Owner,
        name: &'static str,
    ) -> std::result::Result<Vec<S>, ExitError> {
        logger::install();
        let (settings, _metrics) = self.prepare(name)?;
        reactor::run_for(owner, settings, identity)
    }

    /// Sets up everything that must exist before the cores start. `name` identifies the service in its files and links.
    fn prepare(
        mut self,
        name: &'static str,
    ) -> std::result::Result<(RuntimeConfig<C>, Option<metrics_server::Closer>), ExitError> {
        if self.settings.cluster.is_some() {
            self.secure_links()?;
        }
        self.settings.recovery_advice = explain_foreign_data;
        if let Some(directory) = self.settings.data.as_ref().filter(|directory| !directory.exists()) {
            log::info!("{} does not exist, so {name} starts without data", directory.display());
        }
        let cores = core_count(&self.settings.cores);
        let mut handover = if self.settings.hot_upgrade { UpgradeHandover::take(cores)? } else { None };
        if let Some(handover) = &mut handover {
            (self.settings.listen, self.settings.supervisor) =
                (handover.listen_addresses(), handover.supervisor());
        }
        let is_upgrade = handover.is_some();
        self.settings.handover = handover;
        if self.has_children && self.settings.supervisor.is_none() {
            self.settings.supervisor = Some(ProcessSupervisor::fork(cores)?);
        }
        // The usual soft limit of 1,024 descriptors is too low for many cores. If a limit stays too low, the start reports that.
        let _ = (reactor::doctor::raise_open_files(), reactor::doctor::raise_locked_memory());
        // The TLS private keys are read after the supervisor has been forked, so that the supervisor has no copy of them.
        #[cfg(feature = "tls")]
        self.settings.listen.set_tls(tls::Credentials::load(self.tls).map_err(ExitError::misuse)?);
        let metrics = self.metrics.map(|at| {
            let port = metrics_server::Port::open(at, is_upgrade);
            port.map_err(|error| ExitError::taken(format!("metrics at {at}: {error}")))
        });
        let (metrics, collector) = (metrics.transpose()?, self.settings.metrics.clone());
        let closer = metrics.as_ref().and_then(metrics_server::Port::closer);
        self.settings.name = name;
        let on_ready = std::mem::replace(&mut self.settings.on_ready, Box::new(|| {}));
        self.settings.on_ready = Box::new(move || {
            log::info!("{name} runs on {cores} {}", if cores == 1 { "core" } else { "cores" });
            if let Some(port) = metrics {
                metrics_server::start(port, collector);
            }
            on_ready();
        });
        Ok((self.settings, closer))
    }

    /// Encrypts the links, and fails if that is impossible and the program has not asked for plain ones.
    fn secure_links(&mut self) -> std::result::Result<(), ExitError> {
        let Err(remedy) = self.encrypt_links() else { return Ok(()) };
        if !self.allows_plain_links {
            return Err(ExitError::misuse(format!(
                "the links between the nodes would not be encrypted: {remedy}, or call `Runtime::allow_plain_links`"
            )));
        }
        log::warn!("the links between the nodes are not encrypted: {remedy}");
        Ok(())
    }

    /// Derives the certificates of the links from the cluster's key, unless the program has its own. An error says how to encrypt them.
    #[cfg(feature = "tls")]
    fn encrypt_links(&mut self) -> std::result::Result<(), &'static str> {
        if self.tls.link_tls == wire::link_tls::LinkTls::Off {
            self.allows_plain_links = true;
            return Err("set `TlsConfig::link_tls` to another value than `Off`");
        }
        let key = self.settings.cluster.as_ref().and_then(|cluster| cluster.key.clone());
        self.tls.links.get_or_insert(tls::LinkConfig::Key(key.ok_or("set `ClusterConfig::key`")?));
        Ok(())
    }

    #[cfg(not(feature = "tls"))]
    fn encrypt_links(&self) -> std::result::Result<(), &'static str> {
        Err("enable the feature `tls` of ringwise and set `ClusterConfig::key`")
    }
}

/// If the error refuses the data of a service with another name, adds what the operator can do.
fn explain_foreign_data(error: reactor::LogError) -> ExitError {
    let reactor::LogError::Foreign { writer, reader, .. } = &error else { return error.into() };
    let advice = if [writer, reader].iter().all(|name| [APP, REPLICATED_APP].contains(&name.as_str())) {
        ". To move data between one node and a cluster, make a backup and restore it into an empty directory"
            .to_owned()
    } else {
        format!(". If the service was only renamed, keep its old name with `Runtime::name({writer:?})`")
    };
    ExitError::unreadable(ExitError::from(error).sentence + &advice)
}

/// Returns the service's type name without the module path. This name identifies the service in messages, in its files and on links between
/// nodes.
fn name<S>() -> &'static str {
    let path = std::any::type_name::<S>();
    let path = path.split('<').next().unwrap_or(path);
    path.rsplit("::").next().unwrap_or(path)
}
