//! The `bit` library: bitwise operations on signed 32-bit integers.

use crate::call::{Call, register};
use mlua::{Lua, Result, Table};

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let unary: [(_, fn(i32) -> i32); _] =
        [("tobit", |bits| bits), ("bnot", |bits| !bits), ("bswap", i32::swap_bytes)];
    let variadic: [(_, fn(i32, i32) -> i32); _] =
        [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
    // Each of these functions uses only the low five bits of the count.
    let shifts: [(_, fn(i32, u32) -> i32); _] = [
        ("lshift", i32::wrapping_shl),
        ("rshift", |bits, count| (bits as u32).wrapping_shr(count) as i32),
        ("arshift", i32::wrapping_shr),
        ("rol", i32::rotate_left),
        ("ror", i32::rotate_right),
    ];

    let library = lua.create_table()?;
    for (name, operation) in unary {
        register(lua, &library, name, move |call| operand(&call, 1).map(operation))?;
    }
    for (name, operation) in variadic {
        register(lua, &library, name, move |call| {
            // Redis checks the first argument, and then the others from right to left.
            let mut others = (2..=call.arguments.len()).rev();
            others
                .try_fold(operand(&call, 1)?, |bits, position| Ok(operation(bits, operand(&call, position)?)))
        })?;
    }
    for (name, operation) in shifts {
        register(lua, &library, name, move |call| {
            Ok(operation(operand(&call, 1)?, operand(&call, 2)? as u32))
        })?;
    }
    register(lua, &library, "tohex", to_hex)?;
    Ok(library)
}

/// Returns an argument rounded to an integer, with ties to even, modulo 2^32.
fn operand(call: &Call<'_>, position: usize) -> Result<i32> {
    /// Adding this number moves the integer part of a double into the low bits of its mantissa.
    const BIAS: f64 = (3_u64 << 51) as f64;
    Ok((call.number(position)? + BIAS).to_bits() as i32)
}

/// `bit.tohex(number, digits = 8)`. A negative number of digits selects upper case.
fn to_hex(call: Call<'_>) -> Result<String> {
    let bits = operand(&call, 1)?;
    let digits = if call.arguments.len() < 2 { 8 } else { operand(&call, 2)? };
    let mut text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    Ok(text.split_off(8_usize.saturating_sub(digits.unsigned_abs() as usize)))
}
