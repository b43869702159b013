//! The libraries that Redis adds to Lua: `cjson`, `cmsgpack`, `struct` and `bit`.
//!
//! Their results and error messages are those of Redis 7.4 on x86-64, with two differences. Their time, memory and nesting
//! are bounded (see [`limits`]), and changes to the settings of `cjson` last only until the script ends.

mod bit;
mod json;
mod limits;
mod msgpack;
mod structs;
mod tables;
#[cfg(test)]
mod tests;

pub(crate) use json::SharedSettings;

use mlua::{Lua, Result, Table};

/// Returns the table of each library with its global name. The Lua state must have been [prepared](crate::stack::install).
pub(crate) fn create(lua: &Lua, settings: &SharedSettings) -> Result<Vec<(&'static str, Table)>> {
    Ok(vec![
        ("cjson", json::create(lua, settings)?),
        ("cmsgpack", msgpack::create(lua)?),
        ("struct", structs::create(lua)?),
        ("bit", bit::create(lua)?),
    ])
}
