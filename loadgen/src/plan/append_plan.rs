//! The validated plan of `loadgen append`.

use super::login::Login;
use super::run_plan::login;
use super::target::{Scheme, Target};
use super::transport::Transport;
use crate::options::{AppendArgs, format_count, read_password};
use reactor::ExitError;
use std::net::SocketAddr;

/// The number of connections is limited because each has its own thread.
const CONNECTIONS_MAX: u64 = 1000;
/// The maximum number of transactions. Together with [`COMMANDS_MAX`], this limit ensures that key numbers and the node numbers of the
/// checker's dependency graph fit in a `u32`.
const TRANSACTIONS_MAX: u64 = 100_000_000;
const COMMANDS_MAX: u64 = 32;
const ACTIVE_KEYS_MAX: u64 = 100_000;
/// The number of appends to one key is limited because every read returns the whole list, and the history stores that list.
const APPENDS_PER_KEY_MAX: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct AppendPlan {
    /// The addresses of the servers, or of the Sentinels. There is at least one.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) login: Login,
    pub(crate) sentinel_login: Login,
    /// The start of every key's name. It differs between runs, even with the same seed, so that all lists start empty.
    pub(crate) key_prefix: String,
    pub(crate) seed: u64,
    pub(crate) args: AppendArgs,
}

impl AppendPlan {
    /// Validates the arguments and resolves the addresses. `random_seed` is used if `--seed` is not given.
    pub(crate) fn new(args: AppendArgs, random_seed: u64) -> Result<Self, ExitError> {
        let target = Target::parse(&args.target, args.tls.tls)?.with_password(&args.password)?;
        if target.scheme != Scheme::Resp {
            return Err(ExitError::misuse("append needs a redis:// or resp:// target"));
        }
        check_limits(&args)?;
        let sentinel_password = match &args.sentinel_password_file {
            Some(file) => Some(read_password("--sentinel-password-file", file).map_err(ExitError::misuse)?),
            None => args.sentinel_password.clone(),
        };
        let sentinel_credentials = sentinel_password.as_ref().map(|password| (&b""[..], password.as_bytes()));
        let addresses = target.resolve(None, args.timeout)?;
        let transport = Transport::new(&target, &addresses, &args.tls)?;
        Ok(Self {
            addresses,
            login: login(&target, transport.clone())?,
            sentinel_login: Login::new(transport, sentinel_credentials, None),
            key_prefix: format!("loadgen:{random_seed:x}:"),
            seed: args.seed.unwrap_or(random_seed),
            args,
        })
    }
}

fn check_limits(args: &AppendArgs) -> Result<(), ExitError> {
    for (option, value, max) in [
        ("--connections", args.connections, CONNECTIONS_MAX),
        ("--requests", args.requests, TRANSACTIONS_MAX),
        ("--keys", args.keys, ACTIVE_KEYS_MAX),
        ("--appends-per-key", args.appends_per_key, APPENDS_PER_KEY_MAX),
        ("--commands", args.commands, COMMANDS_MAX),
    ] {
        if !(1..=max).contains(&value) {
            return Err(ExitError::misuse(format!("{option} must be between 1 and {}", format_count(max))));
        }
    }
    if args.timeout.is_zero() {
        return Err(ExitError::misuse("--timeout must be longer than 0s"));
    }
    Ok(())
}
