//! Keeps all descendants of an isolated child in one process tree.
//!
//! The supervisor forks a watcher process, and the watcher starts the child's program. In this file, "the program"
//! always means the child's program, not the server. The watcher is a subreaper, so it inherits orphans even if they
//! have started their own session. No descendant can leave the tree, and the watcher kills them all when the program
//! exits or the supervisor requests it. With `Sandbox::leaves_descendants`, they are spared if the program exits by itself.

use super::descriptors;
use super::exec::Exec;
use super::process_table::{
    ENDING_MAX, POLL_EVERY, ProcessTable, adopt_orphans, adopts_orphans, has_child_in, has_no_child,
    kill_children, kill_group, next_exited, reap_one, tree_of, unadopted_in,
};
use crate::syscall::check;
use machine::ChildEvent;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::time::{Duration, Instant};

/// The signal that makes the watcher kill its tree. No [`machine::Signal`] maps to it.
const END: libc::c_int = libc::SIGQUIT;

/// The signal that makes the watcher send SIGTERM to its tree. No [`machine::Signal`] maps to it.
const TERMINATE: libc::c_int = libc::SIGALRM;

/// How long descendants may keep running after the program exits. Without this delay, output could be lost: if a script
/// pipes its output through a filter such as `tee`, the script can exit before the filter has written the last lines.
const GRACE: Duration = Duration::from_secs(1);

/// The pause between rounds of killing, which is about as long as a process takes to die.
const ROUND: Duration = Duration::from_millis(1);

/// Asks a watcher to kill its tree.
pub(super) fn end(watcher: libc::pid_t) {
    // SAFETY: `kill` takes only integers. The watcher is our unreaped child, so its PID has not been reused.
    unsafe { libc::kill(watcher, END) };
}

/// Asks a watcher to send SIGTERM to its tree, and to wait until every process of the tree has exited. The watcher ignores repeated
/// requests.
pub(super) fn terminate(watcher: libc::pid_t) {
    // SAFETY: as in `end`.
    unsafe { libc::kill(watcher, TERMINATE) };
}

/// Turns a process that the supervisor has forked into a watcher. The watcher starts `program` and writes the program's
/// PID to `pipe`. Just before `exec`, the program's process calls `before` with the watcher's PID. Returns only if the
/// program cannot be started.
///
/// # Safety
/// The requirements of [`Exec::start`] apply.
pub(super) unsafe fn become_watcher(
    supervisor: libc::pid_t,
    program: &Exec,
    leaves_rest: bool,
    before: impl Fn(libc::pid_t) -> io::Result<()>,
    mut pipe: &PipeWriter,
) -> io::Result<()> {
    // SAFETY: the system calls take only integers, and the caller upholds the requirements of `start`.
    let program = unsafe {
        adopt_orphans();
        let watcher = libc::getpid();
        program.start(&|| check(libc::setpgid(0, 0)).and_then(|_| before(watcher)))?
    };
    pipe.write_all(&program.to_ne_bytes())?;
    watch(supervisor, program, leaves_rest)
}

/// Reads the program's PID from the watcher's pipe.
pub(super) fn program_id(mut pipe: PipeReader) -> io::Result<libc::pid_t> {
    let mut id = [0; size_of::<libc::pid_t>()];
    pipe.read_exact(&mut id)?;
    Ok(libc::pid_t::from_ne_bytes(id))
}

fn watch(supervisor: libc::pid_t, program: libc::pid_t, leaves_rest: bool) -> ! {
    // SAFETY: plain system calls. The watcher closes all its descriptors. The standard streams belong to the program.
    // The pipe that would report a failed spawn must be closed too, because the supervisor is waiting for EOF on it.
    let parent = unsafe {
        descriptors::close(0..=u32::MAX);
        libc::prctl(libc::PR_SET_PDEATHSIG, END);
        libc::getppid()
    };
    let end =
        if parent == supervisor { wait_for(program, leaves_rest) } else { ChildEvent::Killed(libc::SIGKILL) };
    if !adopts_orphans() {
        // The descendants in other groups can be found only while their parents live.
        kill_children();
    }
    // Most descendants are in the program's group and can be killed with one call.
    if has_child_in(program) {
        kill_group(program, libc::SIGKILL);
    }
    end_tree(program);
    exit_like(&end)
}

