//! The libraries that Redis adds to Lua: `cjson`, `cmsgpack`, `struct` and `bit`.
//!
//! Their results and error messages are those of Redis 7.4 on x86-64. Unlike in Redis, their time, memory and nesting are bounded (see
//! [`limits`]), and the settings of `cjson` last only until the script ends.

mod bit;
mod call;
mod json;
mod limits;
mod msgpack;
mod structs;
mod tables;
#[cfg(test)]
mod tests;

use mlua::{Lua, Result, Table};

/// Returns the table of each library with its global name.
pub(crate) fn create(lua: &Lua) -> Result<Vec<(&'static str, Table)>> {
    let settings = json::SharedSettings::default();
    lua.set_app_data(settings.clone());
    Ok(vec![
        ("cjson", json::create(lua, &settings)?),
        ("cmsgpack", msgpack::create(lua)?),
        ("struct", structs::create(lua)?),
        ("bit", bit::create(lua)?),
    ])
}

/// Restores the settings that a script has changed.
pub(crate) fn reset(lua: &Lua) {
    if let Some(settings) = lua.app_data_ref::<json::SharedSettings>() {
        settings.reset();
    }
}
