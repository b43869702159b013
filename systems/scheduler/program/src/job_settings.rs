//! The options of a node that concern its jobs: labels, the worker timeout, and the certificate authorities that are trusted for
//! webhooks.

use clap::Args;
use scheduler::Settings;
use scheduler::job::{parse_duration, parse_label};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;
use tls::DialConfig;

#[derive(Args, Clone, Debug)]
pub(super) struct JobSettings {
    /// Label by which jobs can select this node. Repeatable. Every node also has the labels `host` and `node`
    #[arg(long, env = "RINGWISE_LABEL", value_delimiter = ',', value_name = "NAME=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// How long a worker's jobs keep running without contact to a leader, from 1s to 1d. After this time, the worker stops its jobs and
    /// is considered lost, and the cluster starts those jobs again
    #[arg(long, env = "RINGWISE_WORKER_TIMEOUT", default_value = "1s", value_name = "TIME", value_parser = worker_timeout)]
    worker_timeout: Duration,
    /// PEM file or directory with the authorities to trust for https webhooks [default: those of the operating system]
    #[arg(long, env = "RINGWISE_WEBHOOK_CA", value_name = "FILE")]
    webhook_ca: Option<PathBuf>,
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
    pub(super) fn add_to(&self, settings: &mut Settings) {
        let host =
            fs::read_to_string("/proc/sys/kernel/hostname").map(|name| ("host".into(), name.trim().into()));
        settings.labels = host.into_iter().chain(self.label.iter().cloned()).collect();
        settings.worker_timeout = self.worker_timeout;
        settings.pid_space = pid_space();
        settings.has_exited = has_exited;
    }

    pub(super) fn webhook_tls(&self) -> DialConfig {
        let mut config = DialConfig::default();
        config.ca.clone_from(&self.webhook_ca);
        config
    }

    /// Returns the arguments that give a child process the same options.
    pub(super) fn arguments(&self) -> Vec<String> {
        let mut words = vec![format!("--worker-timeout={}ms", self.worker_timeout.as_millis())];
        words.extend(self.label.iter().map(|(name, value)| format!("--label={name}={value}")));
        words.extend(self.webhook_ca.iter().map(|path| format!("--webhook-ca={}", path.display())));
        words
    }
}

/// Returns an identifier that two nodes share only if they see the same process IDs. It consists of the kernel's boot ID, the PID namespace
/// and the user ID. The user matters because `/proc` may hide the processes of other users.
fn pid_space() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    let user = fs::metadata("/proc/self").ok()?.uid();
    let is_own_proc = fs::read_link("/proc/self").ok()?.to_str()?.parse() == Ok(std::process::id());
    is_own_proc.then(|| format!("{} {} {user}", boot.trim(), namespace.display()))
}

/// Whether the process is gone, or is a zombie.
fn has_exited(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('Z')),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
