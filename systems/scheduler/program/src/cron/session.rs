//! Sets a process up as cron and its PAM modules do, and then replaces it with the shell or with `sendmail`.

use super::{SESSION, environment, helper, limits};
use nix::sys::signal::SigSet;
use nix::unistd::{self, User};
use rustix::fs::{FileType, Mode, fstat};
use scheduler::cron::Session;
use std::ffi::CString;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// The variable that holds the helper's instructions. The job's own variables must not affect a process that may still be root.
const INSTRUCTIONS: &str = "INSTRUCTIONS";

/// The umask that cron gets from the init system.
pub(super) const UMASK: Mode = Mode::WGRP.union(Mode::WOTH);

/// Cron runs a job in this directory if the job cannot enter its home.
const CRON_DIRECTORY: &str = "/var/spool/cron";

/// Returns a command that runs `program` in the session. Fails if the account of its user has expired.
pub(super) fn command(session: &Session, program: &str, arguments: &[&str]) -> io::Result<Command> {
    if let Some(user) = session.user.as_ref().filter(|user| has_expired(user)) {
        return Err(io::Error::other(format!("the account of {user} has expired")));
    }
    let mut command = helper(SESSION);
    command.env(INSTRUCTIONS, serde_json::to_string(&(session, program, arguments))?);
    Ok(command)
}

pub(super) fn find_user(name: &str) -> io::Result<User> {
    User::from_name(name)?.ok_or_else(|| io::Error::other(format!("there is no user {name}")))
}

pub(super) fn run() -> io::Result<i32> {
    let instructions = std::env::var(INSTRUCTIONS).map_err(io::Error::other)?;
    let (mut session, program, arguments): (Session, String, Vec<String>) =
        serde_json::from_str(&instructions)?;
    unistd::setsid()?;
    SigSet::empty().thread_set_mask()?;
    rustix::process::umask(UMASK);
    let machine_variables = environment::machine_variables();
    let user = match &session.user {
        Some(name) => Some(find_user(name)?),
        None => User::from_uid(unistd::geteuid()).ok().flatten(),
    };
    if let Some(user) = user {
        limits::apply(&user);
        become_user(&user).map_err(|why| {
            io::Error::other(format!(
                "cannot run as the user {}: {why}; changing users needs root",
                user.name
            ))
        })?;
        session.variables.entry("HOME".into()).or_insert(user.dir.to_string_lossy().into());
        session.variables.entry("LOGNAME".into()).or_insert(user.name);
    }
    enter_directory(&session)?;
    let why = Command::new(&program)
        .args(arguments)
        .env_clear()
        .envs(machine_variables)
        .envs(session.variables)
        .exec();
    Err(io::Error::other(format!("cannot start {program}: {why}")))
}

/// Whether the account's expiry date in shadow(5) has come. Cron runs no jobs for such a user.
fn has_expired(user: &str) -> bool {
    let today = jiff::Timestamp::now().as_second() / (24 * 3600);
    let shadow = std::fs::read_to_string("/etc/shadow").unwrap_or_default();
    let entry = shadow.lines().find(|line| line.split(':').next() == Some(user));
    entry.and_then(|line| line.split(':').nth(7)?.parse().ok()).is_some_and(|day| (0..=today).contains(&day))
}

fn become_user(user: &User) -> io::Result<()> {
    let groups = unistd::initgroups(&CString::new(user.name.as_str())?, user.gid);
    if user.uid == unistd::geteuid() {
        return Ok(());
    }
    groups?;
    // Only the owner of a pipe can open it again as /dev/stdout.
    for stream in [io::stdin().as_fd(), io::stdout().as_fd()] {
        if FileType::from_raw_mode(fstat(stream)?.st_mode) == FileType::Fifo {
            std::os::unix::fs::fchown(stream, Some(user.uid.as_raw()), None)?;
        }
    }
    unistd::setgid(user.gid)?;
    Ok(unistd::setuid(user.uid)?)
}

fn enter_directory(session: &Session) -> io::Result<()> {
    let home = Path::new(session.variables.get("HOME").map_or(CRON_DIRECTORY, String::as_str));
    let written = Path::new(session.directory.as_deref().unwrap_or("~"));
    let directory = written.strip_prefix("~").map_or_else(|_| written.into(), |rest| home.join(rest));
    let Err(why) = std::env::set_current_dir(&directory) else { return Ok(()) };
    // Cron's directory is missing once cron has been removed. Only root could do harm in `/`.
    let mut substitutes = [CRON_DIRECTORY].into_iter().chain((!unistd::geteuid().is_root()).then_some("/"));
    if directory == home && substitutes.any(|path| std::env::set_current_dir(path).is_ok()) {
        return Ok(());
    }
    Err(io::Error::other(format!("cannot enter the directory {}: {why}", directory.display())))
}
