//! A load generator for tens of thousands of connections. It measures throughput and latency, and reports whether the
//! measurement is valid. The generator depends only on the protocols of the servers that it measures, not on their
//! code.
//!
//! The modules form layers. Each may use only the modules above it in this table:
//!
//! | module | purpose |
//! |---|---|
//! | `options` | parses the command line and scenario files |
//! | `plan` | derives the operations, their due times and the stages of a run |
//! | `measurement` | records times, errors and the environment, and checks histories |
//! | `client` | connects, sends requests and reads replies on each core |
//! | `report` | produces the verdict, tables, result files, the HTML page and comparisons |
//! | `commands` | implements the subcommands, locally and on agents |
//!
//! | topic | module |
//! |---|---|
//! | pacing | `plan::pacing` |
//! | Redis commands from templates, and the replay of a `MONITOR` capture | `plan::redis`, `client::service::redis` |
//! | HTTP/2 | `client::http2`, `client::service::streams` |
//! | the checks of histories | `measurement::linearizability`, `measurement::list_append` |
//! | hiding credentials | `options::redaction` |

#![forbid(unsafe_code)]

mod client;
mod commands;
mod measurement;
mod options;
mod plan;
mod report;

use clap::CommandFactory as _;
use reactor::{ExitError, fatal};
use std::process::ExitCode;

/// Runs the program `loadgen` with the arguments of this process.
pub fn main() -> ExitCode {
    fatal::install("loadgen");
    reactor::fork_if_init().unwrap_or_else(|why| fatal::exit(why));
    wire::advice::name_options();
    let done = match manual::answer(&options::Cli::command(), &options::HELP) {
        Some(written) => written.map(|()| 0).map_err(|error| ExitError::misuse(format!("manual: {error}"))),
        None => commands::execute(options::parse_or_exit()),
    };
    match done {
        Ok(status) => ExitCode::from(status),
        Err(error) => fatal::exit(error),
    }
}
