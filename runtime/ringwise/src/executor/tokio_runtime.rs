//! The tokio runtime that runs beside the cores. The cores and the blocking pool enter its handle, so that their code can use
//! tokio's sockets, timers and tasks.

use super::setup::{Program, Setup};
use reactor::{ExitError, RuntimeConfig, core_count};
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{env, io, mem, thread};
use tokio::runtime::{Builder, Handle, Runtime};

/// The cores do most of the work, but the handlers of WebSockets and the connections of clients run on tokio. An idle worker sleeps.
const CORES_PER_WORKER: usize = 2;
/// tokio wakes a worker for each new timer that is due before all others. With a timer of this period, longer timeouts wake nothing.
const TICK: Duration = Duration::from_secs(1);

/// Simulations that do not intercept the clocks share this runtime. The others run tokio in virtual time.
static FOR_SIMULATIONS: LazyLock<Runtime> = LazyLock::new(|| build(1).expect("cannot start tokio's runtime"));

/// Calls `run` within a new runtime. Then drops tokio's tasks, and waits up to the shutdown timeout for its blocking work, which includes
/// the last writes to a `tokio::fs::File`.
pub(crate) fn run_beside<C: Program, T>(
    mut settings: RuntimeConfig<C>,
    run: impl FnOnce(RuntimeConfig<C>) -> Result<T, ExitError>,
) -> Result<T, ExitError> {
    let runtime = build(core_count(&settings.cores))
        .map_err(|error| ExitError::machine(format!("cannot start tokio's runtime: {error}")))?;
    let shutdown_timeout = settings.shutdown_timeout;
    settings.config.setup().tokio = Some(runtime.handle().clone());
    let result = without_budget(|| {
        let _entered = runtime.enter();
        run(settings)
    });
    // tokio refuses to wait on a thread that is within another of its runtimes, as the caller may be.
    thread::scope(|scope| drop(scope.spawn(|| runtime.shutdown_timeout(shutdown_timeout))));
    result
}

/// Enters the setup's runtime until this thread ends, unless the thread has entered one already.
pub(super) fn enter(setup: &Setup) {
    if Handle::try_current().is_err() {
        // This leaks nothing: the handle is in a thread-local variable, and the guard only holds the previous handle.
        mem::forget(setup.tokio.as_ref().unwrap_or_else(|| FOR_SIMULATIONS.handle()).enter());
    }
}

/// If the caller is a task of tokio, its cooperative budget would run out during `work`, and tokio's futures would then stay pending.
fn without_budget<T>(work: impl FnOnce() -> T) -> T {
    match pin!(tokio::task::unconstrained(async { work() })).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("the future awaits nothing"),
    }
}

fn build(cores: usize) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    // tokio reads this variable itself.
    if env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(cores.div_ceil(CORES_PER_WORKER));
    }
    let has_one_cpu = reactor::allowed_cores().len() == 1;
    builder.on_thread_start(move || {
        // A thread of tokio's blocking pool is started by the core that needs it, which may be pinned.
        reactor::unpin_this_thread();
        // The worker would otherwise preempt the core for each query, instead of sending the queries of a turn together.
        if has_one_cpu {
            reactor::wake_without_preempting();
        }
    });
    let runtime = builder.enable_all().build()?;
    runtime.spawn(async {
        loop {
            tokio::time::sleep(TICK).await;
        }
    });
    Ok(runtime)
}
