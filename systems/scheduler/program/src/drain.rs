//! How long a node that is shutting down waits for its jobs.

use clap::Arg;
use scheduler::cron::AtShutdown;
use std::fs;
use std::time::Duration;

/// The default of `--drain-timeout`. It leaves 10 s of the 90 s after which systemd kills a service.
const DEFAULT: Duration = Duration::from_secs(80);

/// By default, jobs that outlive the node delay its shutdown for this long, so that short ones still leave a result.
const IMPORTED: Duration = Duration::from_secs(6);

/// The first processes of containers that exit together with their child.
const CONTAINER_INITS: [&str; 5] = ["catatonit", "docker-init", "dumb-init", "podman-init", "tini"];

/// Gives `--drain-timeout` the help and the default of a node, and leaves other options unchanged.
pub(crate) fn with_default(arg: Arg) -> Arg {
    if arg.get_id() != "drain_timeout" {
        return arg;
    }
    arg.default_value("80s").help(
        "How long running jobs may take to finish after SIGTERM. With the default, imported jobs that outlive the node get only 6s",
    )
}

pub(crate) fn of_imported_jobs(drain_timeout: Duration) -> AtShutdown {
    if ends_container() {
        AtShutdown::Wait
    } else {
        AtShutdown::Leave((drain_timeout == DEFAULT).then_some(IMPORTED))
    }
}

/// Whether the scheduler is the main program of a container, so that no job can outlive it.
fn ends_container() -> bool {
    let program = |pid| fs::read_link(format!("/proc/{pid}/exe")).ok();
    let first = fs::read_to_string("/proc/1/comm").unwrap_or_default();
    program("1").is_some_and(|first| Some(first) == program("self"))
        || (std::os::unix::process::parent_id() == 1 && CONTAINER_INITS.contains(&first.trim()))
}
