//! The process's signal handler, which counts each signal and wakes the threads that watch the counts.
//!
//! The handler shares a signal with the program's own handlers. It calls the handler that it has replaced, and puts that handler back when
//! the last [`Caught`] is dropped. If the program has set another handler in the meantime, that one stays. It may call ours, as those of
//! signal-hook and tokio do, so our handler can occur several times in one chain.

use crate::lifecycle::init::Duplicates;
use crate::syscall::check;
use libc::{c_void, siginfo_t};
use std::cell::Cell;
use std::ptr::{null, null_mut};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64};
use std::sync::{Mutex, PoisonError};
use std::{io, iter, mem};

/// Linux numbers its signals from 1 to 64.
const SLOTS: usize = 65;
/// A handler that returns from one of these signals would repeat the faulting instruction forever.
const FAULTS: [i32; 4] = [libc::SIGILL, libc::SIGFPE, libc::SIGSEGV, libc::SIGBUS];

type Handler = extern "C" fn(i32, *mut siginfo_t, *mut c_void);

/// A function can have several addresses, but this pointer has one value.
static HANDLER: Handler = handle;
static ARRIVALS: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];
/// The futex on which the watching threads sleep.
static WAKE_UPS: AtomicU32 = AtomicU32::new(0);
/// The number of `Caught` values for each signal. Only the holder of this lock changes `REPLACED`.
static USERS: Mutex<[usize; SLOTS]> = Mutex::new([0; SLOTS]);
static REPLACED: [AtomicPtr<Replaced>; SLOTS] = [const { AtomicPtr::new(null_mut()) }; SLOTS];
static KEEPS_PENDING: [AtomicBool; SLOTS] = [const { AtomicBool::new(false) }; SLOTS];
static TERMINATIONS: Duplicates = Duplicates::new();

/// An entry in the stack of actions that our handler has replaced. It is never freed, because a handler may be reading it.
struct Replaced {
    action: libc::sigaction,
    earlier: *mut Replaced,
}

/// A guard that keeps a signal from having its default action.
pub(super) struct Caught(i32);

impl Caught {
    /// Catches the signal even if it is ignored, because a shell script starts its background programs with SIGINT ignored.
    pub(super) fn new(signal: i32) -> io::Result<Self> {
        check_catchable(signal)?;
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        let action = current_action(signal);
        if !is_ours(&action) {
            let stack = &REPLACED[signal as usize];
            stack.store(Box::into_raw(Box::new(Replaced { action, earlier: stack.load(SeqCst) })), SeqCst);
            let sa_flags = libc::SA_SIGINFO | libc::SA_RESTART | (action.sa_flags & libc::SA_ONSTACK);
            let ours = libc::sigaction { sa_sigaction: HANDLER as usize, sa_flags, ..action };
            // SAFETY: `handle` is async-signal-safe, and has the signature that SA_SIGINFO requires.
            check(unsafe { libc::sigaction(signal, &raw const ours, null_mut()) })?;
        }
        users[signal as usize] += 1;
        Ok(Self(signal))
    }
}

impl Drop for Caught {
    fn drop(&mut self) {
        let slot = self.0 as usize;
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        users[slot] -= 1;
        if users[slot] == 0
            && is_ours(&current_action(self.0))
            && let Some(replaced) = replaced(self.0).next()
        {
            // SAFETY: the kernel has returned this action for this signal.
            unsafe { libc::sigaction(self.0, &raw const replaced.action, null_mut()) };
            REPLACED[slot].store(replaced.earlier, SeqCst);
        }
    }
}

/// Checks that a program may catch this signal.
///
/// # Errors
/// Fails for SIGKILL, SIGSTOP, the signals of hardware faults, and numbers that are no signal.
pub fn check_catchable(signal: i32) -> io::Result<()> {
    let exists = (1..SLOTS as i32).contains(&signal);
    if !exists || FAULTS.contains(&signal) || matches!(signal, libc::SIGKILL | libc::SIGSTOP) {
        return Err(io::Error::other(format!("signal {signal} cannot be caught")));
    }
    Ok(())
}

/// Returns how often the handler has received this signal.
pub(super) fn arrivals(signal: i32) -> u64 {
    ARRIVALS[signal as usize].load(SeqCst)
}

pub(super) fn is_ignored(signal: i32) -> bool {
    current_action(signal).sa_sigaction == libc::SIG_IGN
}

/// Returns whether the program has set its own handler for a signal, before or after ours.
pub(super) fn has_other_handler(signal: i32) -> bool {
    let mut chain = iter::once(current_action(signal)).chain(replaced(signal).map(|entry| entry.action));
    chain.any(|action| is_function(&action) && !is_ours(&action))
}

