//! Selects the system crontabs in /etc/cron.d. A file that cron ignores is never imported, because its jobs do not run today,
//! and somebody other than root may have written it.

use super::crontab::Crontab;
use super::run;
use crate::commands::refusal_by_cron;
use crate::commands::text_file::read_toml;
use cli::process::logs::print;
use reactor::ExitError;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "/etc/cron.d";

/// Returns the files whose names cron accepts. Other users than root get none.
fn files() -> Vec<PathBuf> {
    let entries =
        fs::read_dir(DIRECTORY).into_iter().filter(|_| nix::unistd::geteuid().is_root()).flatten().flatten();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
    let accepted = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(is_plain));
    let mut files: Vec<_> = accepted.map(|entry| entry.path()).collect();
    files.sort();
    files
}

pub(super) fn all() -> impl Iterator<Item = Crontab> {
    files().into_iter().filter(|file| file.is_file()).filter_map(|file| Crontab::read(Some(&file)).ok())
}

/// Returns the crontabs with these names, or all suitable ones if `names` is empty.
pub(super) fn select(names: &[String]) -> Result<Vec<Crontab>, ExitError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(ExitError::misuse("--from-cron-d needs root"));
    }
    let files = files();
    let named: Vec<_> = names.iter().map(|name| Path::new(DIRECTORY).join(name)).collect();
    if let Some(unknown) = named.iter().find(|file| !files.contains(file)) {
        return Err(ExitError::misuse(format!(
            "{} is not a file that cron reads from {DIRECTORY}",
            unknown.display()
        )));
    }
    let mut selected = Vec::new();
    for file in files.iter().filter(|file| named.is_empty() || named.contains(file)) {
        match read(file, !named.is_empty()) {
            Ok(crontab) => selected.push(crontab),
            Err(why) if named.is_empty() => print(&format!("Skipping {}: {why}.\n", file.display())),
            Err(why) => return Err(ExitError::misuse(format!("{}: {why}", file.display()))),
        }
    }
    if selected.is_empty() {
        return Err(ExitError::misuse(format!("{DIRECTORY} has no jobs to move")));
    }
    Ok(selected)
}

fn read(file: &Path, is_named: bool) -> Result<Crontab, String> {
    let is_safe = fs::symlink_metadata(file).is_ok_and(|link| link.uid() == 0)
        && fs::metadata(file).is_ok_and(|file| file.is_file() && file.uid() == 0 && file.mode() & 0o022 == 0);
    if !is_safe {
        return Err("cron ignores it, because it is not a file that only root can write".into());
    }
    let crontab = Crontab::read(Some(file)).map_err(|error| error.sentence)?;
    if let Some(why) = refusal_by_cron(&crontab.enabled()) {
        return Err(format!("cron ignores it, because {why}"));
    }
    if crontab.job_count() == 0 {
        return Err("it has no jobs".into());
    }
    let is_managed =
        || file.is_symlink() || run("dpkg-query", &["--search", &file.to_string_lossy()], "").is_ok();
    if !is_named && !crontab.has_moved_jobs() && is_managed() {
        return Err("it is a link or belongs to a package, so an upgrade could enable its lines again; name it to move it".into());
    }
    Ok(crontab)
}

/// Fails if the node with the options in `config` would refuse a user of the job file `jobs`.
pub(super) fn check_users(jobs: &str, config: &Path) -> Result<(), ExitError> {
    let parse = |text: &str| toml::from_str::<serde_json::Value>(text).unwrap_or_default();
    let options = parse(&read_toml(config).unwrap_or_default());
    if options["auth-file"].is_null() || options["allow-unrestricted"] == true {
        return Ok(());
    }
    let lists = options["job-user"].as_array().into_iter().flatten().chain([&options["job-user"]]);
    let allowed: Vec<&str> =
        lists.filter_map(|list| list.as_str()).flat_map(|list| list.split(',')).collect();
    let jobs = parse(jobs);
    let mut users = jobs["job"].as_object().into_iter().flatten().filter_map(|(_, job)| job["user"].as_str());
    users.find(|user| !allowed.contains(user)).map_or(Ok(()), |user| {
        Err(ExitError::misuse(format!(
            "add {user} to job-user in {}, and restart the service first",
            config.display()
        )))
    })
}
