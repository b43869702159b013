//! Starts a program as posix_spawn(3) does: the child shares the memory of its suspended parent until `exec`. The parent is a *watcher*,
//! the process that starts a sandboxed program and keeps the program's descendants in one [process tree](super::process_tree). The watcher
//! has itself just been forked, and a second fork would needlessly copy the page tables again.
//!
//! Nothing is allocated between the watcher's fork and the `exec`. Allocating there would be slow: after a fork, the
//! first write to each page causes a fault, and if the allocator touched a new huge page, the kernel would have to
//! clear two megabytes.

use crate::syscall::check;
use std::ffi::{CString, OsStr, c_char, c_int, c_void};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;
use std::ptr::{null, null_mut};

/// The child's stack size before `exec`. The C library may copy a pointer per argument onto the stack.
const STACK_BYTES: usize = 1 << 20;

unsafe extern "C" {
    static mut environ: *const *const c_char;
}

/// C strings and the null-terminated array of pointers to them that `exec` takes.
struct CStrings {
    _texts: Vec<CString>,
    pointers: Vec<*const c_char>,
}

// SAFETY: the pointers refer to strings that this value owns and never modifies.
unsafe impl Send for CStrings {}
// SAFETY: as above.
unsafe impl Sync for CStrings {}

impl CStrings {
    fn new(texts: impl Iterator<Item = Vec<u8>>) -> io::Result<Self> {
        let texts = texts.map(CString::new).collect::<Result<Vec<_>, _>>()?;
        let pointers = texts.iter().map(|text| text.as_ptr()).chain([null()]).collect();
        Ok(Self { _texts: texts, pointers })
    }
}

/// A command line and an environment, ready for exec.
pub(super) struct Exec {
    args: CStrings,
    env: CStrings,
}

/// The data shared with the child: the program, a hook to run before `exec`, and a field in which the child stores its
/// error if it fails.
struct Start<'a> {
    exec: &'a Exec,
    before: &'a dyn Fn() -> io::Result<()>,
    error: Option<io::Error>,
}

impl Exec {
    /// Copies the arguments and environment of a command whose inherited environment has been cleared.
    pub(super) fn of(command: &Command) -> io::Result<Self> {
        let args = [command.get_program()].into_iter().chain(command.get_args());
        let variable = |(name, value): (&OsStr, Option<&OsStr>)| {
            Some([name.as_bytes(), b"=", value?.as_bytes()].concat())
        };
        Ok(Self {
            args: CStrings::new(args.map(|arg| arg.as_bytes().to_vec()))?,
            env: CStrings::new(command.get_envs().filter_map(variable))?,
        })
    }

    /// Starts the program in a child process that calls `before` first. Returns the child's PID.
    ///
    /// # Safety
    /// This process must be single-threaded, have all signals blocked, and never use its environment again. `before`
    /// must make only plain system calls, and must not unblock a signal that has a handler.
    pub(super) unsafe fn start(&self, before: &dyn Fn() -> io::Result<()>) -> io::Result<libc::pid_t> {
        let mut start = Start { exec: self, before, error: None };
        let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: the child has its own stack, and this process is suspended until the child calls `exec` or exits.
        // `start` and the stack therefore outlive their use and are never accessed concurrently.
        let child = unsafe {
            let stack = libc::mmap(null_mut(), STACK_BYTES, access, kind | libc::MAP_STACK, -1, 0);
            if stack == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
            let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
            let child = check(libc::clone(run, stack.byte_add(STACK_BYTES), flags, (&raw mut start).cast()));
            libc::munmap(stack, STACK_BYTES);
            child?
        };
        start.error.map_or(Ok(child), Err)
    }
}

/// The child's entry point. It returns only on failure.
extern "C" fn run(start: *mut c_void) -> c_int {
    // SAFETY: `start` points to the suspended parent's `Start`.
    let start = unsafe { &mut *start.cast::<Start<'_>>() };
    let Exec { args, env } = start.exec;
    start.error = (start.before)().err().or_else(|| {
        // SAFETY: both arrays are null-terminated, and the parent no longer uses `environ`. Replacing `environ` makes
        // `execvp` search the PATH of the child's environment.
        unsafe {
            environ = env.pointers.as_ptr();
            libc::execvp(args.pointers[0], args.pointers.as_ptr());
        }
        Some(io::Error::last_os_error())
    });
    libc::EXIT_FAILURE
}