/// While this is set for a signal, the handler blocks it in the interrupted thread, and sends it to the process again. That repeats until all
/// threads block the signal, which then stays pending across `exec`.
pub(super) fn set_keeps_pending(signals: &[i32], keeps_pending: bool) {
    for signal in signals {
        KEEPS_PENDING[*signal as usize].store(keeps_pending, SeqCst);
    }
}

/// Calls `check` now, and again after each signal and each [`wake_watchers`], for as long as it returns true.
pub(super) fn watch(mut check: impl FnMut() -> bool) {
    loop {
        let wake_ups = WAKE_UPS.load(SeqCst);
        if !check() {
            return;
        }
        futex(libc::FUTEX_WAIT, wake_ups);
    }
}

pub(super) fn wake_watchers() {
    WAKE_UPS.fetch_add(1, SeqCst);
    futex(libc::FUTEX_WAKE, i32::MAX.cast_unsigned());
}

fn futex(operation: i32, value: u32) {
    let operation = operation | libc::FUTEX_PRIVATE_FLAG;
    // SAFETY: the futex is a static, and a null timeout is allowed.
    unsafe { libc::syscall(libc::SYS_futex, WAKE_UPS.as_ptr(), operation, value, null::<libc::timespec>()) };
}

extern "C" fn handle(signal: i32, info: *mut siginfo_t, context: *mut c_void) {
    thread_local! {
        /// For each signal, the number of calls of this function that are on the thread's stack.
        static DEPTHS: [Cell<u16>; SLOTS] = const { [const { Cell::new(0) }; SLOTS] };
    }
    // SAFETY: with SA_SIGINFO, `info` describes the signal, and `context` is the thread's saved context, whose mask the kernel restores on
    // return. All calls are async-signal-safe, and `errno` is restored for the interrupted code.
    DEPTHS.with(|depths| unsafe {
        let errno = *libc::__errno_location();
        if KEEPS_PENDING[signal as usize].load(SeqCst) {
            libc::sigaddset(&raw mut (*context.cast::<libc::ucontext_t>()).uc_sigmask, signal);
            libc::kill(libc::getpid(), signal);
        } else {
            let depth = &depths[signal as usize];
            let outer_calls = depth.replace(depth.get() + 1);
            if let Some(replaced) = replaced(signal).nth(outer_calls.into()) {
                call(&replaced.action, signal, info, context);
            }
            depth.set(outer_calls);
            if outer_calls == 0 {
                count(signal, &*info);
            }
        }
        *libc::__errno_location() = errno;
    });
}

fn count(signal: i32, info: &siginfo_t) {
    let is_duplicate = matches!(signal, libc::SIGTERM | libc::SIGINT) && TERMINATIONS.record(info);
    if !is_duplicate {
        ARRIVALS[signal as usize].fetch_add(1, SeqCst);
        wake_watchers();
    }
}

/// Calls the handler of `action`, if it has one.
///
/// # Safety
/// The action must come from the kernel, and the other arguments must be those of a handler with SA_SIGINFO.
unsafe fn call(action: &libc::sigaction, signal: i32, info: *mut siginfo_t, context: *mut c_void) {
    if !is_function(action) {
        return;
    }
    let function = action.sa_sigaction as *const ();
    // SAFETY: SA_SIGINFO determines the signature of a handler.
    unsafe {
        match action.sa_flags & libc::SA_SIGINFO {
            0 => mem::transmute::<*const (), extern "C" fn(i32)>(function)(signal),
            _ => mem::transmute::<*const (), Handler>(function)(signal, info, context),
        }
    }
}

/// Returns the actions that our handler has replaced, the latest first.
fn replaced(signal: i32) -> impl Iterator<Item = &'static Replaced> {
    // SAFETY: an entry is neither changed nor freed after it has been published.
    let entry = |pointer: *mut Replaced| unsafe { pointer.as_ref() };
    iter::successors(entry(REPLACED[signal as usize].load(SeqCst)), move |later| entry(later.earlier))
}

fn current_action(signal: i32) -> libc::sigaction {
    // SAFETY: the structure is valid when zeroed, and the call only writes to it.
    unsafe {
        let mut action = mem::zeroed();
        libc::sigaction(signal, null(), &raw mut action);
        action
    }
}

fn is_ours(action: &libc::sigaction) -> bool {
    action.sa_sigaction == HANDLER as usize
}

fn is_function(action: &libc::sigaction) -> bool {
    !matches!(action.sa_sigaction, libc::SIG_DFL | libc::SIG_IGN)
}
