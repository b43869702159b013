//! Ignores the variables that Kubernetes sets for the Services of a namespace. A Service named `ringwise-metrics`, for example, gives every
//! pod `RINGWISE_METRICS_PORT=tcp://10.0.0.1:9000`, which is also the variable of the option `--metrics-port`.

use clap::{Arg, Command};
use std::ffi::OsStr;

/// Whether the environment variable `name` holds the address of a Service.
pub(super) fn is_link(name: impl AsRef<OsStr>) -> bool {
    let has_scheme = |value: String| matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _)));
    name.as_ref().as_encoded_bytes().ends_with(b"_PORT") && std::env::var(name).is_ok_and(has_scheme)
}

/// Detaches such variables from the options of a command and its subcommands.
pub(super) fn ignored_in(command: Command) -> Command {
    let detach = |arg: Arg| if arg.get_env().is_some_and(is_link) { arg.env(None::<&str>) } else { arg };
    command.mut_args(detach).mut_subcommands(ignored_in)
}
