//! The helper processes that run imported jobs as Debian's cron does.
//!
//! The node's supervisor kills all processes of a job when the job or the node ends. Under cron, they live on. An imported job therefore
//! runs outside the supervisor, and a proxy stands in for it:
//!
//! ```text
//! node ─┬─ supervisor ── proxy
//!       │                  ┆ Unix socket
//!       └─ launcher ──── runner ─┬─ shell
//!                                └─ sendmail
//! ```
//!
//! The launcher is a small process, because forking the node for each job would stall it. Its parent is not pinned to a CPU. Command
//! lines and secrets are never arguments of a helper, where `pgrep -f` and other users would find them.

mod console;
mod environment;
mod launcher;
mod limits;
mod proxy;
mod runner;
mod sendmail;
mod session;
mod shell;

pub(crate) use console::CRONTAB_VARIABLE;
pub(crate) use environment::machine_variables;
pub(crate) use launcher::{SHARED_LAUNCHER, find_or_start_launcher};
pub(crate) use sendmail::{find_sendmail, packaged_relay};

use scheduler::cron::{NOTIFIER, OWN_PROGRAM, PROXY};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, BufRead, Read as _, Write};
use std::os::fd::AsFd;
use std::process::Command;

const LAUNCHER: &str = "cron-launcher";
const RUNNER: &str = "cron-runner";
const SESSION: &str = "cron-session";
const RELAY: &str = "mail-relay";

/// The exit status of a program that could not be started, as in shells.
const NOT_STARTED: i32 = 127;

/// The maximum size of a message between helpers. The largest job fits even if JSON escapes all its bytes.
const MESSAGE_BYTES_MAX: u64 = 4 << 20;

/// Runs a helper and exits, if the first argument names one.
pub(crate) fn run_if_helper() {
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
    let status = match words.split_first().map(|(role, rest)| (role.as_str(), rest)) {
        Some((LAUNCHER, [])) => launcher::run(),
        Some((PROXY, [])) => proxy::run(),
        Some((RUNNER, [])) => runner::run(),
        Some((SESSION, [])) => session::run(),
        Some((RELAY, [])) => sendmail::run_relay(),
        Some((NOTIFIER, [path, from @ ..])) => sendmail::run_notifier(path, from.first().cloned()),
        _ => return,
    };
    std::process::exit(status.unwrap_or_else(|why| {
        let _ = writeln!(io::stderr(), "scheduler: {why}");
        NOT_STARTED
    }))
}

fn helper(role: &str) -> Command {
    use std::os::unix::process::CommandExt as _;
    let mut command = Command::new(OWN_PROGRAM);
    // Setting the group makes the standard library fork. Its usual `posix_spawn` would leave two signals ignored in the child.
    command.arg(role).env_clear().gid(nix::unistd::getgid().as_raw());
    command
}

/// Returns a standard stream as a file or a socket.
fn duplicate<T: From<std::os::fd::OwnedFd>>(stream: impl AsFd) -> io::Result<T> {
    stream.as_fd().try_clone_to_owned().map(T::from)
}

fn write_message(mut to: impl Write, message: &impl Serialize) -> io::Result<()> {
    to.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

fn read_message<T: DeserializeOwned>(from: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    from.take(MESSAGE_BYTES_MAX).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
