//! The default of `--drain-timeout`, which depends on whether the service must wait for running tasks.

use clap::Arg;
use std::time::Duration;

/// This stays below the 90 s after which systemd kills a service by default.
const TASKS: Duration = Duration::from_secs(80);
const REQUESTS: Duration = Duration::from_secs(10);

/// Gives `--drain-timeout` the service's help, and leaves other options unchanged.
pub(super) fn with_help(arg: Arg) -> Arg {
    if arg.get_id() != "drain_timeout" {
        return arg;
    }
    arg.help(
        "How long running tasks and requests may take to finish after SIGTERM \
         [default: 80s with local workers, with --store memory and for workers that are stopping too, otherwise 10s, because remote \
         tasks outlive the service]",
    )
}

pub(super) fn timeout(given: Option<Duration>, waits_for_tasks: bool) -> Duration {
    given.unwrap_or(if waits_for_tasks { TASKS } else { REQUESTS })
}
