//! The options of `loadgen append`.

use super::credential_args::PasswordArgs;
use super::redaction::redacted;
use super::tls_args::TlsArgs;
use super::units::{self, Rate};
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
pub(crate) struct AppendArgs {
    /// The servers: redis://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE. Connections are spread over the addresses, and
    /// move to the next address after an error or a timeout.
    pub(crate) target: String,

    /// Treat the addresses as Sentinels, and ask them for the master with this name (mymaster).
    #[arg(long, value_name = "NAME")]
    pub(crate) sentinel: Option<String>,

    /// The password of the Sentinels. The password in the target is sent only to the master.
    #[arg(long, value_name = "PASSWORD", requires = "sentinel")]
    pub(crate) sentinel_password: Option<String>,

    /// A file with the password of the Sentinels.
    #[arg(long, value_name = "FILE", requires = "sentinel", conflicts_with = "sentinel_password")]
    pub(crate) sentinel_password_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) password: PasswordArgs,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,

    /// Number of connections. Each has one transaction in flight.
    #[arg(short = 'c', long, default_value = "8", value_parser = units::count)]
    pub(crate) connections: u64,

    /// Maximum number of transactions per second (500, 20k), across all connections [default: no limit]
    #[arg(short = 'r', long, value_parser = units::rate)]
    pub(crate) rate: Option<Rate>,

    /// How long to send transactions (30s, 2m) [default: until SIGINT or SIGTERM]
    #[arg(short = 'd', long, value_parser = units::duration)]
    pub(crate) duration: Option<Duration>,

    /// Maximum number of transactions. They are all kept in memory.
    #[arg(short = 'n', long, default_value = "10M", value_parser = units::count)]
    pub(crate) requests: u64,

    /// Number of keys that are in use at the same time.
    #[arg(short = 'k', long, default_value = "8", value_parser = units::count)]
    pub(crate) keys: u64,

    /// Number of appends after which a key is replaced by a new one.
    #[arg(long, default_value = "32", value_parser = units::count)]
    pub(crate) appends_per_key: u64,

    /// Maximum number of commands in a transaction. A single command is sent without MULTI.
    #[arg(long, default_value = "4", value_parser = units::count)]
    pub(crate) commands: u64,

    /// How long to wait for a connection or a reply before moving to the next address.
    #[arg(long, default_value = "1s", value_parser = units::duration)]
    pub(crate) timeout: Duration,

    /// How long the final read of a key is retried while the servers do not answer.
    #[arg(long, default_value = "30s", value_parser = units::duration)]
    pub(crate) final_timeout: Duration,

    /// Report an outage whenever no write is acknowledged for longer than this.
    #[arg(long, default_value = "100ms", value_parser = units::duration)]
    pub(crate) outage: Duration,

    /// Random seed for the sequence of transactions. The report shows the seed [default: random]
    #[arg(long)]
    pub(crate) seed: Option<u64>,

    /// Save the history in this file for `loadgen check`.
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,

    /// Print the report as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl AppendArgs {
    /// Returns the target with its password redacted, for reports.
    pub(crate) fn shown_target(&self) -> String {
        redacted(&self.target)
    }
}
