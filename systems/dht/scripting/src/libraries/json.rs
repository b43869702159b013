//! The `cjson` library, which converts between values and JSON. Strings are bytes, so invalid UTF-8 passes through unchanged.

mod decode;
mod encode;
mod numbers;
mod settings;
mod tokens;

pub(crate) use settings::SharedSettings;

use super::limits::charge_values;
use crate::call::{Call, register, register_on_stack};
use mlua::{Lua, Result, Table, Value};

/// A call of `cjson.new()` counts toward the script's time limit as much as encoding or decoding this many JSON values, which takes about
/// as long.
const INSTANCE_COST_VALUES: usize = 100;

/// Creates an instance of the library whose functions use `settings`.
pub(super) fn create(lua: &Lua, settings: &SharedSettings) -> Result<Table> {
    let library = lua.create_table_from([("_NAME", "cjson"), ("_VERSION", "2.1.0")])?;
    library.raw_set("null", Value::NULL)?;
    let shared = settings.clone();
    register_on_stack(lua, &library, "encode", move |call, stack| {
        check_one_argument(&call)?;
        encode::encode(stack, shared.get())
    })?;
    let shared = settings.clone();
    register_on_stack(lua, &library, "decode", move |call, stack| {
        check_one_argument(&call)?;
        decode::decode(stack, shared.get(), &call.bytes(1)?)
    })?;
    register(lua, &library, "new", |call| {
        charge_values(call.lua, INSTANCE_COST_VALUES)?;
        create(call.lua, &SharedSettings::default())
    })?;
    settings.register_functions(lua, &library)?;
    Ok(library)
}

fn check_one_argument(call: &Call<'_>) -> Result<()> {
    if call.arguments.len() != 1 {
        return Err(call.bad_argument(1, "expected 1 argument"));
    }
    Ok(())
}
