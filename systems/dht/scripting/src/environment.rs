//! Builds the globals that scripts see.
//!
//! The native functions are installed here. Then `environment/sandbox.lua` removes the globals that scripts must not have, and makes
//! the others read-only.

mod redis;
mod registration;
mod standard;

pub use redis::REDIS_VERSION;

use crate::errors::{self, at_caller};
use crate::libraries::{self, SharedSettings};
use crate::location::SANDBOX_CHUNK;
use crate::{current_run, stack};
use mlua::{Function, Lua, Result, Table, Value};

/// `string.gsub` may call back into the script only while the run uses at most this much of the thread's stack.
///
/// Lua allows 200 nested native calls. Each call of `gsub` keeps a buffer on the stack, so 200 nested calls of `gsub` would
/// take 2 MiB. The frames of other native functions are much smaller.
const STACK_BYTES_MAX: usize = 256 * 1024;

/// The error for an unknown global variable quotes at most this many bytes of the variable's name, because the memory limit
/// does not cover the errors of native functions.
const NAME_BYTES_MAX: usize = 256;

/// The kind of code that a Lua state runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Scripts,
    Functions,
}

impl Kind {
    /// Returns the name under which the code appears in error messages.
    pub(crate) fn chunk_name(self) -> &'static str {
        match self {
            Kind::Scripts => "@user_script",
            Kind::Functions => "@user_function",
        }
    }
}

/// Sets up a new Lua state, and returns the function `run` of `environment/sandbox.lua`. All scripts are called through that function.
pub(crate) fn install(lua: &Lua, kind: Kind, settings: &SharedSettings) -> Result<Function> {
    stack::install(lua)?;
    let globals = lua.globals();
    for (name, library) in libraries::create(lua, settings)? {
        globals.raw_set(name, library)?;
    }
    standard::install(lua, &globals)?;
    globals.raw_set("redis", redis::create(lua, kind)?)?;
    let redis_while_loading = match kind {
        Kind::Scripts => None,
        Kind::Functions => {
            let table = redis::create_base(lua)?;
            table.raw_set("register_function", lua.create_function(registration::register_function)?)?;
            Some(table)
        }
    };
    let sandbox = lua.load(include_str!("environment/sandbox.lua")).set_name(SANDBOX_CHUNK);
    sandbox.call((sandbox_support(lua)?, redis_while_loading))
}

/// Returns the native functions that only the sandbox's own code can call.
fn sandbox_support(lua: &Lua) -> Result<Table> {
    let is_interrupted = |_: &Lua, ()| Ok(current_run::with(|run| run.progress.interrupted.is_some()));
    let has_stack_left = |_: &Lua, ()| Ok(current_run::with(|run| run.stack_used() <= STACK_BYTES_MAX));
    lua.create_table_from([
        ("translate", lua.create_function(errors::translate)?),
        ("record", lua.create_function(errors::record)?),
        ("charge", lua.create_function(current_run::charge)?),
        ("is_interrupted", lua.create_function(is_interrupted)?),
        ("has_stack_left", lua.create_function(has_stack_left)?),
        ("reject_write", lua.create_function(reject_write)?),
        ("reject_read", lua.create_function(reject_read)?),
    ])
}

fn reject_write(lua: &Lua, (): ()) -> Result<()> {
    Err(at_caller(lua, "Attempt to modify a readonly table"))
}

fn reject_read(lua: &Lua, (_, name): (Value, Value)) -> Result<()> {
    let Some(name) = lua.coerce_string(name)?.map(|name| name.as_bytes()) else {
        return Err(at_caller(lua, "Second argument to luaProtectedTableError must be a string or number"));
    };
    let name = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]);
    Err(at_caller(lua, &format!("Script attempted to access nonexistent global variable '{name}'")))
}
