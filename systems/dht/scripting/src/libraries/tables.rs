//! Inspects tables for the encoders.
//!
//! The encoders iterate with `Table::pairs` and must not use `Table::for_each`. The latter makes a protected call, and Lua
//! allows only 200 nested protected calls, which is too few for deeply nested tables.

use super::limits::charge_values;
use mlua::{Lua, Result, Table, Value};

/// The number of keys and the highest key of a table whose keys are all positive 32-bit integers.
pub(super) struct Indexes {
    pub(super) count: usize,
    /// Zero for an empty table.
    pub(super) highest: usize,
}

/// Returns a table's metatable. `Table::metatable` panics if mlua cannot grow its stack of references, so the memory limit is lifted for
/// the call. That stack has at most 8,000 slots.
pub(super) fn metatable(lua: &Lua, table: &Table) -> Result<Option<Table>> {
    let limit = lua.set_memory_limit(0)?;
    let metatable = table.metatable();
    lua.set_memory_limit(limit)?;
    Ok(metatable)
}

/// Returns `None` if the table has a key that is not an array index. For most such tables, it reads only the first key.
pub(super) fn indexes(lua: &Lua, table: &Table) -> Result<Option<Indexes>> {
    let mut indexes = Indexes { count: 0, highest: 0 };
    let mut is_array = true;
    // Only the keys are needed. The values are read as `bool`, because that conversion works for every value and creates no
    // mlua reference.
    for entry in table.pairs::<Value, bool>() {
        let (Value::Integer(index @ 1..=0x7fff_ffff), _) = entry? else {
            is_array = false;
            break;
        };
        indexes.count += 1;
        indexes.highest = indexes.highest.max(index as usize);
    }
    charge_values(lua, 1 + indexes.count)?;
    Ok(is_array.then_some(indexes))
}
