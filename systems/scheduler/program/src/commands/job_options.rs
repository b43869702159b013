//! The options of `scheduler submit` that determine where and how a job runs.

use clap::Args;
use scheduler::parse_duration;
use serde_json::{Value, json};

#[derive(Args)]
pub(super) struct RunOptions {
    /// Time between SIGTERM and SIGKILL when the job is stopped [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    grace: Option<f64>,
    /// Run the job only on a node that has this label. Repeatable
    #[arg(long, value_delimiter = ',', value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Existing working directory on the worker, absolute or beginning with ~ [default: the home directory, or the job's
    /// private directory]
    #[arg(long, value_name = "DIR")]
    directory: Option<String>,
    /// Give the job a temporary directory, which is also its TMPDIR. When the job ends, the directory is removed, and background
    /// processes are killed. Arrays and jobs with files always have one
    #[arg(long)]
    private_directory: bool,
    /// Reserve --cpu and --memory-mb, but let the job use more
    #[arg(long)]
    soft_limits: bool,
    /// Secret that the job receives as an environment variable. Repeatable
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    secret: Vec<String>,
    /// Webhook to notify if the job fails: a URL, the name of a secret that contains a URL, or the word none [default: the cluster's
    /// webhook]
    #[arg(long, value_name = "WEBHOOK")]
    notify: Option<String>,
}

/// Parses a duration, and returns it in seconds.
pub(super) fn seconds(text: &str) -> Result<f64, String> {
    parse_duration(text).map(|duration| duration.as_secs_f64())
}

impl RunOptions {
    /// Adds a field to a job's JSON for each option that is set.
    pub(super) fn add_to(&self, job: &mut Value) {
        for (field, is_set, value) in [
            ("grace_s", self.grace.is_some(), json!(self.grace)),
            ("labels", !self.label.is_empty(), json!(self.label)),
            ("directory", self.directory.is_some(), json!(self.directory)),
            ("private_directory", self.private_directory, json!(true)),
            ("soft_limits", self.soft_limits, json!(true)),
            ("secrets", !self.secret.is_empty(), json!(self.secret)),
            ("notify", self.notify.is_some(), json!(self.notify)),
        ] {
            if is_set {
                job[field] = value;
            }
        }
    }
}
