//! The subcommands that operate a running balancer, and their options.

use clap::{Args, Subcommand};
use cli::security::tls_options::DialOptions;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(super) enum AppCommand {
    /// Start a new version of an application from the configuration file, and move the traffic to it once it is healthy
    Deploy {
        #[command(flatten)]
        target: Target,
        /// Give the new version only this share of the traffic, such as 10%, until `promote` or `abort`
        #[arg(long, value_name = "PERCENT")]
        canary: Option<String>,
    },
    /// Replace the replicas and workers of an application's active version, without interrupting requests
    Restart(Target),
    /// Make an application's canary the active version
    Promote(Target),
    /// Stop an application's canary, or a version that is still starting
    Abort(Target),
    /// Return to the version that was active before the current one
    Rollback {
        #[command(flatten)]
        target: Target,
        /// Return to this version instead of the previous one; `status APP` lists the versions
        #[arg(long, value_name = "VERSION")]
        to: Option<u32>,
    },
    /// Make the running balancer read its configuration file again, without deploying
    Reload(Server),
    /// Change the number of an application's replicas
    Scale {
        #[command(flatten)]
        target: Target,
        /// The number of replicas
        #[arg(value_name = "COUNT")]
        replicas: usize,
    },
    /// Show all applications, or the versions and replicas of one
    Status {
        /// The name of an application
        app: Option<String>,
        /// Print JSON instead of tables
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        server: Server,
    },
    /// Print the recent output of an application's replicas
    Logs {
        #[command(flatten)]
        target: Target,
        /// Keep printing new lines
        #[arg(long, short)]
        follow: bool,
        /// Number of recent lines to print, up to 10000
        #[arg(long, short = 'n', default_value_t = 100, value_name = "COUNT")]
        lines: usize,
    },
}

#[derive(Args)]
pub(super) struct CheckOptions {
    /// The configuration file
    #[arg(value_name = "FILE.toml", required_unless_present = "named_file")]
    pub(super) file: Option<PathBuf>,
    /// The configuration file, as the other commands take it
    #[arg(long = "config", env = "RINGWISE_CONFIG", value_name = "FILE.toml")]
    pub(super) named_file: Option<PathBuf>,
    /// Explain which application, route and access rules a request for this URL gets
    #[arg(long)]
    pub(super) url: Option<String>,
    /// Method of that request
    #[arg(long, default_value = "GET", requires = "url")]
    pub(super) method: String,
    /// Header of that request, such as `Accept: text/html`. Repeatable
    #[arg(long, requires = "url")]
    pub(super) header: Vec<String>,
}

#[derive(Args)]
pub(super) struct Target {
    /// The name of the application, as in its section of the configuration file
    pub(super) app: String,
    #[command(flatten)]
    pub(super) server: Server,
}

/// Options that select the running balancer.
#[derive(Args)]
pub(super) struct Server {
    /// Configuration file with which the balancer was started; it determines the admin port and the token
    #[arg(long = "config", env = "RINGWISE_CONFIG", value_name = "FILE.toml")]
    pub(super) file: Option<PathBuf>,
    /// Address of the admin port, with the prefix `https://` for TLS [default: from the configuration file]
    #[arg(long, env = "RINGWISE_ADMIN", value_name = "HOST:PORT")]
    pub(super) admin: Option<String>,
    /// File whose first token is sent to the balancer [default: from the configuration file]
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    pub(super) auth_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) dial: DialOptions,
}
