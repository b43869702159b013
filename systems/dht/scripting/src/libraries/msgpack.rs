//! The `cmsgpack` library, which converts between values and MessagePack. As in Redis, the binary and extension types are not supported.

mod decode;
mod encode;

use crate::call::register_on_stack;
use mlua::{Lua, Result, Table};

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let library = lua.create_table_from([("_NAME", "cmsgpack"), ("_VERSION", "lua-cmsgpack 0.4.0")])?;
    register_on_stack(lua, &library, "pack", encode::pack)?;
    register_on_stack(lua, &library, "unpack", |call, stack| decode::unpack(&call, stack, 0, 0))?;
    register_on_stack(lua, &library, "unpack_one", |call, stack| {
        decode::unpack(&call, stack, 1, call.integer_or(2, 0)?)
    })?;
    register_on_stack(lua, &library, "unpack_limit", |call, stack| {
        decode::unpack(&call, stack, call.integer(2)?, call.integer_or(3, 0)?)
    })?;
    Ok(library)
}
