//! Runs the libraries in a plain Lua state. The expected results of the test cases are those of Redis 7.4, unless a test
//! states otherwise.

mod binary;
mod json;
mod limits;
mod random;

use super::SharedSettings;
use mlua::{Error, Lua, MultiValue, Value};

/// Creates a state with the libraries, and with `hex` and `unhex` to convert binary strings.
fn new_state() -> Lua {
    let lua = Lua::new();
    let settings = SharedSettings::default();
    lua.set_app_data(settings.clone());
    crate::stack::install(&lua).unwrap();
    for (name, library) in super::create(&lua, &settings).unwrap() {
        lua.globals().set(name, library).unwrap();
    }
    let helpers = "
        function hex(bytes) return (bytes:gsub('.', function(byte) return ('%02x'):format(byte:byte()) end)) end
        function unhex(text) return (text:gsub('..', function(digits) return string.char(tonumber(digits, 16)) end)) end";
    lua.load(helpers).exec().unwrap();
    lua
}

/// Evaluates an expression or a chunk, and returns its results, joined by spaces. If the code fails, returns the error message.
fn evaluate(lua: &Lua, code: &str) -> String {
    let show = |value: &Value| match value {
        Value::String(string) => string.to_string_lossy(),
        value if value.is_null() => "null".to_owned(),
        value => value.to_string().unwrap(),
    };
    match lua.load(code).set_name("@s").eval::<MultiValue>() {
        Ok(values) => values.iter().map(show).collect::<Vec<_>>().join(" "),
        Err(Error::CallbackError { cause, .. }) => match &*cause {
            Error::RuntimeError(message) => message.clone(),
            cause => cause.to_string(),
        },
        Err(error) => error.to_string(),
    }
}

/// Evaluates each case with the default settings.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let lua = new_state();
    for (code, expected) in cases {
        lua.app_data_ref::<SharedSettings>().unwrap().reset();
        assert_eq!(evaluate(&lua, code), *expected, "{code}");
    }
}
