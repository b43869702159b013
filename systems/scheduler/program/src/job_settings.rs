//! The options of a node that concern its jobs: labels, timeouts, users, secrets and notifications.

use crate::cron::{find_sendmail, packaged_relay};
use clap::Args;
use cli::options::values;
use reactor::ExitError;
use scheduler::{ApiConfig, SENDMAIL, WorkerConfig, parse_duration, parse_label};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tls::DialConfig;
use web::Tokens;

#[derive(Args, Clone, Debug)]
pub(super) struct JobSettings {
    /// Label by which jobs can select this node. Repeatable. Every node also has the labels `host` and `node`
    #[arg(long, env = "RINGWISE_LABEL", value_delimiter = ',', value_name = "NAME=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// How long a worker's jobs keep running without contact to a leader, from 1s to 1d. After this time, the worker stops its jobs and
    /// is considered lost, and the cluster starts those jobs again. A job that could run nowhere else is never stopped [default: 5m,
    /// but 1s for jobs that are submitted to `scheduler up`]
    #[arg(long, env = "RINGWISE_WORKER_TIMEOUT", value_name = "TIME", value_parser = worker_timeout)]
    worker_timeout: Option<Duration>,
    /// PEM file or directory with the authorities to trust for https webhooks [default: those of the operating system]
    #[arg(long, env = "RINGWISE_WEBHOOK_CA", value_name = "FILE")]
    webhook_ca: Option<PathBuf>,
    /// Program that sends mail [default: sendmail in PATH, or else /usr/sbin/sendmail]
    #[arg(long, env = "RINGWISE_SENDMAIL", value_name = "FILE")]
    sendmail: Option<PathBuf>,
    /// With --auth-file, a user whom a job may name in its key `user`. Such a job is not isolated from that user's files. Repeatable
    #[arg(long, env = "RINGWISE_JOB_USER", value_delimiter = ',', value_name = "NAME")]
    job_user: Vec<String>,
    /// Limit the token NAME:TOKEN of --auth-file to this secret. Repeat the option for further secrets, or omit SECRET for none
    #[arg(
        long,
        env = "RINGWISE_TOKEN_SECRET",
        value_delimiter = ',',
        value_name = "NAME=SECRET",
        requires = "auth_file",
        conflicts_with = "allow_unrestricted"
    )]
    token_secret: Vec<String>,
    /// Maximum size of each output stream that --keep-output stores
    #[arg(long, env = "RINGWISE_KEPT_OUTPUT_MAX", default_value = "1gb", value_name = "BYTES", value_parser = values::bytes)]
    kept_output_max: u64,
}

fn label(text: &str) -> Result<(String, String), String> {
    let label = parse_label(text)?;
    if label.0 == "node" { Err("the label `node` is always the node's name".into()) } else { Ok(label) }
}

fn worker_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    (1..=24 * 3600)
        .contains(&timeout.as_secs())
        .then_some(timeout)
        .ok_or_else(|| "it must be from 1s to 1d".into())
}

impl JobSettings {
    /// Returns the default configuration with these options. `is_isolated` means that jobs come from people who must not have the node's
    /// permissions. With `is_demo`, submitted jobs fail over at once, so that the effect of `/stop` can be watched.
    pub(super) fn worker_config(&self, is_isolated: bool, is_demo: bool) -> WorkerConfig {
        let host =
            fs::read_to_string("/proc/sys/kernel/hostname").map(|name| ("host".into(), name.trim().into()));
        let defaults = WorkerConfig::default();
        WorkerConfig {
            labels: host.into_iter().chain(self.label.iter().cloned()).collect(),
            keeps_host_names: self.label.iter().all(|(name, _)| name != "host"),
            timeout: self.worker_timeout.unwrap_or(if is_demo {
                defaults.timeout
            } else {
                defaults.scheduled_timeout
            }),
            scheduled_timeout: self.worker_timeout.unwrap_or(defaults.scheduled_timeout),
            allowed_users: is_isolated.then(|| self.job_user.clone()),
            kept_output_max: self.kept_output_max,
            ..defaults
        }
    }

    /// Returns the program that sends mail.
    pub(super) fn sendmail(&self) -> Box<str> {
        let Some(sendmail) = self.sendmail.clone().or_else(packaged_relay).or_else(find_sendmail) else {
            return SENDMAIL.into();
        };
        // Imported jobs send their mail from another directory.
        let absolute = std::path::absolute(&sendmail).ok().filter(|_| sendmail.components().count() > 1);
        absolute.unwrap_or(sendmail).to_string_lossy().into()
    }

    pub(super) fn has_sendmail(&self) -> bool {
        self.sendmail.clone().or_else(find_sendmail).is_some_and(|path| path.exists())
    }

    pub(super) fn webhook_tls(&self) -> DialConfig {
        let mut config = DialConfig::default();
        config.ca.clone_from(&self.webhook_ca);
        config
    }

    /// Adds the names of the tokens in `auth_file`, and the limits of `--token-secret`.
    pub(super) fn add_token_limits(&self, config: &mut ApiConfig, auth_file: &Path) -> Result<(), ExitError> {
        for option in &self.token_secret {
            let (name, secret) = option.split_once('=').unwrap_or((option, ""));
            config.token_secrets.entry(name.into()).or_default().insert(secret.into());
        }
        config.named_tokens = cli::security::auth::read_file(auth_file, |text| {
            let all = reactor::auth::read(text)?;
            let mut limited = config.token_secrets.keys();
            if let Some(name) = limited.find(|name| all.iter().all(|token| token.name != Some(name))) {
                return Err(format!("it has no line {name}:TOKEN, which --token-secret needs"));
            }
            let named = all.iter().filter_map(|token| {
                Some((
                    token.name?.to_owned(),
                    Tokens::new(vec![token.whole.into(), token.secret.trim().into()]),
                ))
            });
            Ok(named.collect())
        })?;
        Ok(())
    }

    /// Returns the arguments that give a child process the same options.
    pub(super) fn arguments(&self) -> Vec<String> {
        let labels = self.label.iter().map(|(name, value)| format!("--label={name}={value}"));
        labels.chain(self.arguments_without_labels()).collect()
    }

    pub(super) fn arguments_without_labels(&self) -> Vec<String> {
        let mut words = Vec::new();
        words
            .extend(self.worker_timeout.map(|timeout| format!("--worker-timeout={}ms", timeout.as_millis())));
        words.extend(self.webhook_ca.iter().map(|path| format!("--webhook-ca={}", path.display())));
        words.extend(self.sendmail.iter().map(|path| format!("--sendmail={}", path.display())));
        words.extend(self.job_user.iter().map(|user| format!("--job-user={user}")));
        words.extend(self.token_secret.iter().map(|limit| format!("--token-secret={limit}")));
        words.extend(
            (self.kept_output_max != 1 << 30).then(|| format!("--kept-output-max={}", self.kept_output_max)),
        );
        words
    }
}
