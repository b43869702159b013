//! Replaces the standard functions that would share state between scripts, read a clock, or run for seconds without being interruptible.

use crate::call::{Call, register};
use crate::conversion::truncate;
use crate::current_run::{self, BYTES_PER_INSTRUCTION};
use crate::errors::at_caller;
use mlua::{Lua, LuaString, Result, Table};

/// The rate at which `os.clock` converts instructions into seconds. It is roughly the speed of a script that calls functions.
const INSTRUCTIONS_PER_SECOND: f64 = 1e8;

/// A call of a native function takes about as long as this many instructions.
const CALL_INSTRUCTIONS: usize = 10;

/// The constants of `lrand48` in POSIX. With them, a seed yields the same numbers as in Redis.
const RAND48_MULTIPLIER: u64 = 0x5_DEEC_E66D;
const RAND48_INCREMENT: u64 = 0xB;
const RAND48_LOW_SEED: u64 = 0x330E;

pub(super) fn install(lua: &Lua, globals: &Table) -> Result<()> {
    let math: Table = globals.raw_get("math")?;
    register(lua, &math, "random", random)?;
    register(lua, &math, "randomseed", randomseed)?;
    register(lua, &globals.raw_get("string")?, "rep", rep)?;
    globals.raw_set("os", lua.create_table_from([("clock", lua.create_function(clock)?)])?)
}

/// Converts a number as Lua's native functions do where they expect an `int`.
fn to_int(number: f64) -> i32 {
    truncate(number) as i32
}

/// Estimates the CPU time of the running script in seconds, from its instruction count.
fn clock(lua: &Lua, (): ()) -> Result<f64> {
    current_run::charge(lua, CALL_INSTRUCTIONS)?;
    Ok(current_run::with(|run| run.progress.instructions) as f64 / INSTRUCTIONS_PER_SECOND)
}

fn random(call: Call<'_>) -> Result<f64> {
    let int = |position| call.number(position).map(to_int);
    let state = current_run::with(|run| {
        let state = run.progress.random.get_or_insert_with(|| run.host.random_seed());
        *state = state.wrapping_mul(RAND48_MULTIPLIER).wrapping_add(RAND48_INCREMENT) % (1 << 48);
        *state
    });
    let fraction = f64::from((state >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let (low, high) = match call.arguments.len() {
        0 => return Ok(fraction),
        1 => (1, int(1)?),
        2 => (int(1)?, int(2)?),
        _ => return Err(at_caller(call.lua, "wrong number of arguments")),
    };
    if low > high {
        return Err(call.bad_argument(call.arguments.len(), "interval is empty"));
    }
    Ok((fraction * f64::from(high.wrapping_sub(low).wrapping_add(1))).floor() + f64::from(low))
}

fn randomseed(call: Call<'_>) -> Result<()> {
    let seed = to_int(call.number(1)?);
    current_run::with(|run| run.progress.random = Some(u64::from(seed as u32) << 16 | RAND48_LOW_SEED));
    Ok(())
}

/// Implements `string.rep`, and checks the size of the result before building it. For an oversized result, Lua's own
/// implementation would keep appending bytes until it ran out of memory, and could not be interrupted meanwhile.
fn rep(call: Call<'_>) -> Result<LuaString> {
    let lua = call.lua;
    let text = call.bytes(1)?;
    let count = usize::try_from(to_int(call.number(2)?)).unwrap_or(0);
    let length = text.len().saturating_mul(count);
    current_run::with(|mut run| {
        run.check_memory(lua, length)?;
        run.charge(lua, length / BYTES_PER_INSTRUCTION)
    })?;
    lua.create_string(text.repeat(count))
}
