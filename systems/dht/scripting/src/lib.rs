//! The Lua environment of Redis 7.4, for `EVAL` and `FCALL`.
//!
//! The crate knows nothing about keys, cores or commands, and reads no clock. A script reaches the server only through a [`Host`].
//!
//! These invariants hold:
//!
//! - A script cannot reach files, processes or bytecode, and cannot change anything that another script sees.
//! - The memory of a Lua state and the use of the thread's stack are bounded.
//! - An interrupted script executes no further command, and leaves the interpreter usable.
//!
//! The [`Interpreter`] keeps compiled code in two Lua states, one for scripts and one for functions (see the module `state`). The
//! modules `environment` and `libraries` define each state's globals. Native functions are created once, and find the state of the running
//! script through `current_run`. Frequent value conversions use the module `stack` instead of mlua. `stack` is the only module with
//! `unsafe` code.

#![deny(unsafe_code)]

mod call;
mod closure_cache;
mod conversion;
mod current_run;
mod environment;
mod errors;
mod host;
mod interpreter;
mod libraries;
mod location;
mod program;
mod shebang;
mod stack;
mod state;
#[cfg(test)]
mod tests;

pub use environment::REDIS_VERSION;
pub use host::{Host, Interrupt, TICK_INSTRUCTIONS};
pub use interpreter::Interpreter;
pub use program::{Failure, Flags, Function, Library, Program, Script, Sha, sha};
pub use shebang::{library_name, script_flags};
