//! The environment and the output of the jobs of `scheduler cron`.
//!
//! Both bypass the node. The environment therefore never reaches the data directory, and a job that prints faster than the container's log
//! is read has to wait, without losing a line.

use super::launcher::TOKEN;
use rustix::fs::{FlockOperation, fcntl_lock};
use scheduler::cron::{Console, LineStyle, Request};
use serde_json::json;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The variables of the crontab are stored with this prefix. They override the container's, whereas the scheduler's own, such as
/// `SCHEDULE`, do not. The prefix also keeps the node from acting on `MAILTO`.
pub(crate) const CRONTAB_VARIABLE: &str = "crontab.";

/// An unfinished line is printed once it has this many bytes.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Returns the command for the job's shell, which inherits the runner's environment.
pub(super) fn command(request: &Request) -> Command {
    let variables = &request.session.variables;
    let defaults = variables
        .iter()
        .filter(|(name, _)| !name.starts_with(CRONTAB_VARIABLE) && std::env::var_os(name).is_none());
    let own =
        variables.iter().filter_map(|(name, value)| Some((name.strip_prefix(CRONTAB_VARIABLE)?, value)));
    let mut command = Command::new(&request.shell);
    command.args(["-c", &request.command]).env_remove(TOKEN).envs(defaults).envs(own).process_group(0);
    // As for the helpers, setting the group avoids `posix_spawn`, which would leave two signals ignored.
    command.gid(nix::unistd::getegid().as_raw());
    command
}

/// Prints the output of one job in whole lines.
pub(super) struct Printer<'a> {
    console: &'a Console,
    line: Vec<u8>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(console: &'a Console) -> Self {
        Self { console, line: Vec::new() }
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend(part);
            if self.line.pop_if(|last| *last == b'\n').is_some() || self.line.len() >= LINE_BYTES_MAX {
                self.print_line();
            }
        }
    }

    pub(super) fn finish(mut self) {
        if !self.line.is_empty() {
            self.print_line();
        }
    }

    fn print_line(&mut self) {
        let Console { name, style } = self.console;
        let line = std::mem::take(&mut self.line);
        let mut text = match style {
            LineStyle::Named => [b"[", name.as_bytes(), b"] ", &line].concat(),
            LineStyle::Raw => line,
            LineStyle::Json => {
                let timestamp = format!("{:.3}", jiff::Timestamp::now());
                let message = String::from_utf8_lossy(&line);
                json!({"timestamp": timestamp, "level": "info", "job": name, "message": message})
                    .to_string()
                    .into()
            }
        };
        text.push(b'\n');
        // Only writes of up to 4 KiB to a pipe are atomic, so the runners take turns.
        let _ = fcntl_lock(io::stderr(), FlockOperation::LockExclusive);
        let _ = io::stderr().write_all(&text);
        let _ = fcntl_lock(io::stderr(), FlockOperation::Unlock);
    }
}
