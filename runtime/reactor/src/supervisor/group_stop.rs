//! Stops a child's process group without interrupting its work. See [`Command::stops_group`](machine::Command::stops_group).
//!
//! Servers such as Celery finish their tasks after SIGTERM, but their pool processes die at once if they get the signal too. Wrappers such
//! as `sh`, `flock` and `npm` exit before their server, and may not forward the signal.
//!
//! Other signals go to the whole group. Wrappers rely on that for SIGINT, because a terminal does the same.

use super::process_table::{ProcessTable, has_child_in, kill_group, read_proc_file, unadopted_in};
use machine::ChildEvent;
use std::collections::BTreeSet;

const SHELLS: [&str; 5] = ["sh", "ash", "bash", "dash", "zsh"];

#[derive(Default)]
pub(super) struct GroupStop {
    /// The latest signal. The stop begins with the first one.
    signal: Option<i32>,
    /// The processes that need no further SIGTERM. Many servers abandon their work after a second signal.
    notified: BTreeSet<libc::pid_t>,
    pub(super) leader_exit: Option<ChildEvent>,
}

impl GroupStop {
    pub(super) fn has_begun(&self) -> bool {
        self.signal.is_some()
    }

    pub(super) fn signal(&mut self, group: libc::pid_t, signal: i32, processes: &mut ProcessTable) {
        self.signal = Some(signal);
        if signal == libc::SIGTERM {
            self.terminate(group, processes);
        }
        // No process has been notified if /proc is unreadable.
        if signal != libc::SIGTERM || self.notified.is_empty() {
            kill_group(group, signal);
        }
    }

    /// Returns the leader's exit once the group is empty. Until then, it sends SIGTERM to the orphans that have missed it.
    pub(super) fn advance(&mut self, group: libc::pid_t, processes: &mut ProcessTable) -> Option<ChildEvent> {
        self.leader_exit.as_ref()?;
        // The supervisor is a subreaper, so the orphans are its children. They keep the group's ID from being reused.
        if !has_child_in(group) {
            return self.leader_exit.take();
        }
        if self.signal == Some(libc::SIGTERM) {
            self.terminate(group, processes);
        }
        None
    }

    /// Sends SIGTERM down the process tree, as far as the first processes that handle it.
    fn terminate(&mut self, group: libc::pid_t, processes: &mut ProcessTable) {
        let mut families = processes.families();
        let mut pending = families.remove(&std::process::id().cast_signed()).unwrap_or_default();
        pending.extend(unadopted_in(group));
        while let Some(pid) = pending.pop() {
            // SAFETY: `getpgid` takes only an integer.
            if unsafe { libc::getpgid(pid) } != group || !self.notified.insert(pid) {
                continue;
            }
            // gVisor does not show handlers. If a process dies against this guess, its orphans get the signal later.
            let guess = || !is_shell(pid) && (pid == group || !reads_pipe(pid));
            let is_handled = handles_sigterm(pid).unwrap_or_else(guess);
            // A filter such as `tee` ends with its input. If it died earlier, the server would get SIGPIPE.
            if !is_handled && pid != group && reads_pipe(pid) {
                continue;
            }
            // A shell runs its trap only after the current command has ended, so that command needs the signal too.
            if !is_handled || is_shell(pid) {
                pending.extend(families.remove(&pid).into_iter().flatten());
            }
            // SAFETY: `kill` takes only integers.
            unsafe { libc::kill(pid, libc::SIGTERM) };
        }
    }
}

fn is_shell(pid: libc::pid_t) -> bool {
    let command = read_proc_file(pid, "cmdline").unwrap_or_default();
    let name = command.split('\0').next().and_then(|path| path.rsplit('/').next());
    name.is_some_and(|name| SHELLS.contains(&name))
}

fn handles_sigterm(pid: libc::pid_t) -> Option<bool> {
    let status = read_proc_file(pid, "status").unwrap_or_default();
    let caught =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    caught.map(|mask| mask & (1 << (libc::SIGTERM - 1)) != 0)
}

fn reads_pipe(pid: libc::pid_t) -> bool {
    std::fs::read_link(format!("/proc/{pid}/fd/0"))
        .is_ok_and(|input| input.to_string_lossy().starts_with("pipe:"))
}
