//! How long requests and processes may take to end.

use super::option_values::NEVER;
use balancer::Config;
use clap::Arg;
use std::time::Duration;

/// The default for requests equals that of `--response-timeout`.
const REQUESTS: Duration = Duration::from_secs(60);
/// The requests of a hung replica are retried elsewhere only after this time.
const UNHEALTHY: Duration = Duration::from_secs(10);
/// A replica gets its signal after its requests have ended, so it has little left to do.
const REPLICAS: Duration = Duration::from_secs(5);
/// The default for workers equals that of systemd.
const WORKERS: Duration = Duration::from_secs(90);

/// The extra time that a shutdown may take after the stop timeout, to send SIGKILL and to remove containers.
const KILL_TIME: Duration = Duration::from_secs(2);

/// The default of `--queue-timeout`.
pub(super) const QUEUE: Duration = Duration::from_secs(30);

/// Gives `--drain-timeout` the balancer's help, and leaves other options unchanged.
pub(super) fn with_drain_help(arg: Arg) -> Arg {
    if arg.get_id() != "drain_timeout" {
        return arg;
    }
    arg.help(
        "How long an open request may take to finish when its replica or the balancer stops. After a hot upgrade, this time starts \
         again whenever the request advances [default: 60s, but 10s after --restart-after]",
    )
}

/// Returns the longest time from the closing of the ports to the exit: the last requests finish, and then the replicas are stopped.
pub(super) fn shutdown_timeout(config: &Config) -> Duration {
    config.longest(|timeouts| timeouts.drain) + config.longest(|timeouts| timeouts.stop) + KILL_TIME
}

/// The values of `--drain-timeout` and `--stop-timeout` for each thing that they limit.
pub(super) struct StopTimes {
    pub(super) requests: Duration,
    pub(super) unhealthy: Duration,
    pub(super) replicas: Duration,
    pub(super) workers: Duration,
}

impl StopTimes {
    pub(super) fn new(drain: Option<Duration>, stop: Option<Duration>) -> Self {
        let drain = drain.map(|drain| drain.min(NEVER));
        Self {
            requests: drain.unwrap_or(REQUESTS),
            unhealthy: drain.unwrap_or(UNHEALTHY),
            replicas: stop.unwrap_or(REPLICAS),
            workers: stop.unwrap_or(WORKERS),
        }
    }

    /// Returns the default of `--queue-timeout` with `stop-first`, where requests also wait for the old version to stop.
    pub(super) fn stop_first_queue(&self) -> Duration {
        (QUEUE + self.workers.max(self.requests + self.replicas)).min(NEVER)
    }
}
