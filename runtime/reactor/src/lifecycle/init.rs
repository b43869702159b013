//! The duties of PID 1, which is the first process of a container.
//!
//! PID 1 adopts all orphans, and the kernel discards the signals that it does not handle, including SIGTERM. A program that reaped every
//! child would take exit statuses from its own calls of `wait`. It therefore forks, and the parent only reaps and forwards signals.

use super::fatal::ExitError;
use crate::syscall::check;
use libc::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR2};
use std::fs::{self, File};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// The process name of the parent. It differs from the program's, so that `pkill` finds only the program.
pub(crate) const NAME: &str = "ringwise-init";

static HAS_FORKED: AtomicBool = AtomicBool::new(false);

/// Returns whether the program was started as PID 1, so that its exit ends the container.
#[must_use]
pub fn was_started_as_init() -> bool {
    std::process::id() == 1 || HAS_FORKED.load(Ordering::Relaxed)
}

/// If this process is PID 1 and has one thread, forks and returns in the child. The parent exits with the child's status, or with 128 plus
/// the number of the signal that has killed the child.
///
/// # Errors
/// Returns exit status 3 if the process cannot fork.
pub fn fork_if_init() -> Result<(), ExitError> {
    if std::process::id() != 1 || fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() > 1) {
        return Ok(());
    }
    let awaited = signal_set(&[SIGCHLD, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR2]);
    // SAFETY: the set is initialised, and no other thread can hold a lock during the fork.
    let forked = unsafe {
        libc::signal(SIGCHLD, libc::SIG_DFL);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const awaited, null_mut());
        check(libc::fork())
    };
    let program = forked.map_err(|error| ExitError::machine(format!("cannot fork as PID 1: {error}")))?;
    if program != 0 {
        let _ = fs::write("/proc/self/comm", NAME);
        std::process::exit(wait_for(program, &awaited));
    }
    HAS_FORKED.store(true, Ordering::Relaxed);
    // SIGHUP, SIGQUIT and SIGUSR2 stay blocked, so they do not end the container of a program that does not handle them.
    let unblocked = signal_set(&[SIGCHLD, SIGTERM, SIGINT]);
    // SAFETY: the set is initialised, and `setpgid` takes only integers.
    unsafe {
        // In the parent's group, a signal to the group would arrive twice. But only that group may read the terminal.
        if File::open("/dev/tty").is_err() {
            libc::setpgid(0, 0);
        }
        libc::sigprocmask(libc::SIG_UNBLOCK, &raw const unblocked, null_mut());
    }
    Ok(())
}

/// Reaps children and forwards signals until `program` has ended, and returns its status.
fn wait_for(program: libc::pid_t, awaited: &libc::sigset_t) -> i32 {
    loop {
        let mut status = 0;
        // SAFETY: `waitpid` writes one `int`.
        match unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) } {
            ..=0 => forward_next_signal(program, awaited),
            orphan if orphan != program => {}
            _ if libc::WIFEXITED(status) => return libc::WEXITSTATUS(status),
            _ => return 128 + libc::WTERMSIG(status),
        }
    }
}

fn forward_next_signal(program: libc::pid_t, awaited: &libc::sigset_t) {
    // SAFETY: an all-zero `siginfo_t` is valid. The program has not been reaped, so its PID has not been reused.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        match libc::sigwaitinfo(awaited, &raw mut info) {
            -1 | SIGCHLD => {}
            // The terminal has sent Ctrl-C to the program too.
            SIGINT if info.si_code == libc::SI_KERNEL => {}
            signal => _ = libc::sigqueue(program, signal, libc::sigval { sival_ptr: null_mut() }),
        }
    }
}

/// Recognizes a signal that was sent to both the program and PID 1, as by `kill $(pidof dht)`. A second SIGTERM would cut the shutdown short.
pub(super) struct Duplicates {
    /// The number of signals that were sent to the program, minus the number that PID 1 has forwarded.
    surplus: AtomicI64,
}

impl Duplicates {
    pub(super) const fn new() -> Self {
        Self { surplus: AtomicI64::new(0) }
    }

    /// Counts a signal, and returns whether it has already arrived by the other route. This is async-signal-safe.
    pub(super) fn record(&self, info: &libc::siginfo_t) -> bool {
        // SAFETY: a signal with `SI_QUEUE` has the sender's PID.
        let is_forwarded = info.si_code == libc::SI_QUEUE && unsafe { info.si_pid() } == 1;
        match is_forwarded {
            true => self.surplus.fetch_sub(1, Ordering::Relaxed) > 0,
            false => self.surplus.fetch_add(1, Ordering::Relaxed) < 0,
        }
    }
}

pub(super) fn signal_set(signals: &[i32]) -> libc::sigset_t {
    // SAFETY: an all-zero set is valid and empty, and `sigaddset` writes only to it.
    unsafe {
        let mut set = std::mem::zeroed();
        for signal in signals {
            libc::sigaddset(&raw mut set, *signal);
        }
        set
    }
}
