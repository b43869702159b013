//! Implements `redis.register_function`, which a library of `FUNCTION LOAD` calls to declare its functions.

use crate::current_run::{self, Compiled};
use crate::errors::raise;
use crate::program::{Flags, Function, parse_name};
use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

/// The arguments of one call.
struct Declaration {
    name: LuaString,
    callback: mlua::Function,
    description: Option<LuaString>,
    flags: Flags,
}

pub(super) fn register_function(lua: &Lua, arguments: MultiValue) -> Result<()> {
    let Some(registered) = current_run::with(|run| run.progress.registered.as_ref().map(Vec::len)) else {
        return raise("redis.register_function can only be called on FUNCTION LOAD command");
    };
    let Declaration { name, callback, description, flags } = match &arguments.into_vec()[..] {
        [Value::Table(table)] => named_arguments(lua, table)?,
        [_] => {
            return raise(
                "calling redis.register_function with a single argument is only applicable to Lua table \
                 (representing named arguments).",
            );
        }
        [name, callback] => positional_arguments(lua, name, callback)?,
        _ => return raise("wrong number of arguments to redis.register_function"),
    };
    let function = Function {
        name: parse_name(&name.as_bytes()).or_else(raise)?,
        description: description.map(|text| text.as_bytes()[..].into()),
        flags: Flags { has_shebang: true, ..flags },
    };
    // The memory limit does not cover the name and the description, which are stored outside Lua. Count each of their bytes as one Lua
    // instruction, so that the time limit for loading a library bounds this memory. The search below for a duplicate name counts as one
    // instruction per registered function.
    current_run::charge(
        lua,
        registered + function.name.len() + function.description.as_ref().map_or(0, |text| text.len()),
    )?;
    let last_line = callback.info().last_line_defined.unwrap_or_default();
    let compiled = Compiled { function: lua.create_registry_value(callback)?, last_line };
    current_run::with(|run| {
        let registered = run.progress.registered.get_or_insert_default();
        if registered.iter().any(|(other, _)| other.name == function.name) {
            return raise("Function already exists in the library");
        }
        registered.push((function, compiled));
        Ok(())
    })
}

fn positional_arguments(lua: &Lua, name: &Value, callback: &Value) -> Result<Declaration> {
    let name = string(lua, name.clone(), "first argument to redis.register_function must be a string")?;
    let Value::Function(callback) = callback.clone() else {
        return raise("second argument to redis.register_function must be a function");
    };
    Ok(Declaration { name, callback, description: None, flags: Flags::default() })
}

fn named_arguments(lua: &Lua, table: &Table) -> Result<Declaration> {
    let mut name = None;
    let mut callback = None;
    let mut description = None;
    let mut flags = Flags::default();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = string(lua, key, "named argument key given to redis.register_function is not a string")?;
        match (&key.as_bytes().to_ascii_lowercase()[..], value) {
            (b"function_name", value) => {
                let message = "function_name argument given to redis.register_function must be a string";
                name = Some(string(lua, value, message)?);
            }
            (b"description", value) => {
                let message = "description argument given to redis.register_function must be a string";
                description = Some(string(lua, value, message)?);
            }
            (b"callback", Value::Function(function)) => callback = Some(function),
            (b"callback", _) => {
                return raise("callback argument given to redis.register_function must be a function");
            }
            (b"flags", Value::Table(names)) => flags = parse_flags(&names)?,
            (b"flags", _) => {
                return raise(
                    "flags argument to redis.register_function must be a table representing function flags",
                );
            }
            _ => return raise("unknown argument given to redis.register_function"),
        }
    }
    let Some(name) = name else { return raise("redis.register_function must get a function name argument") };
    let Some(callback) = callback else {
        return raise("redis.register_function must get a callback argument");
    };
    Ok(Declaration { name, callback, description, flags })
}

fn parse_flags(names: &Table) -> Result<Flags> {
    let mut flags = Flags::default();
    for name in names.sequence_values::<Value>() {
        if name?.as_string().and_then(|name| flags.set(&name.as_bytes().to_ascii_lowercase())).is_none() {
            return raise("unknown flag given");
        }
    }
    Ok(flags)
}

/// Converts a string or a number to a Lua string. For any other value, it raises an error with `message`.
fn string(lua: &Lua, value: Value, message: &str) -> Result<LuaString> {
    lua.coerce_string(value)?.map_or_else(|| raise(message), Ok)
}
