//! Finds the process that stops a child's other processes in an orderly way.
//!
//! Servers such as Celery finish their tasks after SIGTERM, but their pool processes die at once if they get the signal too. A shell
//! around such a server would also die, which would end its whole group.

use super::process_table::{ProcessTable, read_proc_file};

const SHELLS: [&str; 5] = ["sh", "ash", "bash", "dash", "zsh"];

/// The search passes through at most this many nested shells.
const DEPTH_MAX: usize = 8;

/// Sends SIGTERM to the main process of `program`. Returns false if there is none that handles the signal.
pub(super) fn terminate(program: libc::pid_t) -> bool {
    // SAFETY: `kill` takes only integers.
    find(program).is_some_and(|pid| unsafe { libc::kill(pid, libc::SIGTERM) } == 0)
}

fn find(mut pid: libc::pid_t) -> Option<libc::pid_t> {
    for _ in 0..DEPTH_MAX {
        match (is_shell(pid)?, handles_sigterm(pid)?) {
            (false, is_handled) => return is_handled.then_some(pid),
            // A shell runs its trap only after the current command has ended, so that command needs the signal too.
            (true, true) => return None,
            (true, false) => [pid] = ProcessTable::default().families().remove(&pid)?.try_into().ok()?,
        }
    }
    None
}

fn is_shell(pid: libc::pid_t) -> Option<bool> {
    let command = read_proc_file(pid, "cmdline")?;
    Some(SHELLS.contains(&command.split('\0').next()?.rsplit('/').next()?))
}

fn handles_sigterm(pid: libc::pid_t) -> Option<bool> {
    let status = read_proc_file(pid, "status")?;
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
    Some(u64::from_str_radix(caught.trim(), 16).ok()? & (1 << (libc::SIGTERM - 1)) != 0)
}
