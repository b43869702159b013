//! Starting a program as posix_spawn(3) does: until exec the child borrows the memory of its parent, which waits. It is for the
//! watcher of a [tree](super::process_tree), where a second fork would copy page tables only to throw them away.
//!
//! Nothing is allocated between the watcher's fork and exec: each page that is first written there costs a fault, and a fresh one of
//! the allocator's has two megabytes to clear.

use super::packet_socket::check;
use std::ffi::{CString, OsStr, c_char, c_int, c_void};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;
use std::ptr::{null, null_mut};

/// The stack of a child before exec, where the C library may copy a pointer for each argument.
const STACK_BYTES: usize = 1 << 20;

unsafe extern "C" {
    static mut environ: *const *const c_char;
}

/// Texts, and the list of pointers to them that exec takes.
struct CStrings {
    _texts: Vec<CString>,
    pointers: Vec<*const c_char>,
}

// SAFETY: the pointers are to the texts, which it owns and never changes.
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

/// What a child is to do before exec, and what went wrong.
struct Start<'a> {
    exec: &'a Exec,
    before: &'a dyn Fn() -> io::Result<()>,
    error: Option<io::Error>,
}

impl Exec {
    /// Those of a command whose environment was cleared.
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

    /// Starts it as a child, which calls `before` first. Gives the child's id.
    ///
    /// # Safety
    /// This process has one thread, has blocked every signal, and will not use its environment again. `before` makes only plain
    /// system calls, and unblocks no signal that has a handler.
    pub(super) unsafe fn start(&self, before: &dyn Fn() -> io::Result<()>) -> io::Result<libc::pid_t> {
        let mut start = Start { exec: self, before, error: None };
        let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: the child has a stack of its own, and this process sleeps until it has called exec or ended: so `start` and the
        // stack outlive their use, and are used by one at a time.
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

/// The child. It returns only if it has failed.
extern "C" fn run(start: *mut c_void) -> c_int {
    // SAFETY: it is the `Start` of the parent, which sleeps.
    let start = unsafe { &mut *start.cast::<Start<'_>>() };
    let Exec { args, env } = start.exec;
    start.error = (start.before)().err().or_else(|| {
        // SAFETY: both lists end with a null pointer. The program is looked for by the PATH of its own environment, and the parent has
        // given up its one.
        unsafe {
            environ = env.pointers.as_ptr();
            libc::execvp(args.pointers[0], args.pointers.as_ptr());
        }
        Some(io::Error::last_os_error())
    });
    libc::EXIT_FAILURE
}
