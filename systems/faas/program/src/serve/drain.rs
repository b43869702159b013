//! The default of `--drain-timeout`, which depends on whether the service must wait for running tasks.

use clap::Arg;
use cli::options::values;
use std::time::Duration;

/// This exceeds the default `--task-timeout`, and stays below the 90 s after which systemd kills a service by default.
const TASKS: Duration = Duration::from_secs(80);
const REQUESTS: Duration = Duration::from_secs(10);

/// Stands for an absent `--drain-timeout`. All servers share that option's field, which is released and so cannot become an `Option`.
const UNSET: Duration = Duration::MAX;

/// Gives `--drain-timeout` the service's help and default, and leaves other options unchanged.
pub(super) fn with_default(arg: Arg) -> Arg {
    if arg.get_id() != "drain_timeout" {
        return arg;
    }
    let parse = |text: &str| if text == "default" { Ok(UNSET) } else { values::span(text) };
    arg.default_value("default").hide_default_value(true).value_parser(parse).help(
        "How long running tasks and requests may take to finish after SIGTERM \
         [default: 80s with local workers, with --store memory and for workers that are stopping too, otherwise 10s, because remote \
         tasks outlive the service]",
    )
}

pub(super) fn timeout(given: Duration, waits_for_tasks: bool) -> Duration {
    match given {
        UNSET if waits_for_tasks => TASKS,
        UNSET => REQUESTS,
        _ => given,
    }
}
