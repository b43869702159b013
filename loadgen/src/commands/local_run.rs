//! Runs the load on the cores of this machine.

use super::doctor::check_machine;
use crate::client::Client;
use crate::measurement::Statistics;
use crate::plan::{Load, Protocol, RunPlan};
use crate::report::{Progress, UPDATE_INTERVAL, warn};
use reactor::{ExitError, ReloadFn, RuntimeConfig};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Returns the statistics of each core and the utilization of the busiest core. If the function `when_prepared` is given, it is called
/// after all cores have connected and preloaded their keys. The run begins when that function returns.
pub(super) fn run_locally(
    plan: &RunPlan,
    when_prepared: Option<ReloadFn<Load>>,
) -> Result<(Vec<Statistics>, Option<f64>), ExitError> {
    plan.load.sources.iter().try_for_each(|source| check_source(*source))?;
    check_machine(plan)?;
    let progress = Arc::new(Mutex::new(Progress::new(plan)));
    let shown = progress.clone();
    let (cores, pinned) = cores(plan);
    let defaults =
        RuntimeConfig { cores: plan.cores.clone(), warn, ..RuntimeConfig::new("loadgen", plan.load.clone()) };
    defaults.warn_of_single_core();
    if let Some(credentials) = &plan.load.login.transport.credentials {
        defaults.listen.set_tls(credentials.clone());
    }
    let clients = reactor::run::<Client>(RuntimeConfig {
        cores,
        pinned,
        seed: plan.load.seed,
        rx_timestamps: !plan.args.no_rx_timestamps,
        spin: plan.spin,
        shutdown_timeout: plan.load.timeout + Duration::from_secs(1),
        reload: when_prepared,
        ends_on_hangup: true,
        metrics_hook: Some((UPDATE_INTERVAL, Box::new(move |cores| lock(&shown).update(cores)))),
        ..defaults
    })?;
    let busy = lock(&progress).busiest();
    Ok((clients.into_iter().map(|client| client.result).collect(), busy))
}

/// Returns the CPUs to run on, and whether to pin the worker threads to them. Except in `loadgen agent`, a run uses no more cores than it
/// has connections, because a core without a connection could not preload its keys.
///
/// Most web servers use few cores, and a loadgen worker that shares a core with the server can halve the server's
/// throughput. If the target is a web server on this machine, loadgen therefore starts workers for only half of the
/// cores and does not pin the workers, so that the kernel can move them away from the server.
fn cores(plan: &RunPlan) -> (Vec<usize>, bool) {
    let is_agent = plan.load.core_range.is_some();
    let (mut cores, mut pinned) = (plan.cores.clone(), true);
    if cores.is_empty() {
        let shares = !is_agent && has_local_web_server(plan);
        cores = reactor::default_cores();
        cores.truncate(cores.len().div_ceil(if shares { 2 } else { 1 }));
        pinned = !shares && !reactor::has_cpu_quota();
    }
    if !is_agent {
        cores.truncate(plan.load.connections.try_into().unwrap_or(usize::MAX));
    }
    if plan.load.capture().is_some() {
        // One core sends all requests of a replay, which keeps them in the captured order.
        cores.truncate(1);
        pinned &= !plan.cores.is_empty();
    }
    (cores, pinned)
}

fn has_local_web_server(plan: &RunPlan) -> bool {
    let is_here = |target: &SocketAddr| UdpSocket::bind((target.ip(), 0)).is_ok();
    matches!(plan.load.protocol, Protocol::Http(_)) && plan.load.targets.iter().any(is_here)
}

fn check_source(source: IpAddr) -> Result<(), ExitError> {
    let is_foreign = |error: std::io::Error| error.kind() == std::io::ErrorKind::AddrNotAvailable;
    match UdpSocket::bind((source, 0)).is_err_and(is_foreign) {
        true => Err(ExitError::misuse(format!("--source {source} is not an address of this machine"))),
        false => Ok(()),
    }
}

/// Locks the mutex, ignoring poisoning.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_core_has_a_connection() {
        for (connections, expected) in [(1, 1), (2, 2), (9, 3)] {
            let plan =
                RunPlan::from_command_line(&format!("resp://127.0.0.1:6379 -c {connections} --cores 0,1,2"));
            let (cores, pinned) = cores(&plan.unwrap());
            assert_eq!((cores.len(), pinned), (expected, true), "{connections} connections");
        }
    }

    #[test]
    fn half_of_the_cores_are_left_to_a_web_server_on_this_machine() {
        let all = reactor::default_cores().len();
        for (target, expected) in [
            ("http://127.0.0.1:1", all.div_ceil(2)),
            ("http://192.0.2.1:1", all),
            ("redis://127.0.0.1:1", all),
        ] {
            let plan = RunPlan::from_command_line(&format!("{target} -c 1000")).unwrap();
            assert_eq!(cores(&plan).0.len(), expected, "{target}");
        }
    }
}