/// Waits until the program has ended, and then gives the other descendants time to exit. Returns how the program ended, unless
/// the watcher leaves the descendants running. In that case it exits at once.
fn wait_for(program: libc::pid_t, leaves_rest: bool) -> ChildEvent {
    let mut is_terminating = false;
    let end = loop {
        match next_exited() {
            Some((pid, end)) if pid == program => break end,
            Some((pid, _)) => reap_one(pid),
            None => match next_signal(None) {
                END => return ChildEvent::Killed(libc::SIGKILL),
                TERMINATE if !is_terminating => {
                    is_terminating = true;
                    terminate_tree(program);
                }
                _ => {}
            },
        }
    };
    if is_terminating {
        // Wait for the whole tree, because a shell dies of SIGTERM at once, while the command that it started may still
        // be cleaning up.
        while !is_tree_gone(program) && next_exit_or_signal(None) != END {}
    } else if matches!(end, ChildEvent::Exited(_)) {
        wait_for_rest(program);
        if leaves_rest {
            exit_like(&end);
        }
    }
    end
}

/// Sends SIGTERM to the program's group, and to each descendant that has left the group.
fn terminate_tree(program: libc::pid_t) {
    let tree = tree_of(std::process::id().cast_signed(), &ProcessTable::default().families());
    kill_group(program, libc::SIGTERM);
    for pid in tree.into_iter().skip(1) {
        // SAFETY: both calls take only integers. The PID still belongs to the same process, because it was listed a
        // moment ago and the kernel reuses a PID only after it has cycled through all others.
        unsafe {
            if libc::getpgid(pid) != program {
                libc::kill(pid, libc::SIGTERM);
            }
        }
    }
}

/// Waits up to [`GRACE`] for the remaining descendants to exit.
fn wait_for_rest(program: libc::pid_t) {
    let until = Instant::now() + GRACE;
    while !is_tree_gone(program) {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() || next_exit_or_signal(Some(left)) == END {
            return;
        }
    }
}

/// Reaps exited children, and returns whether no descendants are left.
fn is_tree_gone(program: libc::pid_t) -> bool {
    while let Some((pid, _)) = next_exited() {
        reap_one(pid);
    }
    has_no_child() && unadopted_in(program).is_empty()
}

/// Like [`next_signal`], but returns early if a descendant can exit without causing SIGCHLD.
fn next_exit_or_signal(timeout: Option<Duration>) -> libc::c_int {
    next_signal(if adopts_orphans() { timeout } else { Some(POLL_EVERY) })
}

/// Waits for SIGCHLD, [`END`] or [`TERMINATE`], and returns the signal, or -1 on timeout.
fn next_signal(timeout: Option<Duration>) -> libc::c_int {
    let timeout = timeout
        .map(|left| libc::timespec { tv_sec: left.as_secs() as _, tv_nsec: left.subsec_nanos().into() });
    let timeout = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: an all-zero `sigset_t` is valid. `sigtimedwait` accepts a null info pointer, and the timeout is null or
    // points to a local.
    unsafe {
        let mut awaited: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut awaited);
        libc::sigaddset(&raw mut awaited, libc::SIGCHLD);
        libc::sigaddset(&raw mut awaited, END);
        libc::sigaddset(&raw mut awaited, TERMINATE);
        libc::sigtimedwait(&raw const awaited, std::ptr::null_mut(), timeout)
    }
}

fn end_tree(program: libc::pid_t) {
    let began = Instant::now();
    while !is_tree_gone(program) && began.elapsed() < ENDING_MAX {
        kill_children();
        std::thread::sleep(ROUND);
    }
}

/// Exits with the same status or signal as the program, so that the supervisor sees the program's result.
fn exit_like(end: &ChildEvent) -> ! {
    let status = match *end {
        ChildEvent::Exited(status) => status,
        ChildEvent::Killed(signal) => {
            // SAFETY: plain system calls on integers and a local. Core dumps are disabled, so that the watcher does not
            // write a core file in addition to the program's.
            unsafe {
                libc::prctl(libc::PR_SET_DUMPABLE, 0_u64, 0_u64, 0_u64, 0_u64);
                libc::signal(signal, libc::SIG_DFL);
                libc::kill(libc::getpid(), signal);
                let mut none: libc::sigset_t = std::mem::zeroed();
                libc::sigemptyset(&raw mut none);
                libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
            }
            128 + signal
        }
        ChildEvent::Started { .. } | ChildEvent::Unstarted(_) | ChildEvent::Stopped(_) => {
            unreachable!("not an exit event")
        }
    };
    // SAFETY: `_exit` has no preconditions. The parent's exit handlers must not run and its buffers must not be
    // flushed.
    unsafe { libc::_exit(status) }
}
