//! The loaded scripts and functions, and the interpreter that runs them.
//!
//! Every store has the same programs, because a command that changes them borrows all stores. Each store has its own interpreter, which
//! compiles a program the first time that the program runs there.

use crate::keyspace::libraries::Libraries;
use scripting::{Flags, Interpreter, Library, Script, Sha};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The version of a shard's [definitions](super::definitions): its users, function libraries and loaded scripts. The version stays zero
/// until the cluster has a second shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefinitionsVersion {
    /// The sequence number of the last change to the users or libraries. It is 0 on a shard that has not received the users and libraries
    /// yet.
    pub(crate) changes: u64,
    pub(crate) script_flushes: u64,
}

/// Builds a `Script` from logged source code without compiling it. The code was compiled successfully before it was logged.
pub(super) fn logged_script(body: &[u8]) -> Option<Arc<Script>> {
    Some(
        Script { sha: scripting::sha(body), body: body.into(), flags: scripting::script_flags(body).ok()? }
            .into(),
    )
}

/// Calls `body`, which compiles or runs Lua code. If it panics, returns an error reply, and drops the Lua states because they may be
/// damaged. Programs are compiled again at their next use.
pub fn contain_panic<R>(
    interpreter: &mut Interpreter,
    body: impl FnOnce(&mut Interpreter) -> R,
) -> Result<R, String> {
    machine::catch_panic(|| body(interpreter)).map_err(|message| {
        interpreter.forget_scripts();
        interpreter.forget_libraries();
        format!("ERR Script failed because of an internal error: {}.", message.replace(['\r', '\n'], " "))
    })
}

#[derive(Debug, Default)]
pub struct Programs {
    pub interpreter: Interpreter,
    /// The scripts that SCRIPT LOAD has added. They stay until SCRIPT FLUSH.
    pub(super) loaded: BTreeMap<Sha, Arc<Script>>,
    /// The scripts that EVAL has cached, each with the time of its last use on this store, in microseconds.
    pub(super) evictable: BTreeMap<Sha, (Arc<Script>, u64)>,
    pub libraries: Libraries,
    /// Whether the scripts in `loaded` are written to the log and to snapshots.
    pub are_scripts_replicated: bool,
    pub version: DefinitionsVersion,
}

impl Programs {
    /// Compiles a script without storing it. On failure, returns the error reply.
    pub fn compile_script(&mut self, body: &[u8]) -> Result<Arc<Script>, String> {
        contain_panic(&mut self.interpreter, |interpreter| interpreter.load_script(body))?
    }

    /// Like [`compile_script`](Self::compile_script), for a function library.
    pub(crate) fn compile_library(&mut self, code: &[u8]) -> Result<Arc<Library>, String> {
        contain_panic(&mut self.interpreter, |interpreter| interpreter.load_library(code))?
    }

    /// Returns a script, and records `now_us` as the time of its last use.
    pub fn use_script(&mut self, sha: &Sha, now_us: u64) -> Option<Arc<Script>> {
        self.loaded.get(sha).cloned().or_else(|| {
            let (script, used_at) = self.evictable.get_mut(sha)?;
            *used_at = now_us;
            Some(script.clone())
        })
    }

    pub fn script_flags(&self, sha: &Sha) -> Option<Flags> {
        self.loaded
            .get(sha)
            .or_else(|| self.evictable.get(sha).map(|(script, _)| script))
            .map(|script| script.flags)
    }

    pub(crate) fn has_script(&self, sha: &Sha) -> bool {
        self.loaded.contains_key(sha) || self.evictable.contains_key(sha)
    }

    /// Returns the library that defines a function, and the function's index in that library.
    pub fn function(&self, name: &[u8]) -> Option<(Arc<Library>, usize)> {
        self.libraries.function(name).cloned()
    }

    pub fn script_count(&self) -> usize {
        self.loaded.len() + self.evictable.len()
    }

    pub fn replicated_scripts(&self) -> impl Iterator<Item = &Arc<Script>> {
        self.loaded.values().filter(|_| self.are_scripts_replicated)
    }

    pub(super) fn clear_scripts(&mut self) {
        self.loaded.clear();
        self.evictable.clear();
        self.interpreter.forget_scripts();
    }

    pub(crate) fn clear_libraries(&mut self) {
        self.libraries = Libraries::default();
        self.interpreter.forget_libraries();
    }
}
