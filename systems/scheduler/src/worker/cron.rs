//! Hands an imported job to the program's helper processes, which run it as cron would. See `cron.rs` in the program.
//!
//! The attempt's process is a proxy for the job. It reads a [`Request`] from its standard input, writes both of the job's streams to its
//! standard output, and ends with a [`Report`] on its standard error.

use crate::config::Config;
use crate::config::cron::{FOREGROUND_FILE, Launcher, LineStyle};
use crate::job::cron_mail::is_plain_address;
use crate::job::{Job, JobSpec};
use crate::state_machine::JobStore;
use machine::{Command, PrivateDirectory};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The program of the helpers. This path also works after an upgrade has replaced the file, and for users who cannot enter its directory.
pub const OWN_PROGRAM: &str = "/proc/self/exe";
/// The argument that makes the program a proxy for a job.
pub const PROXY: &str = "cron-proxy";
/// The argument that makes the program send a notification. The path of `sendmail` and an optional sender follow it.
pub const NOTIFIER: &str = "cron-notifier";

/// How a job of `scheduler cron` prints its output.
#[derive(Serialize, Deserialize)]
pub struct Console {
    /// The name of the job.
    pub name: String,
    /// The format of each line.
    pub style: LineStyle,
}

/// The user and the environment of a process.
#[derive(Serialize, Deserialize, Clone)]
pub struct Session {
    /// `None` stands for the current user.
    pub user: Option<String>,
    /// The working directory, in which `~` means `HOME`.
    pub directory: Option<String>,
    /// The variables that override the machine's.
    pub variables: BTreeMap<String, String>,
}

/// A job for the helpers.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// Without a launcher, the proxy runs the job itself.
    pub launcher: Option<Launcher>,
    /// The session of the shell and of `sendmail`.
    pub session: Session,
    /// The path of the shell.
    pub shell: String,
    /// The command line for the shell.
    pub command: String,
    /// The job's standard input.
    pub input: String,
    /// The names of the variables whose values are masked in the mail.
    pub secrets: Vec<String>,
    /// `None` if the helpers send no mail.
    pub mail: Option<Mail>,
    /// Set for a job of `scheduler cron`, which inherits the node's environment instead of getting that of cron.
    pub console: Option<Console>,
}

/// How to mail the output of a job.
#[derive(Serialize, Deserialize)]
pub struct Mail {
    /// The path of `sendmail`.
    pub sendmail: String,
    /// The addresses, separated by commas.
    pub to: String,
    /// The text that precedes the output.
    pub header: String,
}

/// How a job has ended.
#[derive(Serialize, Deserialize, Default)]
pub struct Report {
    /// The exit status, as a shell would report it.
    pub exit: i32,
    /// The signal that has killed the shell.
    pub signal: Option<i32>,
    /// A remark for the job's history.
    pub note: Option<String>,
}

/// The node's settings for imported jobs.
#[derive(Debug)]
pub(super) struct Cron {
    launcher: Option<Launcher>,
    sendmail: String,
    host: String,
    style: Option<LineStyle>,
}

impl Cron {
    /// Returns `None` if the node's program has no helpers.
    pub(super) fn new(config: &Config) -> Option<Self> {
        Some(Self {
            launcher: config.cron.helpers.clone()?.launcher,
            sendmail: config.sendmail.to_string(),
            host: config.worker.labels.get("host").cloned().unwrap_or_default(),
            style: config.cron.foreground.map(|foreground| foreground.style),
        })
    }

    /// Returns `None` unless the job is a line of the crontab of `scheduler cron`.
    pub(super) fn console(&self, job: &Job, store: &JobStore) -> Option<Console> {
        let style = self.style?;
        let name = store.defined_name(job)?.strip_prefix(FOREGROUND_FILE)?.strip_prefix(':')?.to_owned();
        Some(Console { name, style })
    }

    /// If the job is an imported command line, makes `command` start its proxy, and returns the proxy's input.
    pub(super) fn adapt(
        &self,
        spec: &JobSpec,
        console: Option<Console>,
        command: &mut Command,
    ) -> Option<Request> {
        let [shell] = &spec.interpreter[..] else { return None };
        // A script for another interpreter stays a file, because all users can read the argument of `-c`.
        let is_command = console.is_some()
            || spec.variable("SHELL") == Some(shell)
            || (shell.ends_with("sh") && !spec.program.contains('\n'));
        if !is_command || !spec.args.is_empty() || !spec.is_imported() {
            return None;
        }
        let options = spec.options();
        // Only the supervisor enforces limits, and knows when a job's files are complete.
        let is_free = options.soft_limits && command.sandbox.directory == PrivateDirectory::Temporary;
        let launcher = self.launcher.clone().filter(|_| is_free);
        let is_passed = |name: &str, value: &str| match name {
            "PYTHONUNBUFFERED" => spec.variable(name).is_some(),
            "JOB_ID" | "ATTEMPT" => spec.variable(name).is_none_or(|own| own == value),
            "TMPDIR" => !value.is_empty(),
            _ => true,
        };
        let variables = command.env.iter().filter(|(name, value)| is_passed(name, value));
        let session = Session {
            user: options.user.filter(|_| launcher.is_some()),
            directory: command.sandbox.working_directory.as_deref().map(str::to_owned),
            variables: variables.map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        };
        command.program = OWN_PROGRAM.into();
        command.args = vec![PROXY.into()];
        command.env.clear();
        command.sandbox.files.clear();
        command.sandbox.working_directory.take_if(|_| is_free);
        command.user.take_if(|_| launcher.is_some());
        let mail = spec.recipients().filter(|to| launcher.is_some() && is_plain_address(to)).map(|to| Mail {
            sendmail: self.sendmail.clone(),
            to: to.into(),
            header: spec.cron_mail_header(to, &self.host),
        });
        Some(Request {
            launcher,
            session,
            shell: shell.clone(),
            command: spec.program.clone(),
            input: spec.stdin.clone(),
            secrets: options.secrets,
            mail,
            console,
        })
    }
}

/// The worker's side of the exchange with a proxy.
pub(super) struct Proxy {
    pub(super) request: Vec<u8>,
    /// Whether the job keeps running when its node stops or dies. That is safe, because an imported job is not started again.
    pub(super) outlives_node: bool,
    report: Vec<u8>,
}

impl Proxy {
    /// Further bytes of a report are dropped.
    const REPORT_BYTES_MAX: usize = 4096;

    pub(super) fn new(request: &Request) -> Self {
        let json = serde_json::json!(request).to_string();
        Self { request: json.into(), outlives_node: request.launcher.is_some(), report: Vec::new() }
    }

    pub(super) fn add_to_report(&mut self, bytes: &[u8]) {
        self.report.extend(bytes.iter().take(Self::REPORT_BYTES_MAX - self.report.len()));
    }

    /// Returns the report. If the proxy has failed, its error message is the note.
    pub(super) fn report(&self) -> Report {
        serde_json::from_slice(&self.report).unwrap_or_else(|_| Report {
            note: String::from_utf8_lossy(&self.report).lines().next().map(str::to_owned),
            ..Report::default()
        })
    }
}

/// The request is left out, because it contains secrets.
impl core::fmt::Debug for Proxy {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        formatter.debug_struct("Proxy").finish_non_exhaustive()
    }
}
