//! Restarts the program in place, by executing it again with the same process id, arguments and environment.
//!
//! `exec` is called on the main thread, so that the new program does not inherit the CPU affinity of a pinned core. The signals that the
//! runtime handles stay blocked across `exec`, so a signal that arrives during the restart stays pending until the new program can handle
//! it.

use super::fatal::ExitError;
use super::signals::Signals;
use std::fs;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// This path refers to the running program even if its file has been replaced or removed.
const PROGRAM: &str = "/proc/self/exe";
const PROCESS_NAME: &str = "/proc/self/comm";

pub(crate) struct Restarter {
    /// The descriptors that were open before the cores started. A restart does not mark them close-on-exec, because arguments such as
    /// `/dev/fd/3` may refer to them.
    initial_descriptors: Vec<RawFd>,
}

impl Restarter {
    /// Records the open descriptors for a later restart. If this process is itself the result of a restart, also
    /// restores its process name.
    pub(crate) fn new() -> Self {
        restore_process_name();
        Self { initial_descriptors: open_descriptors() }
    }

    /// Executes the program again. Returns `Ok` instead if a termination signal has arrived.
    pub(crate) fn restart(&self, signals: &Signals) -> Result<(), ExitError> {
        signals.exec_unless_terminated(|| self.exec()).map_or(Ok(()), Err)
    }

    fn exec(&self) -> ExitError {
        for fd in open_descriptors().into_iter().filter(|fd| !self.initial_descriptors.contains(fd)) {
            // SAFETY: `F_SETFD` only sets a flag, and fails harmlessly for a descriptor that has been closed.
            unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
        let mut arguments = std::env::args_os();
        let error = Command::new(PROGRAM).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
        ExitError::machine(format!("cannot restart by executing {PROGRAM}: {error}"))
    }
}

fn open_descriptors() -> Vec<RawFd> {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns whether this process is the result of a restart, and has not created a [`Restarter`] yet.
pub(crate) fn has_just_restarted() -> bool {
    fs::read(PROCESS_NAME).is_ok_and(|name| name == b"exe\n")
}

/// The kernel names a process after the path that it executed, so `ps` would show a restarted program as `exe`.
fn restore_process_name() {
    if has_just_restarted()
        && let Some(program) = std::env::args_os().next()
        && let Some(name) = Path::new(&program).file_name()
    {
        let _ = fs::write(PROCESS_NAME, name.as_bytes());
    }
}
