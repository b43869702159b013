//! The job options that have no field in [`JobSpec`]. That struct cannot gain fields, because released versions have
//! stored it on disk.
//!
//! These options are instead stored as one JSON object in the [`option`](JobSpec::option) named `options`. A job that uses none of them has
//! no such entry, so the options take up no space.

use super::labels::{self, Demand, Labels};
use super::secrets::{self, Webhook};
use super::{Indexes, JobSpec};
use crate::file_set::Digest;
use core::time::Duration;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) const OPTIONS: &str = "options";

/// The maximum number of direct prerequisites of a job.
const PREREQUISITES_MAX: usize = 10_000;

/// The maximum number of secrets that one job can use.
const SECRETS_MAX: usize = 64;

/// The maximum length of a working directory in bytes, as in Linux.
const DIRECTORY_BYTES_MAX: usize = 4095;

/// The maximum length of a user's name in bytes, as in Linux.
const USER_BYTES_MAX: usize = 255;

/// The default and the maximum time from SIGTERM to SIGKILL, in seconds.
const GRACE_S: f64 = 10.0;
const GRACE_MAX_S: f64 = 3600.0;

/// A job's options, with the same field names as in a submission's JSON. A new field must have an empty default.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(default)]
pub(crate) struct JobOptions {
    /// The jobs that must succeed before this job starts. Each string is the name or ID that the user gave.
    pub(crate) after: Vec<String>,
    /// The jobs that must end, with any outcome, before this job starts.
    pub(crate) after_any: Vec<String>,
    /// Makes the job an array, which runs the program once for each index.
    pub(crate) array: Option<Indexes>,

    /// The ID of the uploaded set of input files.
    pub(crate) inputs: Option<Digest>,
    /// The paths that are kept when the program has ended.
    pub(crate) outputs: Vec<String>,
    /// Whether the program's complete output is kept as files.
    pub(crate) keep_output: bool,

    /// The names of the secrets that the program receives.
    pub(crate) secrets: Vec<String>,
    /// The labels that the job's worker must have.
    #[serde(deserialize_with = "labels::deserialize")]
    pub(crate) labels: Labels,
    /// The working directory.
    pub(crate) directory: Option<String>,
    /// The time between SIGTERM and SIGKILL, in seconds.
    pub(crate) grace_s: Option<f64>,
    /// Whether the declared CPU and memory are reserved without being enforced.
    pub(crate) soft_limits: bool,
    /// The webhook that is notified of a failure.
    pub(crate) notify: Option<String>,
    /// The name of the user who runs the program.
    pub(crate) user: Option<String>,
    /// Whether the job behaves as under cron. Read it through [`JobSpec::is_imported`].
    pub(crate) like_cron: Option<bool>,
}

impl JobOptions {
    /// Returns a message for the submitter if an option is invalid.
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.validate_process()?;
        self.validate_outputs()?;
        if self.after.len() + self.after_any.len() > PREREQUISITES_MAX {
            return Err(format!("a job can depend on at most {PREREQUISITES_MAX} jobs"));
        }
        Ok(())
    }

    fn validate_process(&self) -> Result<(), String> {
        if self.grace_s.is_some_and(|grace_s| !(0.0..=GRACE_MAX_S).contains(&grace_s)) {
            return Err(format!("\"grace_s\" has to be from 0 to {GRACE_MAX_S}"));
        }
        if let Some(path) = &self.directory {
            let is_absolute = path == "~" || path.starts_with("~/") || path.starts_with('/');
            if !is_absolute || path.len() > DIRECTORY_BYTES_MAX || path.contains('\0') {
                return Err("\"directory\" has to be a path on the worker that begins with / or ~/".into());
            }
        }
        if let Some(user) = &self.user {
            if !(1..=USER_BYTES_MAX).contains(&user.len()) || user.contains(char::is_control) {
                return Err("\"user\" has to be the name of a user on the worker".into());
            }
            if self.inputs.is_some() || !self.outputs.is_empty() || self.keep_output {
                return Err("a job with \"user\" cannot have input or output files".into());
            }
        }
        if self.secrets.len() > SECRETS_MAX {
            return Err(format!("a job can name at most {SECRETS_MAX} secrets"));
        }
        self.secrets.iter().try_for_each(|name| secrets::check_name(name))?;
        self.notify.iter().try_for_each(|notify| Webhook::of(notify).check())
    }

    /// Returns the time from SIGTERM to SIGKILL.
    pub(crate) fn grace(&self) -> Duration {
        Duration::from_secs_f64(self.grace_s.unwrap_or(GRACE_S).clamp(0.0, GRACE_MAX_S))
    }

    /// Returns the name of each prerequisite, and whether any outcome satisfies it.
    pub(crate) fn prerequisites(&self) -> impl Iterator<Item = (&str, bool)> {
        let after = self.after.iter().map(|name| (name.as_str(), false));
        after.chain(self.after_any.iter().map(|name| (name.as_str(), true)))
    }
}

impl JobSpec {
    /// Parses the job's options.
    pub(crate) fn options(&self) -> JobOptions {
        self.option(OPTIONS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// Whether the job came from a crontab, and must behave as under cron. Release 0.1.3 had no option for that, so its imports are
    /// recognized by the settings that all of them have.
    pub(crate) fn is_imported(&self) -> bool {
        let options = self.options();
        options.like_cron.unwrap_or_else(|| {
            options.soft_limits
                && ["SHELL", "PATH", "LOGNAME", "USER", "TMPDIR"]
                    .iter()
                    .all(|name| self.variable(name).is_some())
        })
    }

    pub(crate) fn demand(&self) -> Demand {
        Demand { size: self.size(), labels: self.options().labels, is_of_run: self.is_of_run() }
    }

    /// Replaces the job's options. Options with their default value are not stored. If they were, a release that adds an option would
    /// encode the same job differently, and a resubmitted job would not match the stored job.
    pub(crate) fn set_options(&mut self, options: &JobOptions) {
        self.remove_option(OPTIONS);
        if *options != JobOptions::default() {
            let defaults = serde_json::json!(JobOptions::default());
            let mut json = serde_json::json!(options);
            if let Value::Object(fields) = &mut json {
                fields.retain(|name, value| defaults[name] != *value);
            }
            self.set_option(OPTIONS, json.to_string());
        }
    }

    /// Sets a value for [`option`](Self::option) to read.
    pub(crate) fn set_option(&mut self, name: &str, value: String) {
        self.remove_option(name);
        self.env.push((format!("={name}"), value));
    }

    pub(super) fn remove_option(&mut self, name: &str) {
        self.env.retain(|(known, _)| known.strip_prefix('=') != Some(name));
    }
}
