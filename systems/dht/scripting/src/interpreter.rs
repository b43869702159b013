//! Compiles and runs scripts and functions.

use crate::host::Host;
use crate::program::{Failure, Library, Program, Script, Sha};
use std::sync::Arc;
use wire::resp::Version;

const UNSUPPORTED: &str = "ERR scripts are not supported yet";

/// The Lua states of one core.
#[derive(Debug, Default)]
pub struct Interpreter {}

impl Interpreter {
    /// Limits the memory of each Lua state.
    pub fn set_memory_max(&mut self, _bytes: usize) {}

    /// Returns the bytes used by the state of scripts and by the state of functions.
    pub fn memory(&self) -> (usize, usize) {
        (0, 0)
    }

    /// Parses the shebang and compiles the script.
    pub fn load_script(&mut self, _body: &[u8]) -> Result<Arc<Script>, String> {
        Err(UNSUPPORTED.into())
    }

    /// Parses the shebang and runs the code that registers the functions.
    pub fn load_library(&mut self, _code: &[u8]) -> Result<Arc<Library>, String> {
        Err(UNSUPPORTED.into())
    }

    /// Drops the compiled code of a script.
    pub fn forget_script(&mut self, _sha: &Sha) {}

    /// Closes the state of scripts.
    pub fn forget_scripts(&mut self) {}

    /// Drops the compiled code of a library.
    pub fn forget_library(&mut self, _name: &str) {}

    /// Runs a program and appends its reply.
    #[allow(clippy::ptr_arg)]
    pub fn run(
        &mut self,
        _program: Program<'_>,
        _keys: &[&[u8]],
        _args: &[&[u8]],
        _host: &mut dyn Host,
        _version: Version,
        _reply_max: usize,
        _reply: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        Err(Failure::Error(UNSUPPORTED.into()))
    }
}
