//! The options that select where functions, tasks and results are stored.

use crate::readiness;
use clap::Args;
use cli::options::values;
use cli::options::{self, Common};
use cli::process::logs::{self, Level};
use cli::security::tls_options::DialOptions;
use faas::{RedisUrl, SharedStore};
use reactor::ExitError;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use tls::DialConfig;

/// The environment variable with the password of the shared store. There is no command-line option for the password, because every user
/// of the machine can read a command line.
const PASSWORD_VARIABLE: &str = "RINGWISE_STORE_PASSWORD";

const LEASES: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(3600);

/// The value of `--store-password-file`.
static PASSWORD_FILE: OnceLock<PathBuf> = OnceLock::new();

#[derive(Args)]
pub(super) struct StoreOptions {
    /// Storage: memory (nothing is persisted), log (a write-ahead log in --data), log:DIR, or the URL of a Redis, Valkey or dht
    /// that several services can share: redis://HOST:PORT/DB, rediss://HOST:PORT/DB with TLS, or
    /// redis+sentinel://HOST:PORT,HOST:PORT/NAME/DB
    #[arg(long, env = "RINGWISE_STORE", hide_env_values = true, default_value = "log", value_parser = store)]
    store: Store,
    /// File whose only line is the password of the shared store. It is read again for each new connection. It takes precedence over
    /// the variable RINGWISE_STORE_PASSWORD, which takes precedence over a password in the URL
    #[arg(long, env = "RINGWISE_STORE_PASSWORD_FILE", value_name = "FILE")]
    store_password_file: Option<PathBuf>,
    /// How long a dispatcher may be out of contact with the shared store before other dispatchers take over its tasks
    #[arg(long, env = "RINGWISE_STORE_LEASE", default_value = "3s", value_parser = values::span)]
    store_lease: Duration,
    #[command(flatten)]
    dial: DialOptions,
}

/// The value of `--store`.
#[derive(Clone)]
enum Store {
    Memory,
    Log(Option<PathBuf>),
    /// The URL of a shared store, or the reason why the URL is invalid. The error is not returned to clap but reported later, because
    /// clap's message would include the URL and its password.
    Shared(Result<RedisUrl, &'static str>),
}

fn store(text: &str) -> Result<Store, &'static str> {
    match text.split_once(':') {
        None if text == "memory" => Ok(Store::Memory),
        None if text == "log" => Ok(Store::Log(None)),
        Some(("log", dir)) if !dir.is_empty() => Ok(Store::Log(Some(dir.into()))),
        None | Some(("log", _)) => Err("expected memory, log, log:DIR or redis://HOST:PORT"),
        Some(_) => Ok(Store::Shared(text.parse())),
    }
}

impl StoreOptions {
    fn url(&self) -> Option<&RedisUrl> {
        let Store::Shared(url) = &self.store else { return None };
        url.as_ref().ok()
    }

    /// Returns the settings of the shared store, or `None` if `--store` is `memory` or `log`.
    pub(super) fn shared(&self) -> Result<Option<SharedStore>, ExitError> {
        let Store::Shared(url) = &self.store else {
            return match self.store_password_file {
                Some(_) => Err(ExitError::misuse("--store-password-file needs --store redis://HOST:PORT")),
                None => Ok(None),
            };
        };
        let mut url = url.clone().map_err(|why| ExitError::misuse(format!("--store is invalid: {why}")))?;
        if !LEASES.contains(&self.store_lease) {
            return Err(ExitError::misuse("--store-lease must be from 500ms to 1h"));
        }
        if let Some(option) = self.dial.first_given().filter(|_| !url.is_tls()) {
            return Err(ExitError::misuse(format!(
                "{option} is for TLS to the store, but the connection would not be encrypted: use a rediss:// URL, or remove the \
                 option and its environment variable"
            )));
        }
        Self::warn_about_exposure(&url);
        if let Some(path) = &self.store_password_file {
            let refused = |why| ExitError::misuse(format!("--store-password-file {}: {why}", path.display()));
            url.set_password(&read_password(path).map_err(refused)?);
            PASSWORD_FILE.get_or_init(|| path.clone());
        } else if let Some(password) = std::env::var(PASSWORD_VARIABLE).ok().filter(|text| !text.is_empty()) {
            url.set_password(&password);
        }
        Ok(Some(SharedStore {
            url,
            lease: self.store_lease,
            on_first_attempt: readiness::report,
            reread_password,
        }))
    }

    fn warn_about_exposure(url: &RedisUrl) {
        let is_argument =
            std::env::args_os().any(|arg| arg.to_string_lossy().split('=').next() == Some("--store"));
        if url.has_password() && is_argument {
            let warning = "other users of this machine and submitted functions can read the password in the command line: \
                use --store-password-file, or put the URL in RINGWISE_STORE";
            logs::say(Level::Warn, warning);
        }
    }

    /// Returns the TLS settings of the connections to the store, or `None` if there are no such TLS connections.
    pub(super) fn tls(&self) -> Result<Option<DialConfig>, ExitError> {
        self.url().is_some_and(RedisUrl::is_tls).then(|| self.dial.config()).transpose()
    }

    /// Returns the files that may contain the store's password.
    pub(super) fn secret_files<'a>(&'a self, common: &'a Common) -> impl Iterator<Item = &'a Path> {
        let config = self.url().and(common.config.as_deref());
        self.store_password_file.as_deref().into_iter().chain(config)
    }

    /// Creates the directory of the write-ahead log and returns its path, or returns `None` if the store is not the log.
    pub(super) fn log_directory(&self, common: &Common) -> Result<Option<PathBuf>, ExitError> {
        let Store::Log(dir) = &self.store else { return Ok(None) };
        let dir = dir.clone().or_else(|| common.data.clone()).or_else(|| options::usual_data("faas"));
        let dir = dir.ok_or_else(|| {
            ExitError::misuse("there is no home directory for the log: set --data DIR, or use --store memory")
        })?;
        reactor::create_private_folder(&dir)
            .map_err(|error| ExitError::unreadable(format!("cannot use {}: {error}", dir.display())))?;
        Ok(Some(dir))
    }
}

/// Returns the current password, or `None` if the file is missing or invalid, as it may be while it is being replaced. A pipe is not read
/// again, because that could block.
fn reread_password() -> Option<String> {
    read_password(PASSWORD_FILE.get().filter(|path| path.is_file())?).ok()
}

fn read_password(path: &Path) -> Result<String, String> {
    let text = cli::text::decode(&std::fs::read(path).map_err(|error| error.to_string())?)?;
    match text.trim().lines().collect::<Vec<_>>()[..] {
        [password] => Ok(password.into()),
        _ => Err("it must have exactly one line, which is the password".into()),
    }
}
