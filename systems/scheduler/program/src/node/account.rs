//! Finds the working directory and the variables that cron would give to the jobs of this user.

use super::NodeOptions;
use crate::cron::machine_variables;
use cli::process::logs::{self, Level};
use nix::unistd::{User, geteuid};
use scheduler::Account;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The variables that jobs inherit from the node, in preference to those of the machine.
const INHERITED: [&str; 3] = ["PATH", "HOME", "LANG"];

/// `jobs_folder` holds the private directories of jobs, and is in the node's temporary directory if that is writable. Otherwise it
/// is in the data directory, and serves as the jobs' `TMPDIR` itself.
pub(super) fn of_node(args: &NodeOptions, jobs_folder: &Path) -> Account {
    let user = User::from_uid(geteuid()).ok().flatten();
    let home = std::env::var_os("HOME").map(PathBuf::from).or_else(|| Some(user.as_ref()?.dir.clone()));
    // The data directory of `scheduler up` contains those of its nodes.
    let data = args.hide.first().or(args.common.data.as_ref()).and_then(|data| data.canonicalize().ok());
    let temporary =
        jobs_folder.parent().and_then(|path| usable(path, data.as_deref())).or(jobs_folder.to_str());
    // Cron sets no `TMPDIR`, but a script that expects one would then write to `/`.
    let mut variables: BTreeMap<_, _> =
        temporary.map(|path| ("TMPDIR".into(), path.into())).into_iter().collect();
    variables.insert("SHELL".to_owned(), "/bin/sh".to_owned());
    for (name, value) in machine_variables() {
        let is_inherited =
            name == "HOME" || (INHERITED.contains(&&*name) && std::env::var_os(&name).is_some());
        match value.into_string() {
            _ if is_inherited => {}
            Ok(value) => _ = variables.insert(name, value),
            Err(_) => logs::say(
                Level::Warn,
                &format!(
                    "only imported jobs get {name}, because its value in /etc/environment or another file of pam_env is not UTF-8"
                ),
            ),
        }
    }
    variables.extend(user.map(|user| ("LOGNAME".into(), user.name)));
    Account { directory: directory(home.as_deref(), data.as_deref()).into(), variables }
}

/// Returns the path if it is an existing directory outside the data directory.
fn usable<'a>(path: &'a Path, data: Option<&Path>) -> Option<&'a str> {
    let real = path.canonicalize().ok().filter(|real| path.is_absolute() && real.is_dir())?;
    path.to_str().filter(|_| data.is_none_or(|data| !real.starts_with(data)))
}

/// Returns the home directory. If that is missing or is in the data directory, where a job could destroy the log, the jobs get a directory
/// beside the data instead. The last resort is `/`, where a job that writes a file fails instead of losing it.
fn directory(home: Option<&Path>, data: Option<&Path>) -> String {
    if let Some(home) = home.and_then(|home| usable(home, data)) {
        return home.into();
    }
    let beside = data.and_then(Path::to_str).map(|data| format!("{data}-jobs"));
    let beside = beside.filter(|path| reactor::create_private_folder(Path::new(path)).is_ok());
    let directory = beside.unwrap_or_else(|| "/".into());
    logs::say(
        Level::Info,
        &format!(
            "jobs of job files and submitted jobs run in {directory}, because HOME is missing or is in the data directory"
        ),
    );
    directory
}
