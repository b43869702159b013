//! All that an isolated child starts, kept together. A process of ours, the watcher, stands between the supervisor and the program.
//! Who loses its parent becomes the watcher's child, also in a session of its own: so nothing that the program has started
//! leaves its tree, and the watcher ends all of it, with the program or when it is told to.

use super::exec::Exec;
use super::packet_socket::check;
use super::process_table::{
    ENDING_MAX, has_child_in, has_no_child, kill_children, kill_group, next_exited, reap_one,
};
use machine::ChildEvent;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::time::{Duration, Instant};

/// Tells the watcher to end its tree. No [`machine::Signal`] is this one.
const END: libc::c_int = libc::SIGQUIT;

/// How long what a program has left behind may go on. A script that prints through `tee` or a filter ends before these have
/// written its last lines.
const GRACE: Duration = Duration::from_secs(1);

/// Between two rounds of killing. A process needs about as long to die.
const ROUND: Duration = Duration::from_millis(1);

/// Has this watcher end its tree.
pub(super) fn end(watcher: libc::pid_t) {
    // SAFETY: kill takes numbers. The watcher is our child and not yet reaped, so the id is its own.
    unsafe { libc::kill(watcher, END) };
}

/// Turns the process that the supervisor has forked into the watcher of `program`, and tells `supervisor` that one's id by the pipe.
/// The program calls `before` first, with the id of its parent. Returns only if it cannot be started.
///
/// # Safety
/// As [`Exec::start`].
pub(super) unsafe fn become_watcher(
    supervisor: libc::pid_t,
    program: &Exec,
    before: impl Fn(libc::pid_t) -> io::Result<()>,
    mut pipe: &PipeWriter,
) -> io::Result<()> {
    // SAFETY: plain system calls with numbers; the rest is the caller's promise.
    let program = unsafe {
        check(libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_u64, 0_u64, 0_u64, 0_u64))?;
        let watcher = libc::getpid();
        program.start(&|| check(libc::setpgid(0, 0)).and_then(|_| before(watcher)))?
    };
    pipe.write_all(&program.to_ne_bytes())?;
    watch(supervisor, program)
}

/// The program's id, once it has begun.
pub(super) fn program_id(mut pipe: PipeReader) -> io::Result<libc::pid_t> {
    let mut id = [0; size_of::<libc::pid_t>()];
    pipe.read_exact(&mut id)?;
    Ok(libc::pid_t::from_ne_bytes(id))
}

fn watch(supervisor: libc::pid_t, program: libc::pid_t) -> ! {
    // SAFETY: plain system calls. The streams are the program's alone, and the supervisor waits for the end of another pipe.
    let parent = unsafe {
        libc::syscall(libc::SYS_close_range, 0_u32, u32::MAX, 0_u32);
        libc::prctl(libc::PR_SET_PDEATHSIG, END);
        libc::getppid()
    };
    let end = loop {
        match next_exited() {
            Some((pid, end)) if pid == program => break end,
            Some((pid, _)) => reap_one(pid),
            None if parent != supervisor || next_signal(None) == END => {
                break ChildEvent::Killed(libc::SIGKILL);
            }
            None => {}
        }
    };
    if matches!(end, ChildEvent::Exited(_)) {
        wait_for_rest();
    }
    // Most are in its group, and end at once.
    if has_child_in(program) {
        kill_group(program, libc::SIGKILL);
    }
    end_tree();
    end_like(&end)
}

/// Waits until nothing is left of the tree, for at most [`GRACE`].
fn wait_for_rest() {
    let until = Instant::now() + GRACE;
    while !is_tree_gone() {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() || next_signal(Some(left)) == END {
            return;
        }
    }
}

/// Reaps all that have ended. Whether nobody is left.
fn is_tree_gone() -> bool {
    while let Some((pid, _)) = next_exited() {
        reap_one(pid);
    }
    has_no_child()
}

/// Waits for a child's end or for [`END`]; -1 when the time is over.
fn next_signal(timeout: Option<Duration>) -> libc::c_int {
    let timeout = timeout
        .map(|left| libc::timespec { tv_sec: left.as_secs() as _, tv_nsec: left.subsec_nanos().into() });
    let timeout = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: a set of zeros is valid; sigtimedwait may be told to write nothing, and reads a local or waits without end.
    unsafe {
        let mut awaited: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut awaited);
        libc::sigaddset(&raw mut awaited, libc::SIGCHLD);
        libc::sigaddset(&raw mut awaited, END);
        libc::sigtimedwait(&raw const awaited, std::ptr::null_mut(), timeout)
    }
}

fn end_tree() {
    let began = Instant::now();
    while !is_tree_gone() && began.elapsed() < ENDING_MAX {
        kill_children();
        std::thread::sleep(ROUND);
    }
}

/// Ends as the program did, for the supervisor to see.
fn end_like(end: &ChildEvent) -> ! {
    let status = match *end {
        ChildEvent::Exited(status) => status,
        ChildEvent::Killed(signal) => {
            // SAFETY: plain system calls with numbers and a local. What cannot be dumped leaves no core beside the program's.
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
        ChildEvent::Started { .. } | ChildEvent::Unstarted(_) => unreachable!("that is no end"),
    };
    // SAFETY: _exit takes a number and does not return; nothing of the supervisor's is to be run or flushed here.
    unsafe { libc::_exit(status) }
}
