//! Bounds the time, memory and nesting of the native Lua libraries, such as `cjson`. Lua's own limits cover neither the work nor the
//! buffers of native code.

use crate::call::error;
use crate::current_run;
use crate::stack::{Built, Stack, Step};
use mlua::{Lua, Result};

/// The deepest nesting of tables that is encoded or decoded. The limit bounds the recursion of the JSON encoder. It also bounds the number
/// of stack slots that an encoder uses, because Lua allows only 8,000. This value is also the default depth limit of `cjson`,
/// which a script can lower but not raise.
pub(super) const NESTING_MAX: usize = 1000;

/// The decoders track this many nested tables without an allocation.
pub(super) const USUAL_DEPTH: usize = 4;

/// A library function fails instead of decoding more than this many results. Lua gives a native function 8,000 stack slots,
/// and `mlua` needs some of them.
pub(super) const RESULTS_MAX: usize = 7900;

/// The maximum length of an encoder's output. It equals the maximum length of a string value in `dht`. A script's memory limit may allow
/// less.
const OUTPUT_BYTES_MAX: usize = 512 << 20;

/// An [`Output`] checks its limits whenever it has grown by this many bytes.
const CHECK_INTERVAL_BYTES: usize = 16 << 10;

/// Most results fit in this capacity, so they need a single allocation.
const INITIAL_CAPACITY_BYTES: usize = 256;

/// Converting one value takes about as long as this many Lua instructions.
const INSTRUCTIONS_PER_VALUE: usize = 8;

/// The libraries scan about this many bytes in the time of one Lua instruction.
const SCANNED_BYTES_PER_INSTRUCTION: usize = 8;

/// Counts the conversion of values toward the script's time limit. Fails if the host interrupts the script.
pub(super) fn charge_values(lua: &Lua, count: usize) -> Result<()> {
    current_run::charge(lua, count * INSTRUCTIONS_PER_VALUE)
}

/// Like [`charge_values`], for bytes that are scanned or copied.
pub(super) fn charge_bytes(lua: &Lua, count: usize) -> Result<()> {
    current_run::charge(lua, count / SCANNED_BYTES_PER_INSTRUCTION)
}

/// Returns the number of bytes that the script may still allocate.
fn free_memory(lua: &Lua) -> Result<usize> {
    // `mlua` has no getter for the limit, but its setter returns the previous value. Zero means no limit.
    let limit = lua.set_memory_limit(0)?;
    lua.set_memory_limit(limit)?;
    Ok(if limit == 0 { usize::MAX } else { limit.saturating_sub(lua.used_memory()) })
}

/// The buffer of an encoder. It needs limits because multiple references to the same table can make the output exponentially larger than
/// the input.
pub(super) struct Output<'a> {
    lua: &'a Lua,
    bytes: Vec<u8>,
    /// The length at the last check of the limits.
    checked_len: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(lua: &'a Lua) -> Self {
        Self { lua, bytes: Vec::with_capacity(INITIAL_CAPACITY_BYTES), checked_len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Appends bytes. Fails if the output would exceed `OUTPUT_BYTES_MAX` or the script's free memory, or if the host
    /// interrupts the script.
    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let len = self.bytes.len() + bytes.len();
        if len - self.checked_len >= CHECK_INTERVAL_BYTES {
            self.check(len)?;
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    #[cold]
    fn check(&mut self, len: usize) -> Result<()> {
        if len > OUTPUT_BYTES_MAX.min(free_memory(self.lua)?) {
            return Err(error(self.lua, "not enough memory for the encoded string"));
        }
        charge_bytes(self.lua, len - std::mem::replace(&mut self.checked_len, len))
    }

    /// Pushes the output as a string.
    pub(super) fn finish(self, stack: &Stack<'_>) -> Result<Built> {
        charge_bytes(self.lua, self.bytes.len() - self.checked_len)?;
        stack.push(Step::String(&self.bytes))
    }
}
