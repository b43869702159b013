//! Gives errors the values and texts that they have in Redis.
//!
//! mlua raises the error of a native function as an opaque object. The sandbox (`environment/sandbox.lua`) therefore passes every caught
//! error through [`translate`], which turns the object into the string or the table `{err=...}` that Redis raises.

use crate::current_run;
use crate::location::{Location, is_called_by_script, strip_sandbox_prefix};
use mlua::{Error, Lua, Result, Table, Value};
use std::fmt;

/// The stack level of the function that has failed. Levels 0 to 2 are a function of this file and the two message handlers
/// (the sandbox's and mlua's).
const FAILED_LEVEL: usize = 3;

/// Longer error texts are truncated, because they are copied several times outside Lua's memory limit.
const TEXT_BYTES_MAX: usize = 1024 * 1024;

/// mlua stores a traceback with each error of a native function. The tracebacks are outside Lua's memory, so they never prompt Lua to
/// collect its garbage, and they quote function names of any length. A collection is forced after this many bytes of tracebacks.
const TRACEBACK_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size of a Lua state's tracebacks since its last forced collection.
struct TracebackBytes(usize);

/// An error that scripts see as the table `{err=text}`.
#[derive(Debug)]
pub(crate) struct ErrorReply {
    /// The error code, a space and the message.
    text: Vec<u8>,
    is_from_command: bool,
}

impl ErrorReply {
    /// Returns an error with the code `ERR`.
    pub(crate) fn new(message: &str) -> Self {
        Self { text: format!("ERR {message}").into_bytes(), is_from_command: false }
    }

    /// Parses `text` as an error code, a space and a message. If `text` has no space, all of it is the message, and the code is `ERR`.
    pub(crate) fn parse(text: &[u8]) -> Self {
        let text = until_zero(text);
        let (code, message) = match memchr::memchr(b' ', text) {
            Some(space) => (&text[..space], &text[space + 1..]),
            None => (&b"ERR"[..], text),
        };
        Self { text: [code, b" ", trim_line_breaks(message)].concat(), is_from_command: false }
    }

    /// Parses the text of a command's error reply.
    pub(crate) fn from_command(text: &[u8]) -> Self {
        Self { is_from_command: true, ..Self::parse(text) }
    }

    pub(crate) fn to_table(&self, lua: &Lua) -> Result<Table> {
        let table = lua.create_table()?;
        table.raw_set("err", lua.create_string(&self.text)?)?;
        if self.is_from_command {
            // Redis stores this internal flag in the error table. Scripts can see the flag, so it is set here too.
            table.raw_set("ignore_error_stats_update", true)?;
        }
        Ok(table)
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&String::from_utf8_lossy(&self.text))
    }
}

impl std::error::Error for ErrorReply {}

impl From<ErrorReply> for Error {
    fn from(reply: ErrorReply) -> Self {
        Error::external(reply)
    }
}

/// Fails with an [`ErrorReply`] that has the code `ERR`.
pub(crate) fn raise<T>(message: &str) -> Result<T> {
    Err(ErrorReply::new(message).into())
}

/// Returns an error that scripts see as a string. As in Lua's own functions, the message starts with the line of the caller.
pub(crate) fn at_caller(lua: &Lua, message: &str) -> Error {
    let prefix = Location::of_caller(lua).map(|location| location.prefix());
    Error::runtime(prefix.unwrap_or_default() + message)
}

/// Returns the value that a script sees for a caught error.
///
/// If a message starts with a location in the sandbox's own code, that location is removed. If `is_on_stack` is true, the script's location
/// is put in its place. `is_on_stack` means that the caller is a message handler of the sandbox, so the failed function is still on the
/// stack.
pub(crate) fn translate(lua: &Lua, (error, is_on_stack): (Value, bool)) -> Result<Value> {
    if let Value::Error(error) = &error {
        limit_tracebacks(lua, error)?;
    }
    let text = match error {
        Value::Error(error) => match root_cause(&error).downcast_ref::<ErrorReply>() {
            Some(reply) => return reply.to_table(lua).map(Value::Table),
            None => lua.create_string(message_of(&error))?,
        },
        Value::String(text) => text,
        other => return Ok(other),
    };
    let bytes = text.as_bytes();
    let Some(message) = strip_sandbox_prefix(&bytes) else { return Ok(Value::String(text)) };
    let has_line = is_on_stack && is_called_by_script(lua, FAILED_LEVEL);
    let prefix = if has_line { current_run::with(|run| run.location(lua).prefix()) } else { String::new() };
    lua.create_string([prefix.as_bytes(), message].concat()).map(Value::String)
}

/// Counts the traceback of a caught error, and frees the earlier errors if necessary.
fn limit_tracebacks(lua: &Lua, error: &Error) -> Result<()> {
    let Error::CallbackError { traceback, .. } = error else { return Ok(()) };
    let total = lua.remove_app_data().map_or(0, |TracebackBytes(bytes)| bytes) + traceback.len();
    if total > TRACEBACK_BYTES_MAX {
        return lua.gc_collect();
    }
    lua.set_app_data(TracebackBytes(total));
    Ok(())
}

/// Records the error that ends the run. The caller is a message handler of the sandbox.
pub(crate) fn record(lua: &Lua, error: Value) -> Result<()> {
    let text = match translate(lua, (error, true))? {
        Value::Table(table) => match lua.coerce_string(table.get("err").unwrap_or(Value::Nil))? {
            Some(text) => text_of(&text.as_bytes()),
            None => "ERR unknown error".into(),
        },
        other => match lua.coerce_string(other.clone())? {
            Some(message) => format!("ERR {}", text_of(&message.as_bytes())),
            None => format!("ERR {}", other.to_string()?),
        },
    };
    current_run::with(|run| run.progress.error = Some((text, run.location(lua))));
    Ok(())
}

/// Returns an error's original message, without the prefixes and tracebacks that mlua adds.
pub(crate) fn message_of(error: &Error) -> String {
    match root_cause(error) {
        Error::RuntimeError(message) | Error::MemoryError(message) | Error::SyntaxError { message, .. } => {
            message.clone()
        }
        other => other.to_string(),
    }
}

/// Converts a script's string, such as a table's `err` field, into the text of an error.
pub(crate) fn text_of(field: &[u8]) -> String {
    String::from_utf8_lossy(until_zero(&field[..field.len().min(TEXT_BYTES_MAX)])).into_owned()
}

/// Truncates a text at its first zero byte, as Redis does wherever it uses a C string.
pub(crate) fn until_zero(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

fn trim_line_breaks(mut text: &[u8]) -> &[u8] {
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

fn root_cause(mut error: &Error) -> &Error {
    while let Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    error
}
