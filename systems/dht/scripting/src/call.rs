//! Registers native functions, and checks their arguments with the conversions and error messages of Lua's C API.

use crate::conversion::truncate;
use crate::errors::at_caller;
use crate::stack::{self, Built, Stack};
use mlua::{BorrowedBytes, Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};
use std::fmt::Display;

/// The maximum length of an error message, in characters. Longer messages are truncated, because a message may quote
/// arbitrarily long text from the script, and errors do not count toward Lua's memory limit.
const MESSAGE_CHARS_MAX: usize = 512;

/// One call of a native function. Positions of arguments start at 1.
pub(crate) struct Call<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) arguments: MultiValue,
}

/// Adds a native function to a library.
pub(crate) fn register<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &str,
    function: impl Fn(Call<'_>) -> Result<R> + Send + 'static,
) -> Result<()> {
    library.raw_set(name, lua.create_function(move |lua, arguments| function(Call { lua, arguments }))?)
}

/// Like [`register`], for a function that builds its results directly on the Lua stack.
pub(crate) fn register_on_stack(
    lua: &Lua,
    library: &Table,
    name: &str,
    function: impl Fn(Call<'_>, &Stack<'_>) -> Result<Built> + Send + 'static,
) -> Result<()> {
    let function = stack::create_function(lua, move |stack, arguments| {
        function(Call { lua: stack.lua, arguments }, stack)
    });
    library.raw_set(name, function?)
}

impl Call<'_> {
    /// Returns an argument, unless it is absent or nil.
    pub(crate) fn optional(&self, position: usize) -> Option<&Value> {
        self.arguments.get(position - 1).filter(|value| !value.is_nil())
    }

    /// Returns an argument that is a number, or a string that contains a number.
    pub(crate) fn number(&self, position: usize) -> Result<f64> {
        let number = match self.optional(position) {
            Some(Value::Integer(integer)) => Some(*integer as f64),
            Some(value) => self.lua.coerce_number(value.clone())?,
            None => None,
        };
        number.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// Returns a numeric argument without its fraction.
    pub(crate) fn integer(&self, position: usize) -> Result<i64> {
        self.number(position).map(truncate)
    }

    /// Like [`Self::integer`], but returns `default` if the argument is absent or nil.
    pub(crate) fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        self.optional(position).map_or(Ok(default), |_| self.integer(position))
    }

    /// Returns an argument that is a string or a number, as a string.
    pub(crate) fn bytes(&self, position: usize) -> Result<BorrowedBytes> {
        let string = match self.optional(position) {
            Some(value) => self.lua.coerce_string(value.clone())?,
            None => None,
        };
        string.map(|string| string.as_bytes()).ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// Returns the error for an invalid argument. The error uses the name by which the script called the function.
    #[cold]
    pub(crate) fn bad_argument(&self, position: usize, reason: impl Display) -> Error {
        let names = self.lua.inspect_stack(0, |frame| {
            let names = frame.names();
            (names.name.map(String::from), names.name_what == Some("method"))
        });
        let (name, is_method) = names.unwrap_or_default();
        let name = name.as_deref().unwrap_or("?");
        if is_method && position == 1 {
            return error(self.lua, format_args!("calling '{name}' on bad self ({reason})"));
        }
        let position = position.saturating_sub(usize::from(is_method));
        error(self.lua, format_args!("bad argument #{position} to '{name}' ({reason})"))
    }

    #[cold]
    fn wrong_type(&self, position: usize, expected: &str) -> Error {
        let found = self.arguments.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, format_args!("{expected} expected, got {found}"))
    }
}

/// Returns an error for the running native function. If the script called that function directly (not through `pcall`, for
/// example), the message begins with the script's name and line.
#[cold]
pub(crate) fn error(lua: &Lua, message: impl Display) -> Error {
    at_caller(lua, &format!("{message:.MESSAGE_CHARS_MAX$}", message = message.to_string()))
}

/// Returns the name that Lua's `type` gives a value.
fn type_name(value: &Value) -> &'static str {
    match value.type_name() {
        "integer" => "number",
        "lightuserdata" | "error" | "other" => "userdata",
        name => name,
    }
}
