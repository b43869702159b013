//! The Lua environment of Redis, for `EVAL` and `FCALL`.
//!
//! The crate knows nothing about keys, cores or commands, and reads no clock. A script reaches the server only through a [`Host`].

#![forbid(unsafe_code)]

mod host;
mod interpreter;
mod libraries;
mod program;

pub use host::{Host, Interrupt, TICK_INSTRUCTIONS};
pub use interpreter::Interpreter;
pub use program::{Failure, Flags, Function, Library, Program, Script, Sha, sha};
