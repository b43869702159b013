//! The state of the run (one execution of a script or function) that is in progress on this thread: its `Host` (the interface to the
//! server), its settings and its use of time, memory and stack.
//!
//! Native functions outlive a run, so they cannot borrow the host. Instead, [`enter`] lends the host to a thread-local variable.

use crate::host::{Host, Interrupt, TICK_INSTRUCTIONS};
use crate::location::Location;
use crate::program::Function;
use mlua::{Error, Lua, RegistryKey, Result};
use scoped_tls_hkt::{ReborrowMut, scoped_thread_local};
use wire::resp::Version;

/// Native code copies about this many bytes in the time of one Lua instruction.
pub(crate) const BYTES_PER_INSTRUCTION: usize = 64;

/// Lua's error message for a failed allocation.
pub(crate) const OUT_OF_MEMORY: &str = "not enough memory";

/// The current run, as a native function sees it.
pub(crate) struct Run<'a> {
    pub(crate) host: &'a mut dyn Host,
    pub(crate) progress: &'a mut Progress,
}

/// The part of a run's state that is kept outside Lua.
pub(crate) struct Progress {
    /// The protocol of `redis.call`, which `redis.setresp` selects.
    pub(crate) version: Version,
    /// The state of `math.random`, once it is seeded.
    pub(crate) random: Option<u64>,
    /// The number of executed Lua instructions, plus the work of native functions converted to instructions.
    pub(crate) instructions: u64,
    /// The place where the host interrupted the script.
    pub(crate) interrupted: Option<Location>,
    /// The error that the script did not catch.
    pub(crate) error: Option<(String, Location)>,
    /// The functions that have been registered so far. It is `None` unless a library is being loaded.
    pub(crate) registered: Option<Vec<(Function, Compiled)>>,
    /// The script's last line. An error reports this line if a tail call has removed all of the script's frames from the stack.
    last_line: Location,
    memory_max: usize,
    stack_start: usize,
}

/// A compiled Lua function that can be the entry point of a run.
#[derive(Debug)]
pub(crate) struct Compiled {
    /// The function is stored in Lua's registry, because mlua can hold only 8,000 direct references.
    pub(crate) function: RegistryKey,
    pub(crate) last_line: usize,
}

impl Progress {
    pub(crate) fn new(last_line: Location, memory_max: usize) -> Self {
        Self {
            version: Version::Two,
            random: None,
            instructions: 0,
            interrupted: None,
            error: None,
            registered: None,
            last_line,
            memory_max,
            stack_start: stack_address(),
        }
    }
}

impl Run<'_> {
    /// Adds `instructions` to the run's instruction count, and calls [`Host::tick`] once for every multiple of
    /// `TICK_INSTRUCTIONS` that the count passes. Fails if the host interrupts the script.
    pub(crate) fn charge(&mut self, lua: &Lua, instructions: usize) -> Result<()> {
        let ticks = |progress: &Progress| progress.instructions / u64::from(TICK_INSTRUCTIONS);
        let before = ticks(self.progress);
        self.progress.instructions += instructions as u64;
        if self.progress.interrupted.is_some()
            || (before..ticks(self.progress)).any(|_| self.host.tick().is_err())
        {
            return Err(self.interrupt(lua, Interrupt));
        }
        Ok(())
    }

    /// Records an interruption, and returns the error that unwinds the script. Whenever the script catches the error,
    /// `environment/sandbox.lua` raises it again.
    pub(crate) fn interrupt(&mut self, lua: &Lua, _: Interrupt) -> Error {
        if self.progress.interrupted.is_none() {
            self.progress.interrupted = Some(self.location(lua));
        }
        Error::runtime("interrupted")
    }

    /// Returns the line that the script is executing.
    pub(crate) fn location(&self, lua: &Lua) -> Location {
        Location::current(lua).unwrap_or_else(|| self.progress.last_line.clone())
    }

    /// Fails if the Lua state would exceed its memory limit by allocating `bytes` more bytes.
    pub(crate) fn check_memory(&self, lua: &Lua, bytes: usize) -> Result<()> {
        if lua.used_memory().saturating_add(bytes) > self.progress.memory_max {
            return Err(Error::MemoryError(OUT_OF_MEMORY.into()));
        }
        Ok(())
    }

    /// Returns the bytes of the thread's stack that the run is using.
    pub(crate) fn stack_used(&self) -> usize {
        self.progress.stack_start.abs_diff(stack_address())
    }
}

impl<'a, 'b: 'a> ReborrowMut<'a> for Run<'b> {
    type Result = Run<'a>;

    fn reborrow_mut(&'a mut self) -> Run<'a> {
        Run { host: self.host, progress: self.progress }
    }
}

scoped_thread_local!(static mut CURRENT: for<'a> Run<'a>);

/// Makes `host` and `progress` the current run while `body` executes.
pub(crate) fn enter<R>(host: &mut dyn Host, progress: &mut Progress, body: impl FnOnce() -> R) -> R {
    CURRENT.set(Run { host, progress }, body)
}

/// Calls `body` with the current run. `body` may create Lua values, but must not execute Lua code.
///
/// # Panics
///
/// Panics outside of [`enter`], and inside another call of this function.
pub(crate) fn with<R>(body: impl FnOnce(Run<'_>) -> R) -> R {
    CURRENT.with(body)
}

/// Calls [`Run::charge`] on the current run, if there is one.
pub(crate) fn charge(lua: &Lua, instructions: usize) -> Result<()> {
    if CURRENT.is_set() { with(|mut run| run.charge(lua, instructions)) } else { Ok(()) }
}

fn stack_address() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}
