//! The options of `dht serve` for following a Redis or Valkey server.

use super::exchange::import::redis_files::yes_or_no;
use clap::{ArgAction, Args};
use dht::ReplicaOf;
use reactor::ExitError;

#[derive(Args)]
pub(super) struct ReplicaOfOptions {
    /// Follow this Redis or Valkey server as a read-only replica until REPLICAOF NO ONE. The data of this node is replaced by that
    /// server's data. With --key-file, this applies only when the node creates a cluster from a new data directory. HOST:PORT is accepted
    /// too
    #[arg(long, env = "RINGWISE_REPLICAOF", num_args = 1..=2, action = ArgAction::Set, value_names = ["HOST", "PORT"])]
    replicaof: Vec<String>,
    /// User for logging in to the --replicaof server [default: the default user]
    #[arg(long, env = "RINGWISE_MASTERUSER", value_name = "USER")]
    masteruser: Option<String>,
    /// Password for the --replicaof server. Set it in the environment or a configuration file, because other users can read a command line
    #[arg(long, env = "RINGWISE_MASTERAUTH", hide_env_values = true, value_name = "PASSWORD")]
    masterauth: Option<String>,
    /// Whether to use TLS for the --replicaof server; see --tls-ca and --tls-client-cert
    #[arg(long, env = "RINGWISE_TLS_REPLICATION", default_value = "no", value_name = "yes|no", action = ArgAction::Set,
          value_parser = yes_or_no)]
    tls_replication: bool,
}

impl ReplicaOfOptions {
    /// # Errors
    /// Status 2 if the address is invalid.
    pub(super) fn settings(&self) -> Result<ReplicaOf, ExitError> {
        let mut settings = ReplicaOf::default();
        let address = self.replicaof.join(" ");
        if !address.is_empty() && !address.eq_ignore_ascii_case("no one") {
            let primary = address.parse().map_err(|why| ExitError::misuse(format!("--replicaof: {why}")))?;
            settings.primary = Some(primary);
        }
        settings.user = self.masteruser.clone().unwrap_or_default();
        settings.password = self.masterauth.clone().unwrap_or_default().into_bytes();
        settings.uses_tls = self.tls_replication;
        Ok(settings)
    }
}
