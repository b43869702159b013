//! The `cmsgpack` library, which converts between values and MessagePack. As in Redis, the binary and extension types are not supported.

mod decode;
mod encode;

use super::call::register;
use mlua::{Lua, Result, Table};

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let library = lua.create_table_from([("_NAME", "cmsgpack"), ("_VERSION", "lua-cmsgpack 0.4.0")])?;
    register(lua, &library, "pack", encode::pack)?;
    register(lua, &library, "unpack", |call| decode::unpack(&call, 0, 0))?;
    register(lua, &library, "unpack_one", |call| decode::unpack(&call, 1, call.integer_or(2, 0)?))?;
    register(lua, &library, "unpack_limit", |call| {
        decode::unpack(&call, call.integer(2)?, call.integer_or(3, 0)?)
    })?;
    Ok(library)
}
