//! Starts a runtime that runs only tasks, from synchronous code.

use super::block_on::MainService;
use super::{APP, Runtime};
use crate::background::Background;
use crate::executor::Setup;
use reactor::ExitError;
use std::net::SocketAddr;
use std::time::Duration;

/// Starts a core for each CPU, runs a future on the calling thread, and returns its output. See the [guide](crate::guide::tasks).
///
/// The calling thread is core 0, so the future may borrow variables, and need not be `Send`. When it ends, the other tasks are dropped.
/// The call then waits for blocking closures, and for at most 10 s for unsent output. It sets no panic hook, logger or signal handler.
/// If the program requests a [graceful shutdown on signals](crate::signal::shutdown), and that cancels the future, the process dies.
///
/// ```
/// let words = ["one", "two"];
/// let count = ringwise::block_on(async { words.len() + ringwise::spawn(async { 1 }).await.unwrap() });
/// assert_eq!(count, Ok(3));
/// ```
///
/// # Errors
/// Fails if the runtime cannot start or continue, or if the caller is a task.
///
/// # Panics
/// Passes on a panic of the future.
pub fn block_on<F: IntoFuture>(future: F) -> Result<F::Output, ExitError> {
    Builder::new().block_on(future)
}

/// Chooses the cores of a runtime for [tasks](crate::guide::tasks). The defaults are those of [`block_on`].
///
/// ```
/// let runtime = ringwise::Builder::new().cores(4).pinned(true);
/// assert_eq!(runtime.block_on(async { ringwise::task::cores().count() }), Ok(4));
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Builder {
    cores: Option<u16>,
    is_pinned: bool,
    shutdown_timeout: Option<Duration>,
    metrics: Option<SocketAddr>,
    #[cfg(feature = "tls")]
    tls: Option<tls::TlsConfig>,
}

impl Builder {
    /// Returns the default settings: a core for each CPU, and no pinning.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of cores, which may exceed the number of CPUs. With 0, the start fails.
    pub fn cores(self, count: u16) -> Self {
        Self { cores: Some(count), ..self }
    }

    /// Pins the cores to the CPUs that the calling thread may use, in order. Further cores begin again at the first CPU, so four cores on
    /// two CPUs share them in pairs. The threads and programs that a task starts inherit its CPU, but blocking closures do not.
    ///
    /// Unless you set the number of [cores](Self::cores), the pinning adapts as for a `Service`: a core is not pinned under a CPU quota, or
    /// while other threads compete for its CPU.
    pub fn pinned(self, is_pinned: bool) -> Self {
        Self { is_pinned, ..self }
    }

    /// Sets how long the end of the runtime waits for unsent output and for writes to files. The default is 10 s.
    pub fn shutdown_timeout(self, timeout: Duration) -> Self {
        Self { shutdown_timeout: Some(timeout), ..self }
    }

    /// Serves the [metrics](crate::guide::deploying#logs-and-metrics) of all cores at this address, like [`Runtime::metrics`].
    pub fn metrics(self, at: SocketAddr) -> Self {
        Self { metrics: Some(at), ..self }
    }

    /// Sets the certificates of [`bind_tls`](crate::net::TcpListener::bind_tls) and [`connect_tls`](crate::net::TcpStream::connect_tls),
    /// like [`Runtime::tls`].
    #[cfg(feature = "tls")]
    pub fn tls(self, config: tls::TlsConfig) -> Self {
        Self { tls: Some(config), ..self }
    }

    /// Like [`block_on`], with these settings.
    ///
    /// # Errors
    /// Fails if the runtime cannot start or continue, or if the caller is a task.
    pub fn block_on<F: IntoFuture>(self, future: F) -> Result<F::Output, ExitError> {
        if self.cores == Some(0) {
            return Err(ExitError::misuse("a runtime needs at least one core"));
        }
        let cpus = reactor::allowed_cores().into_iter().cycle().take(self.cores.map_or(0, usize::from));
        let mut runtime = Runtime::new(Setup::default()).cores(cpus);
        runtime.metrics = self.metrics;
        runtime.pins_tasks = self.is_pinned;
        runtime.settings.pinned = self.is_pinned;
        if let Some(timeout) = self.shutdown_timeout {
            runtime = runtime.shutdown_timeout(timeout);
        }
        #[cfg(feature = "tls")]
        if let Some(config) = self.tls {
            runtime = runtime.tls(config);
        }
        runtime.block_on_as::<MainService, F>(APP, future)
    }

    /// Starts the cores on new threads, and returns once they run. See the [guide](crate::guide::background).
    ///
    /// # Errors
    /// Fails if the runtime cannot start. Its threads have then ended.
    pub fn start(self) -> Result<Background, ExitError> {
        Background::start(|main| self.block_on(main))
    }
}
