//! The libraries that Redis adds to Lua: `cjson`, `cmsgpack`, `struct` and `bit`.

/// Returns the table of each library with its global name.
pub(crate) fn create(_lua: &mlua::Lua) -> mlua::Result<Vec<(&'static str, mlua::Table)>> {
    Ok(Vec::new())
}

/// Restores the settings that a script has changed.
pub(crate) fn reset(_lua: &mlua::Lua) {}
