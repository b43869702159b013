//! Inspects tables and numbers for the encoders.

use super::limits::charge_values;
use crate::stack::{Item, TableItem};
use mlua::{Lua, Result};

/// A summary of a table's keys.
pub(super) struct Keys {
    pub(super) count: usize,
    /// The highest key, if all keys are positive 32-bit integers. It is zero for an empty table.
    pub(super) highest_index: Option<usize>,
}

#[inline(never)] // Keeps the frames of the encoders' recursion small.
pub(super) fn keys(lua: &Lua, table: TableItem<'_>) -> Result<Keys> {
    let mut highest_index = Some(0);
    let count = table.for_each(|key, _| {
        highest_index = match key {
            Item::Number(index) if index >= 1.0 && f64::from(index as i32) == index => {
                highest_index.map(|highest: usize| highest.max(index as usize))
            }
            _ => None,
        };
        Ok(())
    })?;
    charge_values(lua, 1 + count)?;
    Ok(Keys { count, highest_index })
}

/// Whether a table's metatable has a field `name` that is not false. It scans all keys, because a look-up would create a Lua string.
pub(super) fn has_metafield(lua: &Lua, table: TableItem<'_>, name: &str) -> Result<bool> {
    let mut is_set = false;
    table.with_metatable(|metatable| {
        let count = metatable.for_each(|key, value| {
            is_set |= matches!(key, Item::String(key) if key == name.as_bytes())
                && !matches!(value, Item::Boolean(false));
            Ok(())
        })?;
        charge_values(lua, count)
    })?;
    Ok(is_set)
}

/// Converts a whole number in the range of `i64`, except for negative zero.
pub(super) fn as_integer(number: f64) -> Option<i64> {
    let integer = number as i64;
    ((integer as f64).to_bits() == number.to_bits() && integer != i64::MAX).then_some(integer)
}
