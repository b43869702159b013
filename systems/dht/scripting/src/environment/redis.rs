//! The table `redis`, through which a script reaches the server.

use super::Kind;
use crate::conversion::{to_lua, truncate, words::with_words};
use crate::current_run::{self, BYTES_PER_INSTRUCTION};
use crate::errors::{ErrorReply, raise};
use crate::program::sha;
use crate::stack::{self, Built, Stack, Step};
use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};
use wire::resp::Version;

/// The Redis version that this server matches in its replies and edge cases. Scripts and clients use it to detect features.
pub const REDIS_VERSION: &str = "8.4.0";

/// A simple command takes about as long as this many Lua instructions.
const COMMAND_INSTRUCTIONS: usize = 50;

/// A command of at most this many bytes is executed without a memory check. A larger command must fit into the memory that
/// the script has left.
const UNCHECKED_COMMAND_BYTES: usize = 4096;

/// The maximum length of a message in `redis.log`, in bytes. Longer messages are truncated.
const LOG_BYTES_MAX: usize = 64 * 1024;

const LOG_LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];
const REPLICATION_MODES: [(&str, u8); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

/// Returns the part of the table that is also available while `FUNCTION LOAD` runs a library's code.
pub(super) fn create_base(lua: &Lua) -> Result<Table> {
    let table = lua.create_table_from(LOG_LEVELS.into_iter().zip(0..))?;
    table.raw_set("log", lua.create_function(log)?)?;
    table.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    let parts =
        REDIS_VERSION.split('.').map(|part| part.parse::<u32>().expect("the version consists of numbers"));
    table.raw_set("REDIS_VERSION_NUM", parts.fold(0, |number, part| number << 8 | part))?;
    Ok(table)
}

/// Returns the table for running scripts or functions.
pub(super) fn create(lua: &Lua, kind: Kind) -> Result<Table> {
    let table = create_base(lua)?;
    for (name, mode) in REPLICATION_MODES {
        table.raw_set(name, mode)?;
    }
    table.raw_set("call", stack::create_function(lua, call)?)?;
    table.raw_set("pcall", stack::create_function(lua, pcall)?)?;
    table.raw_set("acl_check_cmd", stack::create_function(lua, acl_check_cmd)?)?;
    table.raw_set("error_reply", lua.create_function(error_reply)?)?;
    table.raw_set("status_reply", lua.create_function(status_reply)?)?;
    table.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    table.raw_set("setresp", lua.create_function(setresp)?)?;
    table.raw_set("set_repl", lua.create_function(set_repl)?)?;
    if kind == Kind::Scripts {
        // The debugging functions behave as in Redis when no debugger is attached. `replicate_commands` returns true, because the server
        // always logs the effects of a script and not the script itself.
        table.raw_set("breakpoint", lua.create_function(|_, ()| Ok(false))?)?;
        table.raw_set("debug", lua.create_function(|_, ()| Ok(()))?)?;
        table.raw_set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    }
    Ok(table)
}

fn call(stack: &Stack<'_>, (): ()) -> Result<Built> {
    let lua = stack.lua;
    with_words(stack, |words| {
        current_run::with(|mut run| {
            // A script can pass one large string thousands of times, which takes little Lua memory but produces a huge
            // command. The command's total size is therefore checked against the memory limit.
            let command_bytes = words.iter().map(|word| word.len()).sum();
            if command_bytes > UNCHECKED_COMMAND_BYTES {
                run.check_memory(lua, command_bytes)?;
            }
            run.charge(lua, COMMAND_INSTRUCTIONS + words.len() + command_bytes / BYTES_PER_INSTRUCTION)?;
            let version = run.progress.version;
            let reply = match run.host.call(words, version) {
                Ok(reply) => reply,
                Err(interrupt) => return Err(run.interrupt(lua, interrupt)),
            };
            let reply_bytes = reply.len();
            let value = to_lua::push_reply(stack, reply, version);
            run.charge(lua, reply_bytes / BYTES_PER_INSTRUCTION)?;
            value
        })
    })
}

fn pcall(stack: &Stack<'_>, (): ()) -> Result<Built> {
    call(stack, ()).or_else(|error| match error.downcast_ref::<ErrorReply>() {
        Some(reply) => stack.build(|builder| builder.add_value(reply.to_table(stack.lua)?)),
        None => Err(error),
    })
}

fn acl_check_cmd(stack: &Stack<'_>, (): ()) -> Result<Built> {
    let is_permitted =
        with_words(stack, |words| current_run::with(|run| run.host.is_permitted(words)).or_else(raise))?;
    stack.push(Step::Boolean(is_permitted))
}

fn error_reply(lua: &Lua, arguments: MultiValue) -> Result<Table> {
    reply_table(lua, &arguments, |text| {
        let text = text.as_bytes();
        ErrorReply::parse(text.strip_prefix(b"-").unwrap_or(&text)).to_table(lua)
    })
}

fn status_reply(lua: &Lua, arguments: MultiValue) -> Result<Table> {
    reply_table(lua, &arguments, |text| lua.create_table_from([("ok", text)]))
}

/// Wraps the only argument, which must be a string, in a reply table. For invalid arguments, it returns an error table instead of raising
/// an error.
fn reply_table(
    lua: &Lua,
    arguments: &MultiValue,
    create: impl FnOnce(&LuaString) -> Result<Table>,
) -> Result<Table> {
    match only(arguments) {
        Some(Value::String(text)) => create(text),
        _ => ErrorReply::new("wrong number or type of arguments").to_table(lua),
    }
}

fn sha1hex(lua: &Lua, arguments: MultiValue) -> Result<LuaString> {
    let Some(argument) = only(&arguments) else { return raise("wrong number of arguments") };
    let text = lua.coerce_string(argument.clone())?.map(|text| text.as_bytes());
    let text = text.as_deref().unwrap_or_default();
    current_run::charge(lua, text.len() / 4)?;
    lua.create_string(sha(text))
}

fn setresp(lua: &Lua, arguments: MultiValue) -> Result<()> {
    let Some(argument) = only(&arguments) else { return raise("redis.setresp() requires one argument.") };
    let version = match integer(lua, argument)? {
        Some(2) => Version::Two,
        Some(3) => Version::Three,
        _ => return raise("RESP version must be 2 or 3."),
    };
    current_run::with(|run| run.progress.version = version);
    Ok(())
}

/// Implements `redis.set_repl`, which validates its argument but has no effect. A script cannot keep its writes out of the
/// log, because the log must be able to reproduce the data.
fn set_repl(lua: &Lua, arguments: MultiValue) -> Result<()> {
    let Some(argument) = only(&arguments) else { return raise("redis.set_repl() requires one argument.") };
    match integer(lua, argument)? {
        None | Some(0..=3) => Ok(()),
        Some(_) => raise("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
    }
}

fn log(lua: &Lua, arguments: MultiValue) -> Result<()> {
    if arguments.len() < 2 {
        return raise("redis.log() requires two arguments or more.");
    }
    let level = match integer(lua, &arguments[0])? {
        Some(level @ 0..=3) => level as u8,
        Some(_) => return raise("Invalid log level."),
        None => return raise("First argument must be a number (log level)."),
    };
    let mut message = Vec::new();
    for (index, argument) in arguments.into_iter().enumerate().skip(1) {
        if let Some(text) = lua.coerce_string(argument)? {
            let text = text.as_bytes();
            let separator = (index > 1).then_some(&b' ');
            message.extend(separator.into_iter().chain(&text).take(LOG_BYTES_MAX - message.len()));
        }
    }
    current_run::charge(lua, COMMAND_INSTRUCTIONS + message.len())?;
    current_run::with(|run| run.host.log(level, &message));
    Ok(())
}

fn only(arguments: &MultiValue) -> Option<&Value> {
    arguments.front().filter(|_| arguments.len() == 1)
}

/// Returns the integer part of a number, or of a string that holds one.
fn integer(lua: &Lua, value: &Value) -> Result<Option<i64>> {
    Ok(lua.coerce_number(value.clone())?.map(truncate))
}
